"""The probes and verdicts for one cluster, without I/O or clocks.

The caller runs the probes that :meth:`PathMonitor.poll` returns, passes each result to
:meth:`PathMonitor.record`, and polls again every ``TICK_SECONDS``. Monitors share no state, so
one cluster's endpoints cannot affect the verdict on another.
"""

from collections import deque
from collections.abc import Callable, Collection
from dataclasses import replace
from math import inf

from clusters.model import ServiceKey
from replicator.failover.probing import saved_state
from replicator.failover.probing.doubtful import with_never_answered, with_outdated
from replicator.failover.probing.eligibility import Eligibility
from replicator.failover.probing.groups import Group, Place, Probe, Target
from replicator.failover.probing.headroom import Headroom
from replicator.failover.probing.latency import LONGEST_TIMEOUT, Latency
from replicator.failover.probing.levels import LEVELS, ZONE
from replicator.failover.probing.levels import TICK_SECONDS as TICK_SECONDS  # noqa: PLC0414 - re-exported
from replicator.failover.probing.local_cluster import LocalEligibility
from replicator.failover.probing.noise import ShortTermLoss
from replicator.failover.probing.outage import OutageContext
from replicator.failover.probing.packet_loss import LossMeter
from replicator.failover.probing.reader import Reader, ReadGuard, unguarded
from replicator.failover.probing.recovery import Phase
from replicator.failover.probing.report import Report
from replicator.failover.probing.result import Result as Result  # noqa: PLC0414 - re-exported
from replicator.failover.probing.saved_state import PathState as PathState  # noqa: PLC0414 - re-exported
from replicator.failover.probing.schedule import Schedule
from replicator.failover.probing.silence import Silence
from replicator.failover.probing.stalls import STALL_SECONDS
from replicator.failover.probing.table import Table
from replicator.failover.probing.usage import Usage
from replicator.failover.probing.verdicts import VerdictUpdate
from replicator.failover.routing.model import DataPath
from replicator.failover.routing.source import ProbeTargets

_JITTER_SECONDS = 0.03
"""Allows for the event loop's delay in delivering an answer. Empirical."""
_RETRANSMISSION_SECONDS = 0.9
"""The kernel repeats a SYN after a second, so an answer this much slower has lost one."""
_OUTDATED_SECONDS = 5.0
"""An agent that has missed two heartbeats may have pods that we do not know of."""
_STARTUP_SECONDS = 10.0
"""The time that a new leader allows for learning all endpoints. Empirical."""


