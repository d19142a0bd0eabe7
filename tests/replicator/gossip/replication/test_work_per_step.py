"""Property 44: the work of one event-loop step does not grow with the size of an origin.

The test counts Python and C calls with a profiler, which gives the same number on every machine. It
cannot see a single C call that walks a whole table, such as a dictionary resize.
"""

from collections.abc import Callable

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from crdt import Head, OriginSet, Version
from crdt.entries import ADD, NIL, REMOVE
from replicator.gossip.origins.elements import endpoint_element, endpoint_value
from replicator.gossip.origins.remote_origin import SLICE, ChunkOutcome, RemoteOrigin
from replicator.gossip.protocol.messages import Record, Transfer
from replicator.gossip.replication.receiving import PendingChanges
from replicator.gossip.replication.sending import CHUNK_BYTES
from replicator.gossip.replication.tombstones import Acknowledged, new_floor
from testbed.signers import FakeSigner, FakeVerifier
from tests.support.work import own_calls

pytestmark = pytest.mark.extended

FJORD = "fjord"
SIGNER = FakeSigner("fjord", "1")
RECORD = Record(FJORD, SIGNER.key_id, SIGNER.chain)
SMALL, LARGE = 2 * SLICE, 4 * SLICE
"""Both sizes need more than one batch."""
MAX_GROWTH = 1.5
"""The allowed ratio between a step's calls in the large and in the small origin."""


def calls[T](work: Callable[[], T]) -> tuple[int, T]:
    """Return the number of calls that ``work`` makes, and its result."""
    with own_calls() as counted:
        result = work()
    return counted.calls, result


def endpoint_entry(number: int, turn: int) -> tuple[bytes, int, bytes]:
    """Return the element, operation and value of an endpoint. Turn 0 removes it."""
    row = Endpoint(f"10.{number >> 8}.{number & 255}.1", (Port("http", 80),), ready=turn == 1)
    element = endpoint_element("fjord", ServiceKey("shop", f"cart-{number // 20}"), row)
    return (element, ADD, endpoint_value(row)) if turn else (element, REMOVE, NIL)


class ProfiledReplica:
    """An origin and its replica, with the highest call count of each kind of step."""

    def __init__(self, count: int) -> None:
        self.owner, self.stamp = OriginSet(), 0
        self.remote = RemoteOrigin(FJORD)
        self.pending_changes = PendingChanges({FJORD: self.remote})
        self.longest: dict[str, int] = {}
        self.change(range(count), 1)

    def change(self, numbers: range, turn: int, floor: int = 0) -> None:
        """Advance the owner to its next head."""
        entries = []
        for number in numbers:
            self.stamp += 1
            entries.append(
                (endpoint_entry(number, turn)[0], self.stamp, *endpoint_entry(number, turn)[1:])
            )
        self.stamp += 1
        floor = max(floor, self.owner.floor)
        self.owner.advance(entries, version=Version(1, self.stamp), floor=floor)

    def step[T](self, name: str, work: Callable[[], T]) -> T:
        """Run and measure one step of the event loop."""
        counted, result = calls(work)
        self.longest[name] = max(self.longest.get(name, 0), counted)
        return result

    def head(self) -> Head:
        """Return the owner's current signed head."""
        at, owner = self.stamp, self.owner
        state = (at, owner.floor, len(owner), owner.root(), at, at)
        head = Head(FJORD, 1, None, *state, SIGNER.key_id)
        return head.signed(SIGNER.sign(head.canonical()))

    def commit(self, chunk: Transfer) -> ChunkOutcome:
        """Apply one chunk."""
        return self.remote.take(chunk, FakeVerifier(), RECORD).outcome

    def take(self, name: str, *, snapshot: bool) -> None:
        """Transfer all changes chunk by chunk, and report them."""
        after = 0 if snapshot else self.remote.version.stamp
        complete = False
        while not complete:
            entries, to, complete = self.owner.since(after, CHUNK_BYTES)
            chunk = Transfer(FJORD, 1, snapshot, after, to, tuple(entries), None)
            self.step(name, lambda c=chunk: self.commit(c))  # type: ignore[misc]
            after = to
        last = Transfer(FJORD, 1, snapshot, after, after, (), self.head())
        outcome = self.step(f"{name}, its commit", lambda: self.commit(last))
        assert outcome is ChunkOutcome.COMMITTED
        self.pending_changes.committed(self.remote)
        while self.pending_changes.has_more:
            self.step("tell", self.pending_changes.more)
        assert self.remote.elements.root() == self.owner.root()

    def run_all_phases(self, count: int) -> None:
        """Run a bootstrap, a large delta, removals, tombstone collection and a second snapshot."""
        self.take("bootstrap", snapshot=True)
        some = range(0, count, 2)  # At least one batch.
        self.change(
            range(count), 2
        )  # Several batches, so that both sizes report the delta in steps.
        self.take("heal", snapshot=False)
        self.change(some, 0)
        self.take("remove", snapshot=False)
        while self.owner.tombstone_count:
            everybody = [Acknowledged(self.owner.version, 0.0)]
            floor = new_floor(self.owner, everybody, 0.0)
            assert floor is not None
            self.step("owner", lambda f=floor: self.change(range(0), 0, f))  # type: ignore[misc]
            self.take("collect", snapshot=False)
        self.remote.needs_snapshot = True
        self.change(range(0), 0)
        self.take("again", snapshot=True)


@pytest.mark.covers("P44")
def test_calls_per_replication_step_do_not_grow_with_the_origin() -> None:
    small, large = ProfiledReplica(SMALL), ProfiledReplica(LARGE)
    small.run_all_phases(SMALL)
    large.run_all_phases(LARGE)
    growth = {name: calls / small.longest[name] for name, calls in large.longest.items()}
    assert {name: ratio for name, ratio in growth.items() if ratio > MAX_GROWTH} == {}
