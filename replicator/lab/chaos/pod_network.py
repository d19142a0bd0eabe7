"""A simulated pod network for probes. Chaos endpoints are invented, so no socket is opened."""

import json
from collections.abc import Iterable
from pathlib import Path

from clusters.runtime.clock import Clock
from replicator.failover.probing.reachability import Result
from replicator.lab.chaos.folders import replace
from replicator.lab.chaos.ledger import region_number

_FILE = "unreachable.json"
_RTT_SECONDS = 0.05


def set_unreachable(home: Path, regions: Iterable[int]) -> None:
    """Set the regions, by position in the script, that the agent in ``home`` cannot reach."""
    replace(home / _FILE, json.dumps([*regions]))


class PodNetwork:
    """Answers one agent's probes according to :func:`set_unreachable`."""

    def __init__(self, home: Path, clock: Clock) -> None:
        self._path = home / _FILE
        self._clock = clock

    async def dial(self, address: str, _port: int, seconds: float) -> tuple[Result, float]:
        """Implement :data:`~replicator.failover.probing.dialer.Dial`."""
        if self._path.exists() and region_number(address) in json.loads(self._path.read_bytes()):
            await self._clock.sleep(seconds)
            return Result.TIMEOUT, seconds
        await self._clock.sleep(_RTT_SECONDS)
        return Result.ACCEPTED, _RTT_SECONDS
