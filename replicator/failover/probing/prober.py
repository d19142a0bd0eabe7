"""Probes the pods of every cluster, and tells routing what is unreachable."""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial
from math import inf

import structlog

from clusters.model import ServiceKey
from clusters.runtime.clock import Clock
from clusters.runtime.defects import Defects, Guard, Uncontained
from replicator.failover.probing.dialer import Dial, with_handshake
from replicator.failover.probing.groups import Probe
from replicator.failover.probing.proxy_check import ProxyCheck
from replicator.failover.probing.quarantine import Quarantine
from replicator.failover.probing.reachability import TICK_SECONDS, PathMonitor, PathState
from replicator.failover.probing.result import Result
from replicator.failover.probing.schedule import SHORTEST_TIMEOUT
from replicator.failover.probing.sender import Sender
from replicator.failover.probing.stalls import Stalls
from replicator.failover.routing.model import DataPath, Reachability, VerdictScope
from replicator.failover.routing.source import ProbeTargets

_STEP_SECONDS = 0.01
"""A tick may read many services, so it yields to the event loop after this long."""
_READING_SECONDS = 0.25
"""The time of a tick that the clusters share for reading changed services."""
_REVIEW_SECONDS = 1.0
"""Settings and the set of clusters change too rarely to be read on every tick."""
MOST_SOCKETS = 256
"""The most routine probes in flight. Suspicions may add as many again."""
_LEAST_RATE = 2.0
"""The probes a second that a cluster's own interval needs."""
_IN_USE_WEIGHT = 30.0
"""At the rate limit, a cluster in use gets up to this many times the share of one on standby."""
_STANDBY_RATE = 3.0
"""The probes a second that a cluster on standby needs for itself and three zones."""
_NOTHING = DataPath()
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Scope:
    """The probe settings: which clusters are probed, in what detail and how often."""

    disabled: str = ""
    """Why no cluster is probed; empty if probes are on."""
    exclude: Collection[str] = ()
    services: bool = True
    """Whether nodes, services and their endpoints get verdicts of their own."""
    interval: float = 1.0
    """The shortest time between routine probes of one address and port, in seconds."""
    max_rate: float = 200.0
    """The most routine probes a second. Suspicions may add as many again."""
    full_handshake: bool = False
    """Whether every probe completes its handshake, so that servers see it."""

    def why_not(self, cluster: str) -> str:
        """Return why the settings exclude a cluster from probing; empty if they do not."""
        return self.disabled or (
            "it is listed in probes.exclude" if cluster in self.exclude else ""
        )


