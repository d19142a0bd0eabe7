"""The replica of one remote origin: its committed set, head and transfer in progress.

The committed state always equals the origin's state at the committed head. All methods are
synchronous; the caller sends, stores and logs.

Each step is short regardless of the set's size. A multi-chunk transfer builds the new set and index
as chunks arrive, and the commit swaps them in atomically. The changes of a large commit are
reported in batches (:meth:`RemoteOrigin.next_unreported`).

Computing the Merkle root at commit time would block the event loop for seconds with a million
elements. An incremental commit would expose partial state to readers, and an overlay would slow
every read.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from enum import Enum
from operator import itemgetter
from typing import NamedTuple

from clusters.addresses import ANYTHING, Allowed
from clusters.model import ServiceKey
from crdt import (
    ZERO,
    Change,
    ContinuityError,
    Entry,
    FullError,
    GapError,
    Head,
    MismatchError,
    Origin,
    OriginSet,
    Replaced,
    Staging,
    StaleError,
    Version,
)
from replicator.errors import ProtocolError
from replicator.gossip.origins.commits import Commit, Commits
from replicator.gossip.origins.intake import Intake, Phase
from replicator.gossip.origins.quota import DEFAULT_QUOTA, OVER_QUOTA, Quota, Use
from replicator.gossip.origins.service_index import ServiceIndex, touched
from replicator.gossip.origins.sources import Supply
from replicator.gossip.protocol.messages import Record, Transfer
from replicator.gossip.protocol.signatures import Verifier

SLICE = 2048
"""Maximum elements reported or stored per step, equal to the entry limit of a chunk."""
_PROOF_NS = 25 * 10**9
"""More than two renewals, which exceeds the difference between the heads of connected relays."""


class RelayDelay:
    """The age on arrival of one origin's latest relayed head.

    The first head that a relay delivers after startup or a silence can be of any age, and another
    relay may follow with a slightly newer one. Only their issue times show that the origin is
    silent. These depend on the origin's clock, so they are used only in reports, and only until
    they have advanced far enough to prove that the origin is alive.
    """

    def __init__(self) -> None:
        self.seconds = 0.0
        """0 once the origin is known to be alive."""
        self._first_issued_at = 0

    def note(self, issued_at: int, wall_ns: int, *, after_silence: bool) -> None:
        """Record a head that a relay delivered at ``wall_ns``."""
        if after_silence:
            self._first_issued_at = issued_at
        is_alive = abs(issued_at - self._first_issued_at) >= _PROOF_NS
        self.seconds = 0.0 if is_alive else max(0, wall_ns - issued_at) * 1e-9


class ChunkOutcome(Enum):
    """The result of processing a chunk."""

    STAGED = "staged"
    """Waiting for the rest of the transfer."""
    COMMITTED = "committed"
    RENEWED = "renewed"
    """The state is unchanged, but a later issue time confirms that it is fresh."""
    IGNORED = "ignored"
    """The chunk is already committed or belongs to an older epoch."""
    AGAIN = "again"
    """The chunk is not contiguous with local state. Request again from the committed version."""
    MISMATCH = "mismatch"
    """The count or root does not match the head. Keep the state and request a snapshot."""
    EQUIVOCATION = "equivocation"
    """The origin signed a different state for the committed version. Local state is unchanged.

    The greater (root, floor, count) wins. If that is the new state, ``needs_snapshot`` is set.
    """


class Taken(NamedTuple):
    """The outcome of a chunk and, for a commit, its changes."""

    outcome: ChunkOutcome
    changes: list[Change] = []  # noqa: RUF012 - never changed
    entries: tuple[Entry, ...] | None = ()
    """The entries to persist: the changed ones, or all of them if ``replaced``.

    None means all entries, when there are too many for one step.
    """
    replaced: bool = False
    """Whether the transfer was a snapshot."""
    services: frozenset[ServiceKey] = frozenset()
    """The Services affected by :attr:`changes`."""
    decided: bool = False
    """Whether the origin's operator decisions changed."""
    former_stamp: int = 0
    """The stamp of the state before the commit; 0 if there was none."""


def _first_verified(head: Head, verifier: Verifier, offers: Sequence[Record]) -> Record:
    """Return the first record that verifies ``head``, or raise the last record's error."""
    for record in offers[:-1]:
        with suppress(ProtocolError):
            verifier.verify(head, record)
            return record
    verifier.verify(head, offers[-1])  # rule signed
    return offers[-1]