class PathMonitor:
    """Decides from probes whether one cluster and its zones, nodes and pods are reachable.

    It does no I/O: :meth:`poll` returns the probes to send, and :meth:`record` takes their results.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        cluster: str,
        source: ProbeTargets,
        seed: int = 0,
        saved: PathState | None = None,
        *,
        services: bool = False,
        contact: Callable[[], float] = lambda: inf,
        guard: ReadGuard = unguarded,
        alive_at: Callable[[str], float | None] | None = None,
    ) -> None:
        """Start tracking a cluster's reachability, from ``saved`` after a leader change.

        Without ``services``, only the cluster and its zones can be marked unreachable. For the
        agent's own cluster, ``contact`` returns when another cluster last answered. ``alive_at``
        returns when an agent last ran, even if it withheld the heartbeats that confirm its pods.
        """
        self._name = cluster
        self._source = source
        self._alive_at = alive_at
        self.is_remote = cluster != source.local_cluster
        self.table = table = Table(seed)
        self.eligibility = (
            Eligibility(cluster, source, services=services)
            if self.is_remote
            else LocalEligibility(source, table, contact, services=services)
        )
        if saved is not None:
            saved_state.restore(table, saved, self.eligibility)
        saved = saved or PathState()
        self._reader = Reader(cluster, source, table, guard)
        self._usage = Usage(cluster, source, table)
        self.latency = Latency(saved.path.band)
        self.silence = Silence()
        self.schedule = Schedule(table, self.eligibility, self._reader.is_current)
        self._loss = LossMeter(saved.path.loss, table.services)
        self._short_term_loss = ShortTermLoss()
        self.headroom = Headroom(table, saved.path.congested)
        self._report = Report(table, saved, is_remote=self.is_remote)
        self._in_flight: deque[Probe] = deque()
        self._scheduling_inputs: object = None
        self._started_at = inf
        self._polled_at = -inf
        self._long_probe_ends_at = -inf

    @property
    def path(self) -> DataPath:
        """The cluster's reachability at the last poll, which routing uses."""
        return self._report.path

    @property
    def state(self) -> PathState:
        """The cluster's probe results to save for the next leader.

        They change only when the services change, or what is marked unreachable does.
        """
        return self._report.state(self._polled_at)

    @property
    def last_state(self) -> PathState:
        """The last :attr:`state`, which does not depend on the table."""
        return self._report.last_state

    def capture(self) -> PathState:
        """Return :attr:`state` with even the latest first successes."""
        return self._report.state(self._polled_at, at_once=True)

    @property
    def has_own_results(self) -> bool:
        """Whether it has probed a cluster that is known to accept, and is not merely restored."""
        return self._polled_at > -inf and self.table.cluster.ever_accepted

    @property
    def sheds_traffic(self) -> bool:
        """Whether this cluster answers probes, but its traffic goes elsewhere or soon might.

        That happens under heavy packet loss, and while the cluster or one of its zones recovers.
        """
        if self.table.cluster.status.down:
            return False
        places = self.table.cluster, *self.table.zones.values()
        if self.path.loss.severe or any(place.status.phase is Phase.RECOVERING for place in places):
            return True
        return self.is_remote and self._loss.may_become_severe

    @property
    def has_unread(self) -> bool:
        """Whether any changed service still has to be read."""
        return self._reader.has_unread

    def find_doubtful(self, others: Collection[PathMonitor]) -> None:
        """Find the services that answer only in ``others``, and those whose list is out of date."""
        path = self.path
        # A new leader keeps the saved result until it knows the pods of all these clusters.
        if all(monitor.has_read_imports for monitor in (self, *others)):
            path = with_never_answered(path, self.table, [monitor.table for monitor in others])
        # A new leader hears a stale cluster once, when a peer relays its last heartbeat.
        if self._is_heard(self._polled_at) and not self._source.is_stale(self._name):
            path = replace(path, outdated=frozenset(), all_outdated=False)
        else:
            path = with_outdated(path, self.table, self.eligibility.heard())
        self._report.set_doubtful(path)

    @property
    def has_read_imports(self) -> bool:
        """Whether the pods of all imported services have been read at least once."""
        return self._reader.has_imports

    def changed(self, keys: Collection[ServiceKey]) -> None:
        """Note that these services' endpoints might have changed, to update what is probed."""
        self._reader.changed(keys)

    # ---- a new leader --------------------------------------------------------------------------

    def put_on_probation(self, key: ServiceKey, addresses: Collection[str], now: float) -> None:
        """Probe endpoints that the previous leader took out of routing; keep failing ones out.

        They are presumed broken, so fewer failed probes than usual mark them unreachable.
        """
        self._reader.read(key)
        if (service := self.table.services.get(key)) is None or not self.eligibility.services:
            return
        for target in service.targets:
            if target.address in addresses and target.seen.accepted_at == -inf:
                for group in (service, self.table.suspect(target)):
                    if group.seen.accepted_at == -inf:
                        group.probation_began = now
                        self.table.activate(group)

    @property
    def unconfirmed(self) -> bool:
        """Whether routing relies on a previous leader's probe result that is not yet retested.

        Local zones are not awaited, because a leader that was lost with its zone must be replaced
        soon. Anything marked unreachable gets time to answer a probe, because the previous leader
        might already have sent traffic back to it.
        """
        table = self.table
        probed_for = self._polled_at - self._started_at
        may_answer = self.is_remote and probed_for <= self.latency.timeout + TICK_SECONDS
        awaits_first_answer = may_answer and self.path.set_aside
        if table.unchecked or awaits_first_answer:
            return True
        awaited = [
            group for groups in table.active.values() for group in groups if group.on_probation
        ]
        if self.is_remote:
            awaited += (
                place for place in (table.cluster, *table.zones.values()) if place.ever_accepted
            )
        was_never_polled = self.is_remote and self._polled_at == -inf
        return was_never_polled or any(map(_is_untested, awaited))

    # ---- results -------------------------------------------------------------------------------

    def record(self, probe: Probe, result: Result, rtt: float, now: float) -> None:
        """Record the result of a probe. The round-trip time ``rtt`` counts only on success."""
        stalled = probe.started < self.schedule.resumed_at or now - self._polled_at > STALL_SECONDS
        if result is Result.ACCEPTED:
            self._accepted(probe, rtt, now)
        elif result is Result.LOCAL_ERROR or stalled:
            self.table.discard(probe)
        else:
            self._report.failed(probe.started, now)
            if result is Result.TIMEOUT and (self.is_remote or self.headroom.has_many_services):
                self._loss.record(probe, lost=True)
            for target in filter(self._reader.is_current, probe.aliases):
                if result is Result.TIMEOUT:
                    self.headroom.timed_out(target, probe)
                self.table.failed(target, probe.started, result)

    def _accepted(self, probe: Probe, rtt: float, now: float) -> None:
        table = self.table
        retransmitted = rtt - (probe.target.seen.rtt or rtt) >= _RETRANSMISSION_SECONDS
        self._loss.record(probe, lost=retransmitted and self.is_remote)
        if vouches := table.tests_path(*probe.aliases):
            missed = probe.target.seen.unanswered - 1
            service = probe.target.kind.service
            self._short_term_loss.answered(now, missed, service.namespace)
            if table.cluster.status.down:
                self.latency.forget()
            self.latency.add(rtt, now)
        # A probe with a long timeout may have got through only with a retransmission.
        at = now if probe.timeout >= LONGEST_TIMEOUT else probe.started
        for target in probe.aliases:
            if self._is_from_same_pod(target, now):
                self.headroom.accepted(target, probe.started, slower=retransmitted)
                table.accepted(target, at, rtt)
            elif vouches:
                table.cluster.seen.accepted(at, rtt)

    def _is_from_same_pod(self, target: Target, now: float) -> bool:
        """Whether a successful probe reached the intended pod, not one that reuses its address.

        After a cluster's outage, our list of its endpoints is outdated until its agent is heard
        from again.
        """
        if target.port.ever_accepted:
            return target.published
        outdated = self.table.cluster.status.avoided and not self._is_heard(now)
        return self._reader.is_current(target) and not outdated

    def _is_heard(self, now: float) -> bool:
        return now - self.eligibility.heard() <= _OUTDATED_SECONDS

    # ---- the tick ------------------------------------------------------------------------------

    def poll(self, now: float, wall_ns: int) -> list[Probe]:
        """Decide what is reachable from the results so far, and return the probes to send now."""
        if now - self._polled_at > STALL_SECONDS:
            self.schedule.resumed_at = now
        self._started_at = min(self._started_at, now)
        self._polled_at = now
        self._follow_publications(now)
        self._raise_suspicions(now)
        self._find_congestion(now)
        self._judge(now, wall_ns)
        measuring = (
            None
            if self.table.cluster.status.down
            else self._loss.rest(self.schedule.limits.interval)
        )
        probes = self.schedule.take(
            now, self._reschedule_active(now), self.latency.timeout, measuring
        )
        if probes and self.is_remote and self.latency.expected is None:
            self._allow_for_a_slow_path(probes, now)
        self._loss.sample(probe for probe in probes if self.table.tests_path(*probe.aliases))
        self._in_flight += probes
        return probes

    def _allow_for_a_slow_path(self, probes: list[Probe], now: float) -> None:
        """Give one probe at a time a long timeout while the round-trip time is unknown.

        The other probes keep a short timeout, so that an outage still shows quickly.
        """
        if now >= self._long_probe_ends_at:
            self._long_probe_ends_at = now + LONGEST_TIMEOUT
            index = next(
                (position for position, probe in enumerate(probes) if probe.target.ever_accepted), 0
            )
            probes[index] = probes[index]._replace(timeout=LONGEST_TIMEOUT)

    def _follow_publications(self, now: float) -> None:
        table = self.table
        schedule = self.schedule
        # Each write marks its service as changed. A target is still read before its probe.
        if not (schedule.limits.yielding and self._reader.loaded):
            self._reader.refresh(schedule.limits.is_late)
        needed = self._usage.update(now)
        if not table.cluster.status.down:
            for service in needed:
                schedule.request_probe(service)
        schedule.routine.in_use = bool(self._usage.in_use)
        scheduling_inputs = (
            self.eligibility.update(now, schedule.limits.interval),
            schedule.routine.in_use,
        )
        # Unless the cluster is heard, a missing target says nothing.
        if self._reader.has_imports and self._is_heard(now):
            self._reader.expire(now)
        if scheduling_inputs != self._scheduling_inputs:
            self._scheduling_inputs = scheduling_inputs
            table.changed |= dict.fromkeys(table.services.values())
            for group in table:
                table.activate(group)
        for service in table.changed:
            schedule.routine.place_service(service, now)
            for family in table.families.values():
                family.review(service)
        table.changed.clear()

    def _raise_suspicions(self, now: float) -> None:
        """Request extra probes where an answer is late, or if a cluster's heartbeat is late."""
        for _ in range(len(self._in_flight)):
            probe = self._in_flight.popleft()
            if probe.target.seen.accepted_at < probe.started:
                if now >= probe.due:
                    self.table.overdue(probe)
                else:
                    self._in_flight.append(probe)
        if self.is_remote:
            alive_at = self._alive_at or self._source.last_heard
            self.silence.note(alive_at(self._name), now)
            missed = self.silence.is_overdue(now)
            if missed and not self.table.agent_missing:
                self.schedule.request_probe(self.table.cluster)
            self.table.note_agent(self.silence.heard if missed else None)

    def _find_congestion(self, now: float) -> None:
        self.headroom.review(now, self._loss)
        self.schedule.finds_congestion = self.headroom.may_get_traffic
        if not self.schedule.limits.yielding and not self.table.cluster.status.down:
            for group in self.headroom.wanted(now):
                self.schedule.request_probe(group, ignore_backoff=False)

    def _judge(self, now: float, wall_ns: int) -> None:
        table = self.table
        self._loss.judge(now, wall_ns)
        table.required_failures = self._short_term_loss.required_failures(
            now, self._loss.loss.percent / 100
        )
        on_path = self._loss.loss.percent > 0 and not self._loss.loss.services
        table.lossy_namespace = None if on_path else self._short_term_loss.lossy_namespace(now)
        if table.cluster.seen.failures or table.cluster.status.phase is not Phase.UP:
            table.activate(table.cluster)
        if table.unchecked or any(table.active.values()):
            rtt = self.latency.expected
            margin = self.latency.timeout if rtt is None else _JITTER_SECONDS + 2 * rtt
            silent = self.silence.confirms(table.cluster.seen.failing_since, now)
            context = OutageContext(now, self.schedule.resumed_at, margin, silent)
            # A new leader learns the endpoints bit by bit, so a missing one may not be withdrawn.
            informed = self._reader.is_complete and now - self._started_at >= _STARTUP_SECONDS
            heard = self.eligibility.heard() if informed else -inf
            for group in VerdictUpdate(table, self.eligibility, context, wall_ns, heard).run():
                self.schedule.routine.prioritize(group, now)
        testable = bool(table.cluster.targets) or not self._reader.has_imports
        self._report.update(
            now,
            wall_ns,
            self.latency.band,
            self._loss.loss,
            self.headroom.congested,
            testable=testable,
        )

    def _reschedule_active(self, now: float) -> list[Group]:
        """Reschedule the probes of the cluster's parts that have new results; return suspect ones.

        The parts are the cluster itself and its zones, nodes, services, ports and pods. A suspect
        one might be in an outage. Those that need no further review leave ``table.active``.
        """
        doubted = []
        for level in LEVELS:
            active = self.table.active[level]
            for group in list(active):
                self.schedule.routine.place(group, now)
                if self.schedule.is_in_doubt(group, now):
                    doubted.append(group)
                elif not _may_expire(group):
                    active.pop(group, None)
                self._reader.note(group, now)
        return doubted


def _is_untested(group: Group) -> bool:
    answered = group.seen.accepted_at > -inf
    is_judged = answered or group.status.down or group.under_wider_outage
    return bool(group.targets) and not is_judged


def _may_expire(group: Group) -> bool:
    """Whether a zone, node or cluster that is marked down must be reviewed on every poll.

    That is so if the mark can lapse without a probe result or a change of its own pods.
    """
    if not isinstance(group, Place) or group.status.phase is Phase.UP:
        return False
    return group.level is ZONE or group.unsupported_since < inf