class Prober:
    """The leader's loop that probes the pods of all clusters and tells routing what is down.

    It keeps each cluster's results in a :class:`PathMonitor`, and divides the probe rate limit
    among the clusters.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        source: ProbeTargets,
        clock: Clock,
        dial: Dial,
        scope: Callable[[], Scope],
        seed: int = 0,
        count: Callable[[str, Result], None] = lambda *_: None,
        *,
        linked: Callable[[], Collection[str]] = frozenset,
        is_failing_over: Callable[[], bool] = lambda: False,
        second_dial: Dial | None = None,
        defects: Defects | None = None,
        alive_at: Callable[[str], float | None] | None = None,
    ) -> None:
        """Create a prober, which sends nothing until :meth:`run` is called.

        ``scope`` returns the settings and is called every second. ``count`` is called after every
        probe. ``linked`` returns the clusters to which this agent has a direct connection. Periodic
        probes slow down while ``is_failing_over`` says that a backlog of urgent writes needs the
        CPU. ``second_dial`` probes from the standby replica's node, or returns ``LOCAL_ERROR``; it
        is allowed to hang. For ``alive_at``, see :class:`PathMonitor`.
        """
        self._source = source
        self._alive_at = alive_at
        self._quarantine = Quarantine(defects or Uncontained(clock))
        self._clock = clock
        self._dial = dial
        self._second_dial = second_dial
        self._scope = scope
        self._seed = seed
        self._count = count
        self._linked = linked
        self._is_failing_over = is_failing_over
        self.monitors: dict[str, PathMonitor] = {}
        self._senders: dict[str, Sender] = {}
        self.paths: dict[str, DataPath] = {}
        self._skipped: dict[str, DataPath] = {}
        self._awaited_until = -inf
        self._settings = Scope()
        self._remote_clusters: Collection[str] = ()
        self._open = Counter[bool]()
        """The probes in flight, by whether they are routine."""
        self._stalls = Stalls()

    def changed(
        self, keys: Collection[ServiceKey], clusters: Collection[str] | None = None
    ) -> None:
        """Note that these services' endpoints might have changed, by default in every cluster."""
        for name in self.monitors if clusters is None else clusters:
            if keys and name in self.monitors:
                self.monitors[name].changed(keys)

    @property
    def discards_results(self) -> bool:
        """Whether the agent stalls so often that it may not find an outage."""
        return bool(self.monitors) and self._stalls.are_repeating

    @property
    def visit_seconds(self) -> float:
        """The seconds it takes to probe every endpoint that gets traffic; 0 if there is none."""
        now = self._clock.monotonic()
        schedules = [monitor.schedule for monitor in self.monitors.values()]
        times = (
            schedule.routine.visit_seconds(now, schedule.limits.routine_rate)
            for schedule in schedules
        )
        longest = max(times, default=0.0)
        return longest and max(longest, self._settings.interval)

    @property
    def unconfirmed(self) -> bool:
        """Whether routing relies on a previous leader's probe result that is not yet retested."""
        if self._clock.monotonic() < self._awaited_until:
            return True
        return any(monitor.unconfirmed for monitor in self.monitors.values())

    @property
    def missed_by_leader(self) -> list[str]:
        """The clusters with pods that the standby replica's probes reach, but not the leader's."""
        now = self._clock.monotonic()
        senders = self._senders.items()
        return sorted(name for name, sender in senders if sender.opinion.blames_leader(now))

    @property
    def not_sent_to(self) -> list[str]:
        """The clusters to which the leader keeps failing to send probes, as for lack of sockets."""
        now = self._clock.monotonic()
        senders = self._senders.items()
        return sorted(name for name, sender in senders if sender.local_errors.are_lasting(now))

    def states(self) -> dict[str, PathState]:
        """Return the probe results to save for the next leader, by cluster.

        A cluster that has never accepted a probe is left out.
        """
        states = {}
        for name, monitor in self.monitors.items():
            if monitor.table.cluster.ever_accepted:
                states[name] = monitor.last_state
                with self._guard(name, monitor):
                    states[name] = monitor.state
        return states

    def _guard(self, name: str, monitor: PathMonitor) -> Guard:
        return Guard(partial(self._replace_monitor, name, monitor))

    def _replace_monitor(self, name: str, monitor: PathMonitor, error: Exception) -> None:
        # The probes in flight may still meet the bug in a table that is already discarded.
        if self.monitors.get(name) is monitor:
            saved = self._quarantine.failed(name, monitor, error)
            self.monitors[name] = self._monitor(name, self._scope(), saved)

    def restore(self, states: Mapping[str, PathState]) -> None:
        """Load the probe results that a previous leader saved, unless we have our own."""
        scope = self._scope()
        own = {name for name, monitor in self.monitors.items() if monitor.has_own_results}
        self.monitors |= {
            name: self._monitor(name, scope, state)
            for name, state in states.items()
            if name not in own and not scope.why_not(name)
        }
        self._publish()

    def _monitor(self, name: str, scope: Scope, saved: PathState | None = None) -> PathMonitor:
        return PathMonitor(
            name,
            self._source,
            self._seed,
            saved,
            services=scope.services,
            contact=self._contact,
            alive_at=self._alive_at,
            guard=partial(self._quarantine.read, name, self.changed),
        )

    def _contact(self) -> float:
        """Return when a remote cluster last accepted a probe, which shows we are not isolated.

        If probes have confirmed no remote cluster, the latest heartbeat from one counts instead.
        """
        remote = (monitor for monitor in self.monitors.values() if monitor.is_remote)
        verified = (
            monitor for monitor in remote if monitor.path.state is not Reachability.UNVERIFIED
        )
        times = [monitor.table.cluster.seen.accepted_at for monitor in verified]
        alive_at = self._alive_at or self._source.last_heard
        heard = (alive_at(name) or -inf for name in self._remote_clusters)
        return max(times or heard, default=inf)

    async def run(self) -> None:
        """Probe until cancelled. Start it once the imported services are known."""
        clock = self._clock
        review_at = -inf
        self._open.clear()
        async with asyncio.TaskGroup() as group:
            while True:
                if clock.monotonic() >= review_at:
                    review_at = clock.monotonic() + _REVIEW_SECONDS
                    self._review()
                await self._tick(group)
                await clock.sleep(TICK_SECONDS if self.monitors else _REVIEW_SECONDS)

    async def _tick(self, group: asyncio.TaskGroup) -> None:
        """Poll every cluster, and publish the verdicts.

        A late tick would count as a stall. Once its time is used up, it therefore reads only one
        changed service for each cluster, and lets no other task in.
        """
        clock = self._clock
        linked = self._linked()
        step_began = clock.monotonic()
        ends_at = step_began + _READING_SECONDS
        self._stalls.tick(step_began)
        self._share_shedding()
        readers = sum(monitor.has_unread for monitor in self.monitors.values())
        for name, monitor in list(self.monitors.items()):
            if step_began + _STEP_SECONDS < clock.monotonic() < ends_at:
                await clock.sleep(0)
                step_began = clock.monotonic()
            now = clock.monotonic()
            read_until = now + (ends_at - now) / max(readers, 1)
            readers -= monitor.has_unread
            monitor.schedule.limits.is_late = partial(self._has_passed, read_until)
            monitor.silence.note_link(now, linked=name in linked)
            if not self._quarantine.pauses(name):
                with self._guard(name, monitor):
                    self._poll(name, monitor, group)
        self._publish()

    def _has_passed(self, moment: float) -> bool:
        return self._clock.monotonic() > moment

    def _poll(self, name: str, monitor: PathMonitor, group: asyncio.TaskGroup) -> None:
        """Start the probes that are due in one cluster.

        The clusters with suspected failures get equal shares of the budget for urgent probes.
        """
        now = self._clock.monotonic()
        limits = monitor.schedule.limits
        sharing = 1 + sum(
            other.schedule.suspicious for other in self.monitors.values() if other is not monitor
        )
        limits.urgent_rate = self._settings.max_rate / sharing
        limits.urgent_sockets = (MOST_SOCKETS - self._open[False]) // sharing
        limits.routine_sockets = MOST_SOCKETS - self._open[True]
        limits.yielding = self._is_failing_over()
        probes = monitor.poll(now, self._clock.wall_ns())
        sender = self._senders.get(name)
        if sender is None or sender.monitor is not monitor:
            sender = self._senders[name] = Sender(monitor, self._clock, partial(self._closed, name))
        if not monitor.table.agent_missing:
            sender.proxy_check = None
        elif sender.proxy_check is None:
            sender.proxy_check = ProxyCheck(now)
        for probe in probes:
            dials = self._dials(probe, sender.proxy_check)
            self._open[probe.routine] += 1
            group.create_task(self._send(name, sender, probe, dials))

    async def _send(
        self, name: str, sender: Sender, probe: Probe, dials: tuple[Dial, Dial | None]
    ) -> None:
        with self._guard(name, sender.monitor):
            await sender.send(probe, *dials)

    def _dials(self, probe: Probe, check: ProxyCheck | None) -> tuple[Dial, Dial | None]:
        """Return the functions with which the leader and the standby replica send this probe."""
        own = self._dial
        second = self._second_dial
        full = self._settings.full_handshake
        # Sampling spares servers nothing if they see every probe anyway.
        if check is not None and (full or check.selects(probe)):
            return check.dial_for(probe, own), check.dial_for(probe, second) if second else None
        return with_handshake(own, full=full), second

    def _share_shedding(self) -> None:
        """Flag each cluster that might soon get traffic from another, lossy or recovering one."""
        shedding = {monitor for monitor in self.monitors.values() if monitor.sheds_traffic}
        for monitor in self.monitors.values():
            monitor.headroom.may_get_traffic = bool(shedding - {monitor})

    def _review(self) -> None:
        """Apply the current probe settings, and start or stop probing clusters as they change."""
        scope = self._scope()
        before = self.monitors
        monitors = {}
        self._skipped = {}
        self._remote_clusters = self._source.remote_clusters()
        for name in self._remote_clusters:
            if why := scope.why_not(name):
                self._skipped[name] = DataPath(detail=why)
            else:
                monitors[name] = before.get(name) or self._monitor(name, scope)
        if not scope.why_not(local := self._source.local_cluster):
            monitors[local] = before.get(local) or self._monitor(local, scope)
        self.monitors = monitors
        self._settings = scope
        for name, monitor in self.monitors.items():
            monitor.eligibility.services = scope.services
            self._quarantine.readmit(name, monitor, self._clock.monotonic())
        for name in before.keys() - self.monitors.keys():
            self._quarantine.forget(name)
        for name in self._senders.keys() - self.monitors.keys():
            del self._senders[name]
        for sender in self._senders.values():
            sender.opinion.expire(self._clock.monotonic())
        self._share_rate()
        self._find_doubtful()

    def _find_doubtful(self) -> None:
        remote = {name: monitor for name, monitor in self.monitors.items() if monitor.is_remote}
        for name, monitor in remote.items():
            others = [other for other in self.monitors.values() if other is not monitor]
            with self._guard(name, monitor):
                monitor.find_doubtful(others)

    def _share_rate(self) -> None:
        """Divide ``probes.max_rate`` among the clusters for their periodic probes.

        Small clusters get all that they need. The others share the rest, with more for those that
        get traffic.
        """
        schedules = [monitor.schedule for monitor in self.monitors.values()]
        left = self._settings.max_rate
        in_use = sum(schedule.routine.in_use for schedule in schedules)
        weight = _weight_in_use(in_use, len(schedules) - in_use, left)
        weights = {schedule: weight if schedule.routine.in_use else 1.0 for schedule in schedules}
        schedules.sort(key=lambda schedule: schedule.routine.demand / weights[schedule])
        unserved = sum(weights.values())
        for schedule in schedules:
            wanted = max(schedule.routine.demand, _LEAST_RATE)
            schedule.limits.routine_rate = min(wanted, left * weights[schedule] / unserved)
            unserved -= weights[schedule]
            left -= schedule.limits.routine_rate
        spare = left / max(len(schedules), 1)
        for schedule in schedules:
            schedule.limits.routine_rate += spare
            schedule.limits.interval = self._settings.interval

    def verify(self, cluster: str, key: ServiceKey, addresses: Collection[str]) -> None:
        """Probe endpoints that the previous leader took out of routing; keep failing ones out.

        That leader might have found them unreachable without saving that in the checkpoint.
        """
        if (monitor := self.monitors.get(cluster)) is None:
            return
        now = self._clock.monotonic()
        with self._guard(cluster, monitor):
            monitor.put_on_probation(key, addresses, now)
        if any(scope.service in {None, key} for scope in monitor.path.set_aside):
            # The checkpoint does not say which other last resort was answering again.
            self._awaited_until = now + max(monitor.latency.timeout, SHORTEST_TIMEOUT)

    def _closed(self, name: str, probe: Probe, result: Result | None) -> None:
        self._open[probe.routine] -= 1
        if result is not None and name in self.monitors:
            self._count(name, result)

    def _publish(self) -> None:
        paths = self._skipped | {name: monitor.path for name, monitor in self.monitors.items()}
        if paths.get(self._source.local_cluster) == _NOTHING:
            del paths[self._source.local_cluster]
        if paths == self.paths:
            return
        for name in sorted({*paths, *self.paths}):
            before = self.paths.get(name, _NOTHING)
            path = paths.get(name)
            if path is not before:
                _log_changes(name, before, path)
        self.paths = paths
        self._source.set_paths(paths)


