"""Measures the longest event loop step and the time to verify and store a full state.

Without a network, a receiver decodes a real origin's frames, then validates, stages, commits and
announces them and stores them in a real journal. CPU is the loop thread's time in one step, so
background load has little effect. ``late`` is the loop lag that heartbeats would see. It includes
the time that the journal thread holds the GIL, but not the time spent waiting for a core.

- ``bootstrap``: a snapshot into an empty set.
- ``heal``: a delta of a tenth of the elements.
- ``remove``: a delta of as many removals.
- ``collect``: the heads that garbage-collect those tombstones.
- ``again``: a snapshot that replaces the set with the same content.
"""

from __future__ import annotations

import asyncio
import gc
import tempfile
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from threading import get_native_id
from time import monotonic, thread_time
from typing import Any, TypeVar

from bench.merge import FIRST_STAMP, TICK_NS
from clusters.clock import SystemClock
from clusters.model import Endpoint, Port, ServiceKey
from crdt import Head, OriginSet, Version
from crdt.entries import ADD, NIL, REMOVE
from replicator.agent.heap import COLLECT_AFTER
from replicator.agent.journal import Journal
from replicator.agent.recorder import Recorder
from replicator.origins.elements import endpoint_element, endpoint_value
from replicator.origins.quota import Quota
from replicator.origins.remote_origin import ChunkOutcome, RemoteOrigin
from replicator.origins.schema import check_entry
from replicator.protocol.codec import decode, encode, encode_head, encode_record
from replicator.protocol.messages import Record, Transfer
from replicator.replication.effects import Store
from replicator.replication.receiving import PendingChanges
from replicator.replication.sending import CHUNK_BYTES
from replicator.replication.tombstones import Acknowledged, new_floor
from testbed.signers import FakeSigner, FakeVerifier

_ORIGIN = "us-east-1"
_SIGNER = FakeSigner(_ORIGIN, "1")
_RECORD = Record(_ORIGIN, _SIGNER.key_id, _SIGNER.chain)
_TICK_SECONDS = 0.001
T = TypeVar("T")


def _endpoint(number: int, turn: int) -> tuple[bytes, bytes]:
    """Return an endpoint's element and value. Each service has twenty endpoints."""
    row = Endpoint(
        f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}",
        (Port("http", 8080),),
        ready=turn % 2 == 1,
        zone=f"us-east-1{'abc'[number % 3]}",
        node=f"node-{number % 977:05d}",
        pod=f"checkout-{number:06x}",
    )
    key = ServiceKey("storefront", f"checkout-{number // 20:06d}")
    return endpoint_element(_ORIGIN, key, row), endpoint_value(row)


def _said(numbers: Iterable[int], turn: int) -> Iterator[tuple[bytes, int, bytes]]:
    """Yield an add for each endpoint, or a removal if ``turn`` is 0."""
    for number in numbers:
        key, content = _endpoint(number, turn)
        yield (key, ADD, content) if turn else (key, REMOVE, NIL)


class _Owner:
    """The origin that sends its set."""

    def __init__(self, count: int) -> None:
        self.elements = OriginSet()
        self.stamp = FIRST_STAMP
        self.publish(_said(range(count), 1))

    def publish(self, said: Iterable[tuple[bytes, int, bytes]], floor: int = 0) -> None:
        """Apply the changes and advance to the next head."""
        entries = []
        for key, op, content in said:
            self.stamp += TICK_NS
            entries.append((key, self.stamp, op, content))
        self.stamp += TICK_NS
        floor = max(floor, self.elements.floor)
        self.elements.advance(entries, version=Version(1, self.stamp), floor=floor)

    def collected(self) -> Iterator[bytes]:
        """Yield the frames that collect all tombstones once every peer has acknowledged them."""
        while self.elements.tombstone_count:
            acknowledged = Acknowledged(self.elements.version, 0.0)
            floor = new_floor(self.elements, [acknowledged], 0.0)
            assert floor is not None  # noqa: S101 - there are tombstones
            before = self.elements.version.stamp
            self.publish((), floor)
            yield from self.frames(before, snapshot=False)

    def head(self) -> Head:
        """Return the current signed head."""
        elements = self.elements
        head = Head(
            *(_ORIGIN, 1, None, elements.version.stamp, elements.floor, len(elements)),
            *(elements.root(), self.stamp, self.stamp, _SIGNER.key_id),
        )
        return head.signed(_SIGNER.sign(head.canonical()))

    def frames(self, after: int, *, snapshot: bool) -> Iterator[bytes]:
        """Yield the frames from ``after`` to the current head."""
        complete = False
        while not complete:
            entries, to, complete = self.elements.since(after, CHUNK_BYTES)
            head = self.head() if complete else None
            yield encode(Transfer(_ORIGIN, 1, snapshot, after, to, tuple(entries), head))
            after = to


