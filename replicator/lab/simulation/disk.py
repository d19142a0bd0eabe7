"""A simulated disk with the journal's crash behaviour.

A local batch is durable before it is sent. Remote commits are atomic and ordered, but synced later,
so a crash loses a suffix of them.
"""

from collections import deque
from dataclasses import dataclass, field, replace

from crdt import Entry, Origin, OriginSet, StampClock
from crdt.entries import ADD
from replicator.gossip.origins.own_origin import OwnBatch, OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol.codec import decode_head, decode_record
from replicator.gossip.protocol.signatures import Signer
from replicator.gossip.replication.effects import Drop, Store

type Rows = dict[bytes, Entry]


def _put(rows: Rows, entries: tuple[Entry, ...], floor: int) -> None:
    """Store entries and drop tombstones up to ``floor``, which is negative if unchanged."""
    for entry in entries:
        rows[entry[0]] = entry
    if floor < 0:
        return
    for key in [entry[0] for entry in rows.values() if entry[2] and entry[1] <= floor]:
        del rows[key]


@dataclass(slots=True)
class Disk:
    """One agent's state directory."""

    own: OwnBatch | None = None
    """The latest local batch. Only its metadata is used."""
    clean_stamp: int | None = None
    """The exact last timestamp, known only after a clean shutdown."""
    rows: Rows = field(default_factory=dict)
    remotes: dict[Origin, tuple[Store, Rows]] = field(default_factory=dict)
    facts: dict[str, bytes] = field(default_factory=dict)
    unsynced: deque[Store | Drop] = field(default_factory=deque)
    """Writes that a crash may lose: origin deletions, then commits, oldest first."""
    rotten: set[Origin] = field(default_factory=set)
    """Remote origins with a flipped bit."""

    def keep_own(self, batch: OwnBatch) -> None:
        """Store a local batch in one synced transaction."""
        floor = 0 if self.own is None else self.own.floor
        self.own = batch
        self.clean_stamp = None
        _put(self.rows, batch.entries, batch.floor if batch.floor > floor else -1)

    def sync(self, number: int | None = None) -> None:
        """Make the oldest ``number`` unsynced commits durable; by default all."""
        left = len(self.unsynced) if number is None else min(number, len(self.unsynced))
        for _ in range(left):
            store = self.unsynced.popleft()
            if isinstance(store, Drop):
                self.remotes.pop(store.origin, None)
                self.rotten.discard(store.origin)
                continue
            if store.replace:
                self.rotten.discard(store.origin)
            former = self.remotes.get(store.origin)
            rows: Rows = {} if store.replace or former is None else former[1]
            moved = former is None or store.floor > former[0].floor
            _put(rows, store.entries or (), store.floor if moved else -1)
            self.remotes[store.origin] = (store, rows)

    def drop(self, origin: Origin) -> None:
        """Discard an origin's pending commits, and queue its deletion first."""
        waiting = (effect for effect in self.unsynced if effect.origin != origin)
        self.unsynced = deque([Drop(origin), *waiting])

    def crash(self, kept: int) -> None:
        """Lose all but ``kept`` per mille of the unsynced commits."""
        self.sync(len(self.unsynced) * kept // 1000)
        self.unsynced.clear()

    def rot(self, origin: Origin, number: int) -> None:
        """Flip a bit in one stored live entry of ``origin``, if there is one."""
        rows = self.remotes[origin][1] if origin in self.remotes else {}
        live = sorted(entry for entry in rows.values() if entry[2] == ADD)
        if live and origin not in self.rotten:
            element, stamp, op, value = live[number % len(live)]
            rows[element] = (element, stamp, op, value[:-1] + bytes((value[-1] ^ 1,)))
            self.rotten.add(origin)

    def copied(self) -> Disk:
        """Return a copy of the synced data."""
        return replace(
            self,
            rows=dict(self.rows),
            remotes={origin: (store, dict(rows)) for origin, (store, rows) in self.remotes.items()},
            facts=dict(self.facts),
            unsynced=deque(),
            rotten=set(self.rotten),
        )

    def restored_own(self, origin: Origin, signer: Signer) -> OwnOrigin:
        """Restore the local origin, asserting that its entries match its head."""
        kept = self.own
        if kept is None:
            return OwnOrigin(origin, signer, epoch=1, clock=StampClock(), elements=OriginSet())
        elements = OriginSet.restored(kept.head.version, kept.head.floor, self.rows.values())
        whole = len(elements) == kept.head.count and elements.root() == kept.head.root
        assert whole, "the local journal does not match its head"  # noqa: S101 - an invariant
        stamp = self.clean_stamp
        clock = (
            StampClock(last=kept.last_stamp, ceiling=kept.ceiling)
            if stamp is None
            else StampClock(last=stamp, ceiling=stamp)
        )
        own = OwnOrigin(origin, signer, epoch=kept.epoch, clock=clock, elements=elements)
        own.restore_head(kept.head)
        return own

    def restored_remotes(self) -> list[RemoteOrigin]:
        """Restore the remote origins, asserting that each matches its head (rule C11).

        Corrupted origins must fail that check, and are fetched again.
        """
        remotes = []
        for origin, (store, rows) in sorted(self.remotes.items()):
            remote = RemoteOrigin(origin)
            head = decode_head(store.head)
            elements = OriginSet.restored(head.version, head.floor, rows.values())
            whole = remote.restore(elements, head, decode_record(store.record))
            rotten = origin in self.rotten
            assert whole != rotten, "a stored origin does not match its head"  # noqa: S101 - as above
            remotes.append(remote)
        return remotes
