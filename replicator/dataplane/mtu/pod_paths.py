"""Tests the paths to the nodes of each remote cluster, a share in each round.

A black hole is found later if the tested pod drops the packets, or if thousands of nodes time out,
because at most 128 tests per cluster run at once. The tests also wait up to 30 s for the writes of
a failover. If no node answers, the agent backs off to testing three nodes. ``explain --probe``
restarts a cluster's tests.
"""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from random import Random

import structlog

from clusters.runtime.clock import Clock
from replicator.dataplane.mtu.echo import Packets, packets_with_handshake
from replicator.dataplane.mtu.path_test import RETRY_SECONDS, Measurement, Outcome, measure
from replicator.dataplane.mtu.turns import SMALL_ROUND, Path, Target, Turns, path_of
from replicator.failover.probing.ports import probed_numbers
from replicator.failover.probing.prober import Scope
from replicator.failover.routing.source import ProbeTargets
from replicator.formats.mtu import MtuRow

INTERVAL_SECONDS = 15.0
_FIRST_SECONDS = 3.0
_FAILOVER_POLL_SECONDS = 1.0
_START_SECONDS = 10.0
"""A round spreads its tests over this time, so that they normally end before the next round."""
_SERVICES_PER_STEP = 16
_TESTS_AT_ONCE = 128
"""The limit is per cluster, so that a dark one cannot hold up the others."""
_MEMORY_SECONDS = 300.0
"""How long a passed test outweighs later ones that cannot tell, as at pods that block pings."""
_RANKS = (Outcome.BLACK_HOLE, Outcome.OK, Outcome.OUTBOUND_OK, Outcome.UNKNOWN)
"""The first of these outcomes that a round has describes the cluster."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class _Known:
    target: Target
    measurement: Measurement
    since_ns: int
    tested_at: float


@dataclass(frozen=True, slots=True)
class _Cluster:
    turns: Turns
    slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_TESTS_AT_ONCE))


class PodPaths:
    """The latest result for each remote cluster. A black hole is retested until it passes."""

    def __init__(
        self,
        source: ProbeTargets,
        scope: Callable[[], Scope],
        packets: Packets,
        clock: Clock,
        rng: Random,
        *,
        is_failing_over: Callable[[], bool] = lambda: False,
    ) -> None:
        """No round starts while ``is_failing_over``, because a round reads many services."""
        self._is_failing_over = is_failing_over
        self._source = source
        self._scope = scope
        self._packets = packets
        self._clock = clock
        self._rng = rng
        self._known: dict[str, _Known] = {}
        self._clusters: dict[str, _Cluster] = {}

    def rows(self) -> Iterator[MtuRow]:
        """Yield the results for the status document."""
        for cluster, known in sorted(self._known.items()):
            result = known.measurement.to_json(cluster, known.target[0])
            yield {**result, "path": "pods", "since": str(known.since_ns)}

    async def run(self) -> None:
        """Test until cancelled."""
        await self._clock.sleep(_FIRST_SECONDS)
        async with asyncio.TaskGroup() as group:  # A slow round does not delay the next.
            while True:
                scope = self._scope()
                remote = sorted(self._source.remote_clusters())
                names = [name for name in remote if not scope.why_not(name)]
                self._known = {name: known for name, known in self._known.items() if name in names}
                self._clusters = {
                    name: self._clusters.get(name) or _Cluster(Turns(self._source, name, self._rng))
                    for name in names
                }
                for name, cluster in self._clusters.items():
                    while self._is_failing_over():
                        await self._clock.sleep(_FAILOVER_POLL_SECONDS)
                    group.create_task(self._round(name, cluster))
                    await self._clock.sleep(INTERVAL_SECONDS / len(names))
                if not names:
                    await self._clock.sleep(INTERVAL_SECONDS)

    def start_again(self, cluster: str) -> None:
        """End the rest of all nodes of a cluster."""
        if cluster in self._clusters:
            self._clusters[cluster].turns.start_again()

    async def _round(self, name: str, cluster: _Cluster) -> None:
        started = self._clock.monotonic()
        turns = cluster.turns
        for count, _ in enumerate(turns.sweep(started), 1):
            if count % _SERVICES_PER_STEP == 0:
                await asyncio.sleep(0)
        reported = self._black_hole(name)
        paths = turns.choose(started, path_of(reported[0]) if reported else None)
        async with asyncio.TaskGroup() as group:
            tests = []
            for number, path in enumerate(paths):
                delay = _START_SECONDS * (number - number % SMALL_ROUND) / len(paths)
                tests.append(group.create_task(self._test(name, cluster, path, delay)))
        results = [result for test in tests if (result := test.result())]
        turns.record({target: measurement.outcome for target, measurement in results}, started)
        # Only a round that has retested a black hole may withdraw it.
        if self._clusters.get(name) is cluster and self._black_hole(name) == reported:
            connected = [result for result in results if result[1].outcome in _RANKS]
            best = min(connected, key=lambda result: _RANKS.index(result[1].outcome), default=None)
            self._record(name, best)

    async def _test(
        self, name: str, cluster: _Cluster, path: Path, delay: float
    ) -> tuple[Target, Measurement] | None:
        await self._clock.sleep(delay)
        async with cluster.slots:
            scope = self._scope()
            if (target := cluster.turns.target(path, self._black_hole(name))) is None:
                return None
            if scope.why_not(name):  # Probes were turned off during the round.
                return target, Measurement(Outcome.NOT_CONNECTED)
            packets = packets_with_handshake(self._packets, full=scope.full_handshake)
            port = self._rng.choice(probed_numbers(target[0].ports))
            result = target, await measure(packets, target[0].address, port)
            if result[1].outcome is Outcome.UNKNOWN and target == self._black_hole(name):
                # `explain --probe` may just have used up the pod's ICMP rate limit.
                await self._clock.sleep(RETRY_SECONDS)
                if not self._scope().why_not(name):
                    result = target, await measure(packets, target[0].address, port)
        first = result[1].outcome is Outcome.BLACK_HOLE and self._black_hole(name) is None
        if first and self._clusters.get(name) is cluster:
            self._record(name, result)  # The report does not wait for slower tests.
        return result

    def _black_hole(self, cluster: str) -> Target | None:
        known = self._known.get(cluster)
        return known.target if known and known.measurement.outcome is Outcome.BLACK_HOLE else None

    def _record(self, cluster: str, result: tuple[Target, Measurement] | None) -> None:
        known = self._known.get(cluster)
        now = self._clock.monotonic()
        before = None if known is None else known.measurement.outcome
        after = None if result is None else result[1].outcome
        if known and now - known.tested_at < _MEMORY_SECONDS and _says_less(after, before):
            return
        if result is None:
            self._known.pop(cluster, None)
        else:
            since_ns = known.since_ns if known and before is after else self._clock.wall_ns()
            self._known[cluster] = _Known(*result, since_ns, now)
        if (before is Outcome.BLACK_HOLE) != (after is Outcome.BLACK_HOLE):
            log = _log.warning if after is Outcome.BLACK_HOLE else _log.info
            log("path_mtu_changed", cluster=cluster, black_hole=after is Outcome.BLACK_HOLE)


def _says_less(new: Outcome | None, old: Outcome | None) -> bool:
    """Whether a result says less than an earlier one that was no black hole."""
    if old is None or old is Outcome.BLACK_HOLE:
        return False
    return new is None or _RANKS.index(new) > _RANKS.index(old)
