"""Measures an agent's idle and per-change CPU use as the number of regions grows."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Awaitable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from bench.agents import Agents
from bench.worlds import no_delay
from clusters.clock import SystemClock
from replicator.lab.harness import summary

_CHANGES_PER_SECOND = 5
"""The total over all regions."""
_READY_SECONDS = 600.0
_SETTLE_SECONDS = 15.0
_POLL_SECONDS = 1.0
_SATURATED = 180
"""Percent of a core, out of the two cores that a benchmark uses."""


class _Near(Agents):
    """Agents that connect directly, without a relay."""

    def config(self, region: str, ports: dict[tuple[str, str], int]) -> dict[str, Any]:
        del ports
        return super().config(region, {(region, to): self._listen[to] for to in self.regions})

    async def together(self) -> None:
        """Wait until all agents are in sync. Above 32 agents, the mesh is partial."""
        deadline = self._clock.monotonic() + _READY_SECONDS
        while True:
            reading = await self.statuses()
            if summary.complete(reading, self._churn.services) == len(self.regions):
                return
            self.check_alive()
            if self._clock.monotonic() > deadline:
                message = f"{len(self.regions)} regions did not come together"
                raise RuntimeError(message)
            await self._clock.sleep(_POLL_SECONDS)

    async def changed(self, times: int) -> None:
        """Make changes in the regions round-robin."""
        for number in range(times):
            await self.change(self.regions[number % len(self.regions)], number)
            await self._clock.sleep(1 / _CHANGES_PER_SECOND)


async def _among(count: int, seconds: float) -> dict[str, float]:
    """Measure the CPU use per agent among ``count`` agents."""
    clock, names = SystemClock(), [f"region-{number}" for number in range(count)]
    with tempfile.TemporaryDirectory(prefix="replicator-bench-") as folder:
        agents = _Near(Path(folder), None, clock, names, no_delay)
        try:
            await agents.start(datetime.now(UTC))
            await agents.together()
            await clock.sleep(_SETTLE_SECONDS)
            quiet = await _spent(agents, clock.sleep(seconds))
            busy = await _spent(agents, agents.changed(round(seconds * _CHANGES_PER_SECOND)))
        finally:
            await agents.stop()
    return {
        "quiet_percent": round(100 * quiet, 3),
        "cpu_ms_per_change": round(1e3 * (busy - quiet) / _CHANGES_PER_SECOND, 3),
    }


async def _spent(agents: Agents, work: Awaitable[None]) -> float:
    """Return the mean fraction of a core that an agent uses during ``work``."""
    began, used = time.monotonic(), agents.cpu_seconds()
    await work
    return (agents.cpu_seconds() - used) / (time.monotonic() - began) / len(agents.regions)


def unsaturated(among: dict[str, dict[str, float]]) -> dict[str, dict[str, float]]:
    """Drop the sizes whose idle agents saturate the cores, which caps their measured CPU use."""
    return {n: one for n, one in among.items() if int(n) * one["quiet_percent"] < _SATURATED}


async def measure(sizes: Sequence[int], seconds: float) -> dict[str, Any]:
    """Return idle CPU percent and CPU milliseconds per change, by number of regions."""
    among = {str(size): await _among(size, seconds) for size in sizes}
    return {"among": unsaturated(among)}
