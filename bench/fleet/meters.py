"""Measures the CPU time of one agent among several in a process, and the process's objects."""

from __future__ import annotations

import gc
import heapq
import sys
import time

from testbed.virtual.virtual_loop import PROCESS
from testbed.world.loop import SocketFreeLoop

CLIENTS = "east"
"""The cluster of the clients, whose agent is measured."""


class MeteredLoop(SocketFreeLoop):
    """Adds up the CPU time of the measured agent's callbacks."""

    cpu_seconds = 0.0

    def _run_once(self) -> None:
        if not self._ready:
            when, _, timer = heapq.heappop(self._timers)
            self._now = max(self._now, when)
            self._ready.append(timer)
        while self._ready:
            handle = self._ready.popleft()
            if handle.cancelled():
                continue
            if handle._context.get(PROCESS) == CLIENTS:  # noqa: SLF001 - public from Python 3.12
                began = time.thread_time()
                handle._run()  # noqa: SLF001 - as every event loop does
                self.cpu_seconds += time.thread_time() - began
            else:
                handle._run()  # noqa: SLF001 - as every event loop does


def heap_bytes() -> int:
    """Return the size of all reachable Python objects. Unlike tracemalloc, it slows nothing."""
    gc.unfreeze()
    gc.collect()
    found, seen, total = gc.get_objects(), set[int](), 0
    while found:
        one = found.pop()
        if id(one) not in seen:
            seen.add(id(one))
            total += sys.getsizeof(one)
            if type(one) is dict:
                found.extend(one)  # The collector does not visit keys that are strings.
            found.extend(gc.get_referents(one))
    gc.freeze()
    return total
