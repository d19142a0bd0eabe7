"""Answers the probes of whole agents without a socket, and injects faults."""

import asyncio
from collections.abc import Callable, Mapping
from typing import NamedTuple, Self

from replicator.failover.probing.result import Result
from testbed.virtual.virtual_loop import PROCESS


class Dialed(NamedTuple):
    agent: str
    address: str
    port: int


class ProbeDialer:
    """A prober's ``Dial`` that accepts every probe that no fault covers."""

    def __init__(self, rtt: float | Mapping[str, float] = 0.01, *, waits: bool = True) -> None:
        """``rtt`` may differ by agent. Without ``waits``, even a timeout is reported at once."""
        self._rtt, self._waits = rtt, waits
        self._faults: list[tuple[Callable[[Dialed], object], Result]] = []

    def fail(
        self, covers: Callable[[Dialed], object] = lambda _: True, result: Result = Result.TIMEOUT
    ) -> Self:
        """Give some probes another result. Timeouts win, because a lost packet is not refused."""
        self._faults.append((covers, result))
        self._faults.sort(key=lambda fault: fault[1] is not Result.TIMEOUT)
        return self

    def repair(self) -> None:
        self._faults.clear()

    async def __call__(self, address: str, port: int, seconds: float) -> tuple[Result, float]:
        probe = Dialed(PROCESS.get(""), address, port)
        result = next((result for covers, result in self._faults if covers(probe)), Result.ACCEPTED)
        delay = self._rtt[probe.agent] if isinstance(self._rtt, Mapping) else self._rtt
        if self._waits:
            await asyncio.sleep(delay := seconds if result is Result.TIMEOUT else delay)
        return result, delay
