"""The local origin: the only writer of this cluster's elements.

Changes are stamped when observed and collected in a pending batch. :meth:`OwnOrigin.seal` applies
the batch to the set and signs the next head (rules C1, C3). A sealed batch is not served until it
is durable. While ``sealing``, the replaced entries are retained and peers are served the previous
state, because under steady load there may be no pause between batches.

Invariants: an element whose value is unchanged gets no new stamp; :meth:`OwnOrigin.served` is
exactly the state at the last durable head.
"""

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from heapq import merge
from operator import itemgetter

from clusters.addresses import LOCAL
from clusters.model import ServiceKey
from crdt import ZERO, Base, Change, Chunk, Entry, Head, Origin, OriginSet, StampClock, Version
from crdt.entries import ADD, NIL, REMOVE
from replicator.errors import ProtocolError
from replicator.gossip.origins.decisions import is_decision
from replicator.gossip.origins.elements import service_of
from replicator.gossip.origins.quota import DEFAULT_QUOTA, NOTHING, Tally, Use
from replicator.gossip.origins.schema import check_entry, says_the_same
from replicator.gossip.origins.service_index import ServiceIndex
from replicator.gossip.origins.transfer import Served
from replicator.gossip.protocol.messages import Record
from replicator.gossip.protocol.signatures import Signer

_STAMP = itemgetter(1)
DECISIONS = "decisions"

Group = ServiceKey | str | None
"""Elements updated together: a Service, the cluster metadata (None) or :data:`DECISIONS`."""


class _FirstState:
    """The elements and index of a batch that has no predecessor. No reader sees them yet.

    The first batch holds the whole cluster. Hashing and indexing it when it is sealed would block
    the event loop for about 30 ms per thousand elements.
    """

    def __init__(self) -> None:
        self.elements = OriginSet()
        self.index = ServiceIndex(self.elements, LOCAL)

    def add(self, entries: Sequence[Entry]) -> None:
        """Apply newly stamped entries of distinct elements, in stamp order."""
        changes = []
        for element, stamp, op, value in entries:
            before = self.elements.get(element)
            changes.append(
                Change(
                    element, before[1] if before else None, None if op == REMOVE else value, stamp
                )
            )
        self.elements.advance(entries, version=Version(0, entries[-1][1]), floor=0)
        self.index.apply(changes)


def _group_of(element: bytes) -> Group:
    return DECISIONS if is_decision(element) else service_of(element)


def _live_value(entry: Entry | None) -> bytes | None:
    return None if entry is None or entry[2] == REMOVE else entry[3]


@dataclass(frozen=True, slots=True)
class OwnBatch:
    """A sealed batch, which must be persisted in one transaction before its head is sent."""

    epoch: int
    ceiling: int
    last_stamp: int
    head: Head
    entries: tuple[Entry, ...]
    floor: int
    changes: tuple[Change, ...]
    """The changes visible to readers of the local origin."""