class RemoteOrigin:
    """The local replica of one remote cluster's state."""

    def __init__(
        self, origin: Origin, allowed: Allowed = ANYTHING, quota: Quota = DEFAULT_QUOTA
    ) -> None:
        """Start empty. Elements outside ``allowed`` are stored but hidden from consumers."""
        self.origin = origin
        self._quota = quota
        self._allowed = allowed
        self.elements = OriginSet()
        self.index = ServiceIndex(self.elements, allowed)
        self.head: Head | None = None
        self.record: Record | None = None
        self.intake = Intake(quota)
        """The transfer in progress."""
        self.source: int | None = None
        """Number of the session that supplies this origin."""
        self.supply = Supply()
        self.is_relayed = False
        """The latest confirmation came through another cluster, which passes on fewer of them."""
        self.relay_delay = RelayDelay()
        self.fresh_at: float | None = None
        """Monotonic time when the state was last confirmed fresh; None if not since startup."""
        self.needs_snapshot = False
        """Whether the next request must be for a snapshot."""
        self.mismatches = 0
        """Transfers since the last commit whose count or root did not match the head."""
        self.replacements = 0
        """Snapshots committed since startup. A snapshot can remove entries without tombstones."""
        self.unreported: deque[Replaced] = deque()
        """State replaced by large commits whose changes have not been reported yet."""
        self.commits = Commits()
        self.equivocations = 0
        """Number of conflicting signed states seen since startup."""
        self.evidence: tuple[Head, Head] | None = None
        """The committed head and the received head of the latest conflict."""
        self.changes = 0
        """Number of elements added, changed or removed since startup."""

    @property
    def version(self) -> Version:
        """The committed version."""
        return self.elements.version

    @property
    def held_back(self) -> float:
        """Seconds by which the latest confirmation may be older than ``fresh_at``."""
        return self.relay_delay.seconds if self.is_relayed else 0.0

    def restore(self, elements: OriginSet, head: Head, record: Record | None) -> bool:
        """Restore stored state. Return False and change nothing if it does not match ``head``.

        Without ``record``, the origin is not relayed.
        """
        if len(elements) != head.count or elements.root() != head.root:  # rule C11
            return False
        self.elements = elements
        self.head = head
        self.record = record
        self.index = ServiceIndex(elements, self._allowed)
        self.commits.add(Commit(head.stamp, 0, None))
        return True

    def take(self, chunk: Transfer, verifier: Verifier, offered: Record | None) -> Taken:
        """Stage a chunk, and commit the transfer if the chunk carries a head.

        ``offered`` is the sender's certificate record, which is adopted once it verifies a head.
        Raises :class:`~replicator.errors.ProtocolError` if verification fails or the transfer is
        too large. The staged entries are then discarded and the committed state is unchanged.
        """
        head = chunk.head
        known = self.head
        if (
            head is not None
            and known is not None
            and head.version == known.version
            and not (chunk.snapshot and head.supersedes(known))
        ):
            self.intake.drop()
            return Taken(self._renew(head, known, verifier, offered))
        old = Version(chunk.epoch, chunk.to) <= self.version and not chunk.snapshot
        if old and self.intake.phase is not Phase.FOLLOWED:
            return Taken(ChunkOutcome.IGNORED)
        count = not self._surely_fits(len(chunk.entries), replaces=False)
        if not self.intake.take(chunk, self.elements, self.index, count=count):
            return Taken(ChunkOutcome.AGAIN)
        if head is None:
            return Taken(ChunkOutcome.STAGED)
        return self._commit(head, verifier, offered)

    def may_resume_at(self, version: Version) -> bool:
        """Return whether a peer at ``version`` may continue the staged transfer (rule C6).

        The peer must be in the same epoch and not behind any other peer. Otherwise its state may
        include an entry that the previous source skipped as superseded.
        """
        reached = self.intake.reached
        if reached is None or self.needs_snapshot:
            return False
        least = max(reached, self.supply.highest)
        return version.epoch == reached.epoch and version >= least  # rule C6

    def told(self, versions: Iterable[Version]) -> None:
        """Recompute the highest known version from the currently advertised ``versions``."""
        self.supply.highest = max(self.version, self.intake.reached or ZERO, *versions)

    def resume(self) -> Version:
        """Return the version to request from: the staged version if any, else the committed one."""
        self.intake.resume()
        return self.intake.reached or self.version

    def verified_by(self, head: Head, verifier: Verifier, offered: Record | None) -> Record:
        """Return the record that verifies ``head``, or raise :class:`ProtocolError`.

        The ``offered`` record is preferred, because the key's intermediate CAs may have been
        renewed.
        """
        offers = [
            record for record in (offered, self.record) if record and record.key_id == head.key_id
        ]
        if not offers:
            detail = f"a head from {self.origin} arrived before its certificate record"
            raise ProtocolError(detail, code="unknown_key")
        record = _first_verified(head, verifier, offers)
        former = self.record or record
        if record.key_id != former.key_id and not verifier.succeeds(
            record, former
        ):  # rule succession
            detail = f"a head from {self.origin} is signed with a superseded certificate"
            cure = "give all agents of that cluster the same, newly issued certificate"
            raise ProtocolError(detail, cure=cure, code="key_succeeded")
        return record

    def contradicted(self, held: Head, met: Head) -> None:
        """Record two signed heads that have the same version but different states."""
        self.equivocations += 1
        self.evidence = (held, met)

    def _renew(
        self, head: Head, known: Head, verifier: Verifier, offered: Record | None
    ) -> ChunkOutcome:
        same = head.same_state(known)
        if same and head.issued_at <= known.issued_at:
            return ChunkOutcome.IGNORED
        record = self.verified_by(head, verifier, offered)
        if not same:
            self.needs_snapshot = self.needs_snapshot or head.supersedes(known)
            self.contradicted(known, head)
            return ChunkOutcome.EQUIVOCATION
        self.head = head
        self.record = record
        return ChunkOutcome.RENEWED

    def _commit(self, head: Head, verifier: Verifier, offered: Record | None) -> Taken:
        staging = self.intake.staging
        self.intake.drop()
        assert staging is not None  # noqa: S101 - the chunk was just staged
        record = self.verified_by(head, verifier, offered)
        self._check_quota(staging, head)  # rule quota
        before = self.version.stamp
        try:
            former = self.elements.swap(staging, head, self._quota.state)
        except FullError as error:
            raise self._quota_error("limits.quota.state") from error
        except MismatchError:
            self.mismatches += 1
            return Taken(ChunkOutcome.MISMATCH)
        except StaleError:
            return Taken(ChunkOutcome.IGNORED)
        except GapError, ContinuityError:
            # Another delta would fail in the same way, so request a snapshot.
            self.needs_snapshot = True
            return Taken(ChunkOutcome.AGAIN)
        self.needs_snapshot = False
        self.mismatches = 0
        self.head = head
        self.record = record
        self.replacements += staging.replaces
        entries = self._to_store(staging, before, head.stamp)
        moved = self.index.decisions_moved
        if not staging.is_prepared(head.stamp):
            # The prepared index does not correspond to the committed head.
            self.intake.prepared = self.index.rebuilt() if staging.replaces else None
        changes, services = self._update_index(former)
        return Taken(
            outcome=ChunkOutcome.COMMITTED,
            changes=changes,
            entries=entries,
            replaced=staging.replaces,
            services=services,
            decided=self.index.decisions_moved > moved,
            former_stamp=before,
        )

    def _surely_fits(self, entries: int, *, replaces: bool) -> bool:
        """Return whether this many entries always fit the object and namespace quotas."""
        objects, namespaces = (0, 0) if replaces else self.index.use[2:]
        use = Use(0, 0, objects + entries, namespaces + entries)
        return self._quota.exceeded(use) is None

    def _check_quota(self, staging: Staging, head: Head) -> None:
        """Raise :class:`ProtocolError` (``over_quota``) if the new state exceeds the quota."""
        limit = self._quota.exceeded(Use(head.count, 0, 0, 0))
        if limit is None and not self._surely_fits(len(staging.entries), replaces=staging.replaces):
            prepared = self.intake.prepared
            if prepared is None or not staging.is_prepared(head.stamp):
                self.needs_snapshot = True  # snapshot entries arrive in order
                raise self._quota_error("limits.quota")
            limit = self._quota.exceeded(Use(0, 0, *prepared.use[2:]))
        if limit is not None:
            raise self._quota_error(limit)

    def _quota_error(self, limit: str) -> ProtocolError:
        detail = f"{self.origin} exceeds {limit}; still using its last accepted state"
        cure = f"export less from that cluster, or raise {limit} on every agent"
        return ProtocolError(detail, cure=cure, code=OVER_QUOTA)

    def _update_index(self, former: Replaced) -> tuple[list[Change], frozenset[ServiceKey]]:
        """Update the index after a commit; return the first batch of changes and their Services."""
        if self.intake.prepared is None:
            changes = sorted(former.differences(), key=itemgetter(0))
            return changes, frozenset(self.index.apply(changes))
        self.index = self.intake.prepared
        self.index.settle()
        self.intake.prepared = None
        self.unreported.append(former)
        changes = self.next_unreported()
        return changes, touched(changes)

    def _to_store(self, staging: Staging, before: int, last: int) -> tuple[Entry, ...] | None:
        """Return the entries to persist for a commit from stamp ``before`` to ``last``."""
        received = self.intake.received
        self.intake.received = []
        if staging.replaces:
            return None if len(self.elements) > SLICE else tuple(self.elements.entries())
        if staging.is_prepared(last):
            return tuple(received)
        newest = {entry[0]: entry for entry in sorted(received, key=itemgetter(1))}
        return tuple(entry for entry in newest.values() if before < entry[1] <= last)

    def next_unreported(self) -> list[Change]:
        """Return the next batch of unreported changes, which may be empty.

        Call this until :attr:`unreported` is empty.
        """
        if not self.unreported:
            return []
        first = self.unreported[0]
        changes = sorted(first.differences(SLICE), key=itemgetter(0))
        if first.told:
            self.unreported.popleft()
        return changes

    @property
    def known(self) -> bool:
        """Whether a complete state was ever committed."""
        return self.version > ZERO
