"""A queue of keys to look at, for level-based controllers.

Two sets, as in client-go: **dirty** (keys that need work) and **processing** (keys handed out and
not yet :meth:`~WorkQueue.done`).

Invariants: a key is never handed out twice at once; a key added while it is being worked on is
handed out again afterwards; so no key is ever lost, and a key added a hundred times waits once.  A
failed key comes back after its own back-off (doubling from 5 ms) or when the token bucket over all
retries allows, whichever is later; adding it directly overtakes both.

Keys are handed out by turns of those who caused the work (``whose``), each one's by turns of the
namespaces, and those of a namespace in order of arrival; so nobody waits for all that another one
changes, nor for a worker: :data:`AT_ONCE`.

Many keys added together (:meth:`~WorkQueue.add_all`: a first sync, a policy that changed) wait
apart, so that a lone change does not wait for all of them, nor for a worker; of every four keys
handed out one is theirs, so they never wait for ever either.

Waiting is done by whoever calls :meth:`~WorkQueue.get`; the queue has no task of its own.
"""

from __future__ import annotations

import asyncio
import heapq
from collections import Counter, OrderedDict
from collections.abc import Collection, Hashable, Mapping
from dataclasses import dataclass
from typing import Generic, TypeVar

from clusters.clock import Clock, race
from clusters.model import ServiceKey

K = TypeVar("K", bound=Hashable)

_MANY = 64
"""Keys added together that are more than this wait behind others."""
_SHARE = 4
"""One key in so many that are handed out is one of many, when both kinds wait."""
AT_ONCE = 3
"""So many keys of one cluster are worked on at once, and of those added with many others."""
WORKERS = 2 * AT_ONCE + 2
"""With so many there is always one for whoever does not change much."""


@dataclass(frozen=True, slots=True)
class BackOff:
    """How fast failed keys come back."""

    first: float = 0.005
    """Seconds before the first retry of a key; doubled for each further one."""
    cap: float = 60.0
    """Longest wait of one key in seconds, and so after the end of what it failed for."""
    rate: float = 25.0
    """Retries a second over all keys, in the long run: half of what may be written."""
    burst: int = 100
    """Retries over all keys that need not wait for the rate."""

    def delay(self, failures: int) -> float:
        """Seconds to wait after ``failures`` earlier failures in a row."""
        doublings = min(failures, 64)
        return float(min(self.first * 2**doublings, self.cap))


class _Turns(Generic[K]):
    """Keys that wait, each with the time since when, by who caused the work and by namespace."""

    def __init__(self) -> None:
        self.lanes: OrderedDict[str, OrderedDict[str, OrderedDict[K, float]]] = OrderedDict()

    def add(self, key: K, whose: str, now: float) -> None:
        lane = self.lanes.setdefault(whose, OrderedDict())
        lane.setdefault(_namespace(key), OrderedDict()).setdefault(key, now)

    def next(self, busy: Mapping[K, str], at_once: Mapping[str, int]) -> tuple[str, K] | None:
        """The first key not ``busy`` of whoever's turn it is, and whose that is; it stays."""
        for whose, lane in self.lanes.items():
            if whose and at_once[whose] >= AT_ONCE:
                continue
            for namespace, keys in lane.items():
                key = next((key for key in keys if key not in busy), None)
                if key is not None:
                    lane.move_to_end(namespace)
                    self.lanes.move_to_end(whose)
                    return whose, key
        return None

    def remove(self, key: K) -> None:
        namespace = _namespace(key)
        for whose, lane in list(self.lanes.items()):
            keys = lane.get(namespace)
            if keys is not None:
                keys.pop(key, None)
                if not keys:
                    del lane[namespace]
            if not lane:
                del self.lanes[whose]


def _namespace(key: object) -> str:
    """Where a service is; other keys are all in one place."""
    return key.namespace if isinstance(key, ServiceKey) else ""


