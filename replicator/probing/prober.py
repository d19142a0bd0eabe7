"""Runs a path monitor for every remote cluster and passes the verdicts to routing."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from math import inf

import structlog

from clusters.clock import Clock
from clusters.model import ServiceKey
from replicator.probing.dialer import Dial
from replicator.probing.evidence import Probe
from replicator.probing.reachability import TICK_SECONDS, PathMonitor, PathState, Result
from replicator.routing.model import DataPath, Reachability
from replicator.routing.source import ProbeTargets

_STEP_SECONDS = 0.01
"""Selecting targets reads many services, so a round yields to the event loop after this long."""
_REVIEW_SECONDS = 1.0
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Scope:
    """Which clusters are probed."""

    disabled: str = ""
    """Why no cluster is probed; empty if probes are on."""
    exclude: Collection[str] = ()

    def why_not(self, cluster: str) -> str:
        """Return why a cluster is not probed, or an empty string."""
        return self.disabled or (
            "it is listed in probes.exclude" if cluster in self.exclude else ""
        )


class Prober:
    """Probes while :meth:`run` runs."""

    def __init__(
        self,
        source: ProbeTargets,
        clock: Clock,
        dial: Dial,
        scope: Callable[[], Scope],
        seed: int = 0,
        count: Callable[[str, Result], None] = lambda *_: None,
    ) -> None:
        """``scope`` is called every second, and ``count`` after every probe."""
        self._source = source
        self._clock = clock
        self._dial = dial
        self._scope = scope
        self._seed = seed
        self._count = count
        self.monitors: dict[str, PathMonitor] = {}
        self.paths: dict[str, DataPath] = {}
        self._skipped: dict[str, DataPath] = {}

    def changed(self, keys: Collection[ServiceKey]) -> None:
        """Note services whose endpoints may have changed."""
        for monitor in self.monitors.values():
            monitor.pool.changed(keys)

    @property
    def unconfirmed(self) -> bool:
        """Whether a restored ``reachable`` verdict still awaits its first probe result."""
        return any(monitor.unconfirmed for monitor in self.monitors.values())

    def states(self) -> dict[str, PathState]:
        """Return the state of every cluster that has ever accepted a probe."""
        return {name: one.state for name, one in self.monitors.items() if one.pool.witnesses}

    def restore(self, states: Mapping[str, PathState]) -> None:
        """Continue from a previous leader's verdicts, except where we have our own."""
        scope, own = self._scope(), self.states()
        for name, state in states.items():
            if name not in own and not scope.why_not(name):
                self.monitors[name] = PathMonitor(name, self._source, self._seed, state)
        self._publish()

    async def run(self) -> None:
        """Probe until cancelled. Start it once the imported services are known."""
        clock, review_at = self._clock, -inf
        async with asyncio.TaskGroup() as group:
            while True:
                if clock.monotonic() >= review_at:
                    review_at = clock.monotonic() + _REVIEW_SECONDS
                    self._review()
                step_began = clock.monotonic()
                for name, monitor in list(self.monitors.items()):
                    if clock.monotonic() - step_began > _STEP_SECONDS:
                        await clock.sleep(0)
                        step_began = clock.monotonic()
                    for probe in monitor.poll(clock.monotonic(), clock.wall_ns()):
                        group.create_task(self._probe(name, monitor, probe))
                self._publish()
                await clock.sleep(TICK_SECONDS if self.monitors else _REVIEW_SECONDS)

    def _review(self) -> None:
        """Follow changes of the settings and of the set of clusters."""
        scope, before = self._scope(), self.monitors
        self.monitors, self._skipped = {}, {}
        for name in self._source.remote_clusters():
            if why := scope.why_not(name):
                self._skipped[name] = DataPath(detail=why)
            else:
                self.monitors[name] = before.get(name) or PathMonitor(
                    name, self._source, self._seed
                )

    async def _probe(self, name: str, monitor: PathMonitor, probe: Probe) -> None:
        result, rtt = await self._dial(probe.target.address, probe.target.kind.port, probe.timeout)
        if self.monitors.get(name) is not monitor:
            return
        self._count(name, result)
        before = monitor.path
        monitor.record(probe, result, rtt, self._clock.monotonic(), self._clock.wall_ns())
        if monitor.path != before:
            self._publish()

    def _publish(self) -> None:
        paths = self._skipped | {name: one.path for name, one in self.monitors.items()}
        if paths == self.paths:
            return
        for name, path in paths.items():
            before = self.paths.get(name, DataPath())
            for zone in sorted(path.unreachable_zones.keys() - before.unreachable_zones.keys()):
                _log.warning("zone_unreachable", cluster=name, zone=zone)
            for zone in sorted(before.unreachable_zones.keys() - path.unreachable_zones.keys()):
                _log.info("zone_restored", cluster=name, zone=zone)
            if path.state is not before.state:
                log = _log.warning if path.state is Reachability.UNREACHABLE else _log.info
                log("data_path_changed", cluster=name, state=path.state.value, detail=path.detail)
        self.paths = paths
        self._source.set_paths(paths)