class OwnOrigin:
    """State of the local origin."""

    def __init__(
        self, origin: Origin, signer: Signer, *, epoch: int, clock: StampClock, elements: OriginSet
    ) -> None:
        """Continue from ``elements`` (empty at first) in ``epoch``."""
        self.origin = origin
        self.signer = signer
        self.epoch = epoch
        self.elements = elements
        self.index = ServiceIndex(elements, LOCAL)
        self.head: Head | None = None
        self.record: Record | None = None
        """The certificate record for :attr:`head`. None for a restored head until it is re-signed,
        because the certificate may have changed.
        """
        self.published_head: Head | None = None
        """The last durable head, which stays in place while the next batch is persisted."""
        self._published_record: Record | None = None
        self._continues: Base | None = None
        """The base for the first head of the next epoch."""
        self.begun: Version = ZERO
        """First version of an epoch this process opened. Lower ones had another writer."""
        self._withheld = False
        """Whether the state at :attr:`published_head` can no longer be reconstructed."""
        self._former: list[Entry] = []
        """The entries replaced by the batch being sealed, in stamp order."""
        self.sealing = False
        self.unfit: set[Group] = set()
        """Groups with invalid entries, omitted so that peers do not reject the origin."""
        self.quota = DEFAULT_QUOTA
        self.left_out: set[Group] = set()
        """Groups with entries omitted to stay within the quota."""
        self._tally = Tally()
        """Quota counts of the live elements, including pending changes."""
        self._uses: dict[str, Use] = {}
        """Quota usage per namespace, including tombstones."""
        self._growth = (0, 0)
        """Elements and bytes that the pending batch may add."""
        self._clock = clock
        self._pending: dict[bytes, Entry] = {}
        self._first = _FirstState() if elements.version == ZERO else None
        self._services: dict[Group, dict[bytes, bytes]] = {}
        self._observed_at: int | None = None
        self._moved = False
        self._issued_at = 0
        self._floor_target = 0
        self._floor_stamp = 0
        self._group()

    def _group(self) -> None:
        """Rebuild the groups and quota usage from the set."""
        self._services = {}
        for element, _, op, value in self.elements.entries():
            self._hold(element, 1)
            if op == ADD:
                group = _group_of(element)
                self._services.setdefault(group, {})[element] = value
                self._count(group, element, None, value)

    def restore_head(self, head: Head) -> None:
        """Restore the journal's last head. Later heads get a higher issue time."""
        self.head = self.published_head = head
        self._issued_at = head.issued_at

    @property
    def dirty(self) -> bool:
        """Whether a head should be published."""
        return bool(self._pending) or self._moved or self.head is None

    @property
    def has_published(self) -> bool:
        """Whether this process has published or re-signed a head, so peers can be served."""
        return self._published_record is not None

    @property
    def signed_by_former_key(self) -> bool:
        """Whether the head was signed with a key other than the current one."""
        return self.head is not None and self.head.key_id != self.signer.key_id

    @property
    def stated_services(self) -> set[ServiceKey]:
        """The Services that have live elements, including pending changes."""
        stated = self._services.items()
        return {key for key, elements in stated if isinstance(key, ServiceKey) and elements}

    def stated(self, key: Group) -> Mapping[bytes, bytes]:
        """Return the live elements of ``key``, including pending changes."""
        return self._services.get(key, {})

    def state(self, key: Group, stated: Mapping[bytes, bytes], wall_ns: int) -> int:
        """Replace the live elements of ``key`` with ``stated``; return the number changed.

        Changes are stamped immediately, in element order. Entries that peers would reject are
        omitted, except for decisions. Fields that a newer release appended before a rollback do not
        count as a change.
        """
        self.unfit.discard(key)
        self.left_out.discard(key)
        return self.amend(key, self._services.get(key, {}).keys() - stated.keys(), stated, wall_ns)

    def amend(
        self, key: Group, gone: Iterable[bytes], stated: Mapping[bytes, bytes], wall_ns: int
    ) -> int:
        """Update a group like :meth:`state`, but remove only the elements in ``gone``."""
        current = self._services.setdefault(key, {})
        changes = [(element, REMOVE, NIL) for element in gone if element in current]
        others = [item for item in stated.items() if current.get(item[0]) != item[1]]
        for element, value in others:
            if says_the_same(current.get(element, b""), value):  # rule unchanged
                continue
            if key == DECISIONS or self._is_valid(element, value):
                changes.append((element, ADD, value))
                continue
            self.unfit.add(key)
            if element in current:
                changes.append((element, REMOVE, NIL))
        added = self._stamp(key, current, changes, wall_ns)
        if added and self._observed_at is None:
            self._observed_at = wall_ns
        if added and self._first is not None:
            self._first.add(added)
        if not current:
            del self._services[key]
        return len(added)

    def _stamp(
        self,
        key: Group,
        current: dict[bytes, bytes],
        changes: Iterable[tuple[bytes, int, bytes]],
        wall_ns: int,
    ) -> list[Entry]:
        """Add the changes that fit the quota to the pending batch, and return their entries."""
        added: list[Entry] = []
        for element, op, value in sorted(changes):
            if op == ADD and not self._reserve_quota(key, element, value):
                self.left_out.add(key)
                continue
            self._pending[element] = entry = (element, self._clock.next(wall_ns), op, value)
            added.append(entry)
            if op == ADD:
                current[element] = value
            else:
                self._count(key, element, current.pop(element), None)
        return added

    def _is_valid(self, element: bytes, value: bytes) -> bool:
        """Return whether an entry is valid. An invalid one would make every peer disconnect."""
        try:
            check_entry(self.origin, element, ADD, value)
        except ProtocolError:
            return False
        return True

    def _reserve_quota(self, key: Group, element: bytes, value: bytes) -> bool:
        """Reserve quota for an element, or return False if it does not fit."""
        former = self._services.get(key, {}).get(element)
        new = element not in self._pending and self.elements.entry(element) is None
        self._hold(element, new)
        of_one = self._count(key, element, former, value)
        elements, size = self._growth
        elements += new
        size += len(element) + len(value)
        use = Use(
            elements=len(self.elements) + elements,
            state=self.elements.size + size,
            objects=self._tally.objects,
            namespaces=self._tally.namespaces,
        )
        if key != DECISIONS and not self.quota.has_room(use, of_one):
            self._count(key, element, value, former)
            self._hold(element, -new)
            return False
        self._growth = elements, size
        return True

    def _count(self, key: Group, element: bytes, before: bytes | None, after: bytes | None) -> Use:
        """Account for a changed value and return the namespace's new quota usage."""
        objects = self._tally.objects
        if before is None:
            self._tally.put(element)
        if after is None:
            self._tally.drop(element)
        if not isinstance(key, ServiceKey):
            return NOTHING
        use = self._uses.get(key.namespace, NOTHING)
        state = use.state + len(after or b"") - len(before or b"")
        use = Use(use.elements, state, use.objects + self._tally.objects - objects, 0)
        if use.elements:
            self._uses[key.namespace] = use
        return use

    def _hold(self, element: bytes, by: int) -> None:
        """Adjust namespace usage. An element is counted until its tombstone is collected."""
        key = service_of(element) if by else None
        if key is None:
            return
        use = self._uses.pop(key.namespace, NOTHING)
        use = Use(use.elements + by, use.state + by * len(element), use.objects, 0)
        if use.elements:
            self._uses[key.namespace] = use

    def move_floor(self, floor: int, wall_ns: int) -> None:
        """Collect tombstones up to ``floor`` with a new stamp and head. The floor only rises."""
        if floor > self.elements.floor:
            self._floor_target = floor
            self._floor_stamp = self._clock.next(wall_ns)
            self._moved = True

    def advance_version(self) -> None:
        """Give the next head a new version, even if no element changes.

        Re-signed heads are not stored. After a restart with an earlier clock, peers would hold one
        with a later issue time, and would ignore all further heads of that version.
        """
        self._floor_stamp = self._clock.next(0)
        self._moved = True

    def open_epoch(self, above: int) -> None:
        """Start an epoch higher than both ``above`` and the current epoch.

        Call this on seeing a local-origin head from another writer (rules C10, C12). The epoch has
        no base, so peers fetch a snapshot. The head is unchanged until the next :meth:`seal`.
        """
        self.epoch = max(self.epoch, above) + 1  # rule C10 epoch
        self._continues = None
        self._moved = True

    def continue_in(self, epoch: int) -> None:
        """Start ``epoch`` based on the last head, so peers can continue with deltas (rule C10)."""
        self.epoch = epoch
        self._moved = True
        if self.head is not None:
            self._continues = Base(self.head.epoch, self.head.stamp, self.head.root)

    def head_at(self, version: Version) -> Head | None:
        """Return the local head at ``version`` if it is the last sealed or last published one."""
        heads = (self.head, self.published_head)
        return next((head for head in heads if head is not None and head.version == version), None)

    def lacks(self, version: Version) -> bool:
        """Return whether a local-origin head at ``version`` must come from another writer.

        This includes a version that predates the current epoch's start but has the same epoch
        number, which means that the number was reused.
        """
        ahead = version > self.elements.version or version < self.begun
        return ahead and version.epoch >= self.epoch

    # ---- clocks and batches --------------------------------------------------------------------

    def seal(self, wall_ns: int) -> OwnBatch:
        """Apply the pending batch, sign its head and set ``sealing``.

        The caller must persist the batch and then call :meth:`published`.
        """
        entries = tuple(sorted(self._pending.values(), key=_STAMP))
        before = {element: self.elements.entry(element) for element in self._pending}
        self._former = sorted(filter(None, before.values()), key=_STAMP)
        floor = max(self.elements.floor, self._floor_target)
        stamp = self._clock.last if entries or self._floor_stamp else self.elements.version.stamp
        if stamp == 0:
            stamp = self._clock.next(wall_ns)
        self._withheld = floor > self.elements.floor
        for at, element in self.elements.tombstones(-1):
            if at > floor:
                break
            self._hold(element, -(element not in self._pending))
        first = self._first
        self._first = None
        if first is not None:
            self.elements = first.elements
            self.index = first.index
        self.elements.advance(
            () if first else entries, version=Version(self.epoch, stamp), floor=floor
        )
        changes = self._changes(before)
        if first is None:
            self.index.apply(changes)
        observed = wall_ns if self._observed_at is None else self._observed_at
        if self.head is None or self.head.epoch != self.epoch:
            self.begun = self.elements.version
        head = self._sign(wall_ns, observed)
        self._pending = {}
        self._observed_at = None
        self._growth = (0, 0)
        self._moved = False
        self._floor_stamp = 0
        self.sealing = True
        self.head = head
        last = self._clock.last
        ceiling = self._clock.ceiling
        return OwnBatch(self.epoch, ceiling, last, head, entries, floor, changes)

    def _changes(self, before: Mapping[bytes, Entry | None]) -> tuple[Change, ...]:
        changes = []
        for element, old in before.items():
            entry = self.elements.entry(element)
            was = _live_value(old)
            now = _live_value(entry)
            if was == now:
                continue  # no net change within this batch
            stamp = self.elements.version.stamp if entry is None else entry[1]
            changes.append(Change(element, before=was, after=now, stamp=stamp))
        return tuple(changes)

    def published(self) -> bool:
        """Mark the sealed batch as durable and servable; return whether it starts an epoch."""
        former = self.published_head
        head = self.head
        self.sealing = self._withheld = False
        self._former = []
        self.published_head = head
        self._published_record = self.record
        return former is None or head is None or former.epoch < head.epoch

    def served(self) -> Served | None:
        """Return the state at the last durable head, for sending to peers.

        Returns None until a head has been published since startup, and while a batch that collects
        tombstones is being persisted.
        """
        head = self.published_head
        record = self._published_record
        if head is None or record is None or self._withheld:
            return None
        return Served(self._since if self.sealing else self.elements.since, head, record)

    def _since(self, position: int, budget: int) -> Chunk:
        """Return a chunk like ``elements.since``, from the state before the sealed batch."""
        assert self.published_head is not None  # noqa: S101 - checked by served()
        top = self.published_head.stamp
        chunk = self.elements.since(position, budget)
        to = min(chunk.to, top)  # rule C4
        kept = chunk.entries[: bisect_right(chunk.entries, to, key=_STAMP)]
        first, last = (bisect_right(self._former, stamp, key=_STAMP) for stamp in (position, to))
        taken: list[Entry] = []
        for entry in merge(kept, self._former[first:last], key=_STAMP):  # rule C3
            budget -= len(entry[0]) + len(entry[3])
            if budget < 0 and taken:
                return Chunk(taken, taken[-1][1], complete=False)
            taken.append(entry)
        return Chunk(taken, to, complete=to == top)

    def reissue(self, wall_ns: int) -> Head:
        """Re-sign the current head with a later issue time and the same state."""
        if self.head is None or self.sealing:
            message = "there is no published head to re-sign"
            raise ValueError(message)
        self.head = self._sign(wall_ns, self.head.observed_at)
        self.published()
        return self.head

    def _sign(self, wall_ns: int, observed_at: int) -> Head:
        self._issued_at = max(self._issued_at + 1, wall_ns)
        elements = self.elements
        signer = self.signer
        former = self.head
        continues = former is not None and former.epoch == elements.version.epoch
        head = Head(
            origin=self.origin,
            epoch=elements.version.epoch,
            base=former.base if former is not None and continues else self._continues,
            stamp=elements.version.stamp,
            floor=elements.floor,
            count=len(elements),
            root=elements.root(),
            issued_at=self._issued_at,
            observed_at=observed_at,
            key_id=signer.key_id,
        )
        self.record = Record(self.origin, signer.key_id, signer.chain)
        return head.signed(signer.sign(head.canonical()))

    def clean_stop(self) -> int:
        """Return the last stamp, which a clean shutdown stores as the clock ceiling."""
        return self._clock.last