def _waited() -> float:
    """Return the seconds that this thread has waited for a core, from schedstat."""
    path = Path(f"/proc/self/task/{get_native_id()}/schedstat")
    return int(path.read_text(encoding="ascii").split()[1]) * 1e-9


class Watch:
    """The longest steps of one phase."""

    def __init__(self) -> None:
        self.steps: dict[str, float] = {}
        self.late = 0.0
        self.counts: dict[str, int] = {}

    def step(self, name: str, work: Callable[[], T]) -> T:
        """Run and time one step."""
        began = thread_time()
        result = work()
        spent = (thread_time() - began) * 1e3
        self.steps[name] = max(self.steps.get(name, 0.0), spent)
        self.counts[name] = self.counts.get(name, 0) + 1
        return result

    async def look(self) -> None:
        """Track the maximum loop lag until cancelled, excluding waits for a core."""
        while True:
            began, waited = monotonic(), _waited()
            await asyncio.sleep(_TICK_SECONDS)
            late = monotonic() - began - _TICK_SECONDS - (_waited() - waited)
            self.late = max(self.late, late * 1e3)

    def document(self) -> dict[str, Any]:
        """Return the results, with times in milliseconds."""
        return {
            "cpu_ms": {name: round(spent, 1) for name, spent in self.steps.items()},
            "steps": self.counts,
            "longest_cpu_ms": round(max(self.steps.values()), 1),
            "late_ms": round(self.late, 1),
        }


class Receiver:
    """An agent's receive path for one origin, without connections."""

    def __init__(self, journal: Journal) -> None:
        self.remote = RemoteOrigin(_ORIGIN, quota=Quota(elements=1 << 30, state=1 << 40))
        self.pending_changes = PendingChanges({_ORIGIN: self.remote})
        self.recorder = Recorder(journal, {_ORIGIN: self.remote}, SystemClock())

    def take(self, frame: bytes) -> ChunkOutcome:
        """Decode, validate, and stage or commit a frame, as the replica does."""
        chunk = decode(frame)
        assert isinstance(chunk, Transfer)  # noqa: S101 - the owner sends nothing else
        for key, _, op, content in chunk.entries:
            check_entry(_ORIGIN, key, op, content)
        taken = self.remote.take(chunk, FakeVerifier(), _RECORD)
        head = self.remote.head
        if taken.outcome is ChunkOutcome.COMMITTED and head is not None:
            packed = encode_head(head), encode_record(_RECORD)
            store = Store(_ORIGIN, *packed, taken.entries, head.floor, replace=taken.replaced)
            self.recorder.keep(store)
            self.pending_changes.committed(self.remote)
        return taken.outcome

    async def receive(self, frames: Iterator[bytes]) -> dict[str, Any]:
        """Receive, announce and store one complete transfer."""
        watch, outcome, started = Watch(), ChunkOutcome.STAGED, monotonic()
        looking = asyncio.create_task(watch.look())
        for frame in frames:
            await asyncio.sleep(0)
            outcome = watch.step("chunk", partial(self.take, frame))
            await asyncio.sleep(0)
        while self.pending_changes.has_more:
            watch.step("tell", self.pending_changes.more)
            await asyncio.sleep(0)
        await self.recorder.flush()
        looking.cancel()
        if outcome is not ChunkOutcome.COMMITTED:
            message = f"the transfer ended as {outcome.value}"
            raise RuntimeError(message)
        return watch.document() | {"seconds": round(monotonic() - started, 2)}


async def _phases(count: int, folder: Path) -> dict[str, Any]:
    owner, some = _Owner(count), range(0, count, 10)
    found: dict[str, Any] = {}
    journal = await Journal.open(folder)
    receiver = Receiver(journal)

    async def phase(name: str, *, snapshot: bool) -> None:
        after = 0 if snapshot else receiver.remote.version.stamp
        frames = list(owner.frames(after, snapshot=snapshot))
        gc.collect()
        found[name] = await receiver.receive(iter(frames))

    await phase("bootstrap", snapshot=True)
    owner.publish(_said(some, 2))
    await phase("heal", snapshot=False)
    owner.publish(_said(some, 0))
    await phase("remove", snapshot=False)
    found["collect"] = await receiver.receive(owner.collected())
    receiver.remote.needs_snapshot = True
    owner.stamp += TICK_NS
    owner.publish(())
    await phase("again", snapshot=True)
    await journal.close()
    return found


def measure(count: int) -> dict[str, Any]:
    """The longest steps of each phase."""
    gc.set_threshold(*COLLECT_AFTER)
    with tempfile.TemporaryDirectory(prefix="replicator-bench-") as folder:
        found = asyncio.run(_phases(count, Path(folder)))
    longest = max(phase["longest_cpu_ms"] for phase in found.values())
    late = max(phase["late_ms"] for phase in found.values())
    return {"elements": count, "phases": found, "longest_cpu_ms": longest, "longest_late_ms": late}