class WorkQueue(Generic[K]):
    """See the module's docstring.  One event loop; every method but ``get`` returns at once."""

    def __init__(self, clock: Clock, back_off: BackOff | None = None) -> None:
        """Start empty; waits are measured on ``clock``."""
        self._clock = clock
        self._back_off = back_off or BackOff()
        self._lone: _Turns[K] = _Turns()
        self._bulk: _Turns[K] = _Turns()
        """Keys that were added with many others."""
        self._turn = 0
        """Keys handed out since the last one that was added with many others."""
        self._dirty: set[K] = set()
        self._processing: dict[K, str] = {}
        """Keys handed out, and in whose turn."""
        self._patient: set[K] = set()
        """Those of them that were added with many others."""
        self._at_once: Counter[str] = Counter()
        """How many of the rest are of each cluster."""
        self._failures: dict[K, int] = {}
        self._due: dict[K, float] = {}
        """When each delayed key is due; the truth, of which the heap is an index."""
        self._heap: list[tuple[float, int, K]] = []
        self._entries = 0
        self._bucket_free_at = clock.monotonic() - self._back_off.burst / self._back_off.rate
        self._waiters: list[asyncio.Future[None]] = []

    def __len__(self) -> int:
        """Keys that wait to be handed out, delayed ones included (``queue_depth``)."""
        return len(self._dirty) + len(self._due)

    @property
    def idle(self) -> bool:
        """Nothing waits and nothing is being worked on."""
        return not self._dirty and not self._due and not self._processing

    def add(self, key: K, whose: str = "") -> None:
        """``key`` needs work now, because of the cluster ``whose`` if that is another one."""
        self._due.pop(key, None)
        self._dirty.add(key)
        self._lone.add(key, whose, self._clock.monotonic())
        if key not in self._processing:
            self._wake()

    def notice(self, key: K) -> None:
        """``key`` may need work: now, or if it failed lately, when its back-off is over."""
        if key not in self._due:
            self.add(key)

    def add_all(self, keys: Collection[K], whose: str = "") -> None:
        """All of ``keys`` need work now, in this order; many of them let other keys pass."""
        if len(keys) <= _MANY:
            for key in keys:
                self.add(key, whose)
            return
        now = self._clock.monotonic()
        for key in keys:
            self._due.pop(key, None)
            self._dirty.add(key)
            self._bulk.add(key, whose, now)
        self._wake()

    def waits(self) -> dict[str, tuple[int, float]]:
        """How many keys wait because of each other cluster, and for how many seconds the first."""
        now, found = self._clock.monotonic(), dict[str, tuple[int, float]]()
        for turns in (self._lone, self._bulk):
            for whose, lane in turns.lanes.items():
                for keys in lane.values():
                    count, longest = found.get(whose, (0, 0.0))
                    seconds = now - next(iter(keys.values()))
                    found[whose] = count + len(keys), max(longest, seconds)
        found.pop("", None)
        return found

    def retry(self, key: K) -> None:
        """``key`` failed: it needs work again after its back-off.

        A key that waits already, or is about to be handed out again, stays as it is.
        """
        failures = self._failures.get(key, 0)
        self._failures[key] = failures + 1
        if key in self._dirty or key in self._due:
            return
        now = self._clock.monotonic()
        due = max(now + self._back_off.delay(failures), self._token(now))
        self._due[key] = due
        self._entries += 1
        heapq.heappush(self._heap, (due, self._entries, key))
        self._wake()

    def _token(self, now: float) -> float:
        """Take one token of the bucket; returns when it is there."""
        full_since = now - self._back_off.burst / self._back_off.rate
        self._bucket_free_at = max(self._bucket_free_at, full_since) + 1 / self._back_off.rate
        return self._bucket_free_at

    def forget(self, key: K) -> None:
        """``key`` succeeded: its next back-off starts from the beginning."""
        self._failures.pop(key, None)

    async def get(self) -> K:
        """Wait for a key and hand it out; call :meth:`done` with it afterwards, come what may."""
        while True:
            self._release_due()
            found = self._next()
            if found is not None:
                whose, key = found
                self._dirty.discard(key)
                self._lone.remove(key)
                self._bulk.remove(key)
                self._processing[key] = whose
                self._at_once[whose] += key not in self._patient
                if self._dirty or self._due:
                    self._wake()
                return key
            await self._wait()

    def _next(self) -> tuple[str, K] | None:
        self._turn += 1
        order = (self._lone, self._bulk) if self._turn < _SHARE else (self._bulk, self._lone)
        for turns in order:
            if turns is self._bulk and len(self._patient) >= AT_ONCE:
                continue
            found = turns.next(self._processing, self._at_once)
            if found is not None:
                if turns is self._bulk:
                    self._turn = 0
                    self._patient.add(found[1])
                return found
        return None

    def whose(self, key: K) -> str:
        """In whose turn ``key`` was handed out; "" is nobody else's."""
        return self._processing.get(key, "")

    def is_patient(self, key: K) -> bool:
        """Whether ``key`` was handed out as one of many, whose work may let other work pass."""
        return key in self._patient

    def done(self, key: K) -> None:
        """Work on ``key`` has ended; if it was added meanwhile it is ready again."""
        whose = self._processing.pop(key, None)
        if whose is None:
            return
        self._at_once[whose] -= key not in self._patient
        self._patient.discard(key)
        if self._dirty:
            self._wake()

    def _release_due(self) -> None:
        """Make ready what is due; a heap entry counts only if the key is still due then."""
        now = self._clock.monotonic()
        while self._heap:
            due, _, key = self._heap[0]
            if self._due.get(key) != due:
                heapq.heappop(self._heap)
            elif due <= now:
                heapq.heappop(self._heap)
                self.add(key)
            else:
                return

    def _wake(self) -> None:
        """Let one waiting getter look again; if it leaves, it wakes the next for what is left."""
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)
                return

    async def _wait(self) -> None:
        """Until something changed or the next delayed key is due."""
        changed = asyncio.get_running_loop().create_future()
        self._waiters.append(changed)
        try:
            if self._heap:
                await race(changed, self._clock.sleep(self._heap[0][0] - self._clock.monotonic()))
            else:
                await changed
        except asyncio.CancelledError:
            self._wake()
            raise
        finally:
            self._waiters.remove(changed)
