"""Stage an origin's incoming transfer. The table shows the next phase for each input.

====================  ===================  ==================  =============  =================
current phase         snapshot start       snapshot continues  delta          another source
====================  ===================  ==================  =============  =================
``NOTHING``           ``SNAPSHOT``         rejected            ``DELTA``      ``NOTHING``
``DELTA``             ``SNAPSHOT``         rejected            ``DELTA``      ``DELTA``
``SNAPSHOT``          ``SNAPSHOT``, reset  ``SNAPSHOT``        ``DELTA``      ``FOLLOWED``
``FOLLOWED``          ``SNAPSHOT``         rejected            ``FOLLOWED``   ``FOLLOWED``
====================  ===================  ==================  =============  =================

A commit or a rejected chunk resets the phase to ``NOTHING``. No I/O.
"""

from enum import Enum, auto

from crdt import Entry, GapError, OriginSet, Staging, Version
from replicator.errors import ProtocolError
from replicator.gossip.origins.quota import Quota
from replicator.gossip.origins.service_index import ServiceIndex
from replicator.gossip.protocol.messages import Transfer

STAGED = 4
"""Transfer size limit as a multiple of the quota, because a transfer can span several heads."""


class Phase(Enum):
    """The type of transfer being staged."""

    NOTHING = auto()
    DELTA = auto()
    """Changes on top of the committed state."""
    SNAPSHOT = auto()
    """A full state, starting at stamp 0."""
    FOLLOWED = auto()
    """A partial snapshot from a previous source, continued by deltas from a new source."""


class Intake:
    """Holds an origin's received entries until they are committed."""

    def __init__(self, quota: Quota) -> None:
        self.phase = Phase.NOTHING
        self.staging: Staging | None = None
        self.limit = STAGED * quota.state
        self._most = STAGED * quota.elements
        self._bytes = 0
        self.prepared: ServiceIndex | None = None
        """The index to use after the commit; None for a single-chunk delta that needs none."""
        self.received: list[Entry] = []
        """The entries received so far, for deltas only."""

    def drop(self) -> None:
        """End the transfer but keep ``prepared`` and ``received`` for the commit."""
        self.phase = Phase.NOTHING
        self.staging = None

    def clear(self) -> None:
        """End the transfer and discard all its data."""
        self.drop()
        self.prepared = None
        self.received = []

    @property
    def size(self) -> int:
        """Bytes of elements and values received in this transfer."""
        return 0 if self.staging is None else self._bytes

    @property
    def reached(self) -> Version | None:
        """The version staged without gaps, or None if no transfer is in progress."""
        staging = self.staging
        return None if staging is None else Version(staging.epoch, staging.position)

    def resume(self) -> None:
        """Prepare to continue from :attr:`reached` with a new source.

        A source with a higher floor sends a snapshot, which restarts the transfer (rule C7).
        """
        if self.phase is Phase.SNAPSHOT:
            self.phase = Phase.FOLLOWED
        elif self.phase is Phase.NOTHING:
            self.clear()

    def take(
        self, chunk: Transfer, elements: OriginSet, index: ServiceIndex, *, count: bool = False
    ) -> bool:
        """Stage a chunk without changing the committed state. Return False if there is a gap.

        ``count`` forces the new index to be built before the commit, for the quota check. An
        oversized transfer is discarded and raises :class:`~replicator.errors.ProtocolError`
        (``too_large``).
        """
        staging = self.staging
        phase = self.phase
        if staging is None or self._begins(chunk, staging):
            phase = Phase.SNAPSHOT if chunk.snapshot else Phase.DELTA
            start = 0 if chunk.snapshot else elements.version.stamp
            staging = Staging(epoch=chunk.epoch, start=start, replaces=chunk.snapshot)
            self._bytes = 0
            self.received = []
            self.prepared = None
        self.drop()
        self._bytes += sum(len(entry[0]) + len(entry[3]) for entry in chunk.entries)
        if self._bytes > self.limit or len(staging.entries) > self._most:
            detail = (
                f"a transfer of {chunk.origin} exceeds {self.limit} bytes or {self._most} entries"
            )
            raise ProtocolError(detail, code="too_large")
        try:
            staging.add(chunk.start, chunk.to, chunk.entries)
        except GapError:
            return False
        self.staging = staging
        self.phase = phase
        if chunk.head is None or chunk.snapshot or self.prepared is not None or count:
            # Build the index incrementally to keep the commit short.
            if self.prepared is None:
                self.prepared = index.bare() if staging.replaces else index.fork()
            self.prepared.apply(elements.prepare(staging))
        if not staging.replaces:
            self.received += chunk.entries
        return True

    def _begins(self, chunk: Transfer, staging: Staging) -> bool:
        """Return whether a chunk starts a new transfer.

        A snapshot's first chunk always does, because a restarted snapshot may omit earlier entries.
        """
        first = chunk.snapshot and chunk.start == 0
        continues = chunk.snapshot == (self.phase is Phase.SNAPSHOT)
        return first or staging.epoch != chunk.epoch or not continues