def _weight_in_use(in_use: int, on_standby: int, rate: float) -> float:
    """Return how many times more probes a cluster with traffic gets than one without.

    ``in_use`` and ``on_standby`` count the clusters of each kind. Those without traffic keep enough
    probes to test their zones, but at most half of ``rate``.
    """
    sharing = max(in_use, 1)
    affordable = (rate / _STANDBY_RATE - on_standby) / sharing
    return max(1.0, on_standby / sharing, min(affordable, _IN_USE_WEIGHT))


def _log_changes(cluster: str, before: DataPath, path: DataPath | None) -> None:
    old, new = (
        {scope for scope, verdict in version.verdicts.items() if verdict.unreachable}
        for version in (before, path or _NOTHING)
    )
    for scope in sorted(new - old, key=str):
        _log.warning(f"{scope.kind}_unreachable", cluster=cluster, **_fields(scope))
    for scope in sorted(old - new, key=str):
        # A verdict on the whole service replaces those on its ports.
        if VerdictScope(service=scope.service) not in new:
            _log.info(f"{scope.kind}_restored", cluster=cluster, **_fields(scope))
    loss = (path or _NOTHING).loss
    if loss.since_ns != before.loss.since_ns:
        log = _log.warning if loss.percent else _log.info
        log("packet_loss_changed", cluster=cluster, percent=loss.percent, set_aside=loss.severe)
    if path is not None and path.state is not before.state:
        log = _log.warning if path.state is Reachability.UNREACHABLE else _log.info
        log("data_path_changed", cluster=cluster, state=path.state.value, detail=path.detail)


def _fields(scope: VerdictScope) -> dict[str, str]:
    return {name: str(value) for name, value in scope._asdict().items() if value}
