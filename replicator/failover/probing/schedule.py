"""Decides which probes one cluster gets in a tick: urgent ones first, then periodic ones.

``probes.interval`` limits the routine probes of one address and port. Suspicions may add a minute's
worth of probes, and then one every eight intervals. A long interval delays recoveries and verdicts,
but hardly the verdict on a region, because a missed heartbeat triggers a probe too.

``probes.max_rate`` limits all routine probes of a leader, which use at most 256 sockets. Suspicions
may double both numbers. At the limit, clusters in use come before those in reserve, and zones and
clusters before single endpoints. Namespaces take turns for the probes of suspicions. While the
writes of a failover are queued, each cluster gets only ten routine probes a second. That lasts at
most 30 s.
"""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from math import ceil, inf

from clusters.runtime.fairness import in_turns
from replicator.failover.probing import choice, survivors
from replicator.failover.probing.choice import EARLY_SECONDS
from replicator.failover.probing.eligibility import Eligibility
from replicator.failover.probing.groups import Group, Probe, Target
from replicator.failover.probing.latency import LONGEST_TIMEOUT, answer_seconds
from replicator.failover.probing.levels import (
    CLUSTER,
    ENDPOINT,
    LEVELS,
    NODE,
    PORT,
    SERVICE,
    TICK_SECONDS,
    ZONE,
)
from replicator.failover.probing.packet_loss import should_answer
from replicator.failover.probing.recovery import RECOVERY_SECONDS, Phase
from replicator.failover.probing.routine import Routine
from replicator.failover.probing.series import BREAK_FAILURES, CONTRAST_SECONDS
from replicator.failover.probing.table import Table

SHORTEST_TIMEOUT = 0.95
"""Shorter than the second after which the kernel sends its SYN again, so that loss shows."""
_DOUBT_SECONDS = 4.0
"""Failures that give no verdict this long after their level's time are no longer urgent."""
_TURNS_PER_PROBE = 4
"""Bounds the work of a tick in which most turns yield no probe, as under a wide verdict."""
_CONTROLS = 3
"""Bounds the ports that one tick tries to compare. A verdict needs only one."""
_RECOVERY_REST_SECONDS = 4.0
"""Fits two probes into the shortest recovery delay, however long ``probes.interval`` is."""
_EXTRA_COST = 8
_EXTRA_CREDIT_SECONDS = 480.0
"""An extra probe of a working target takes this many intervals to earn back, out of this credit.

Without a limit, the probes that measure the loss at a full NAT would keep it full.
"""
_YIELDING_RATE = 10.0
"""Routine probes a second during a failover's writes: enough for a cluster and its zones."""
_LONG_TIMEOUT_SOCKETS = 128
"""Long timeouts are used only while this many sockets are free for routine probes."""


@dataclass(slots=True)
class Limits:
    """One cluster's share of the leader's probe rate and sockets."""

    interval: float = 1.0
    """The shortest time between routine probes of one address and port."""
    routine_rate: float = 200.0
    urgent_rate: float = 200.0
    routine_sockets: int = 256
    urgent_sockets: int = 256
    """The sockets that are free now."""
    yielding: bool = False
    """A failover is being written, so routine work leaves the CPU to it."""
    is_late: Callable[[], bool] = lambda: False
    """Whether this tick has no time left for reading the cluster's changed services."""


class Schedule:
    """Chooses which pods of one cluster to probe next, within that cluster's rate limits."""

    def __init__(
        self, table: Table, eligibility: Eligibility, is_current: Callable[[Target], bool]
    ) -> None:
        self._table = table
        self._eligibility = eligibility
        self._is_current = is_current
        self.routine = Routine(table, eligibility)
        self.limits = Limits()
        self.resumed_at = -inf
        """The end of the agent's last stall."""
        self.suspicious = False
        """A group was in doubt in the last tick."""
        self.finds_congestion = False
        """A failed pod is retried even if it cannot get a verdict, to learn whether it is busy."""
        self._sampled_namespaces: deque[str] = deque(maxlen=3)
        self._wanted: dict[Group, bool] = {}
        self._rounds: dict[Group, Iterator[Target] | None] = {}
        """The groups that have had a round of probes in their doubt, and what is left to search."""
        self._routine_credit = self._urgent_credit = 0.0
        self._now = 0.0
        self._room = 0
        self._answer_seconds = 0.0
        self._probes: list[Probe] = []

    def request_probe(self, group: Group, *, ignore_backoff: bool = True) -> None:
        """Request one probe of a cluster, service or port, ahead of its periodic schedule.

        With ``ignore_backoff``, the probe can go to a pod that is otherwise left alone after
        repeated failures.
        """
        self._wanted[group] = ignore_backoff or self._wanted.get(group, False)

    def is_in_doubt(self, group: Group, now: float) -> bool:
        """Whether a cluster, zone, node, service, port or pod is suspect and needs urgent probes.

        It is if an answer is missing, and more probes could soon show or confirm an outage.
        """
        seen = group.seen
        if group.on_probation:
            urgent = True
        elif group.status.down or group.is_unverified_port:
            urgent = False
        elif seen.failures:
            failed_for = now - max(seen.failing_since, self.resumed_at)
            brief = failed_for < group.level.outage + _DOUBT_SECONDS
            urgent = brief or seen.failures - seen.discounted < self._table.required_in(group)
        else:
            urgent = group.overdue
        may_be_congested = group.level is ENDPOINT and self.finds_congestion
        matters = self._eligibility.may_mark_down(group) or may_be_congested
        return urgent and matters and bool(group.targets) and not group.under_wider_outage

    def take(
        self, now: float, doubted: list[Group], usual_seconds: float, loss_rest: float | None
    ) -> list[Probe]:
        """Return the probes to start now: urgent ones first, then periodic ones.

        ``doubted`` lists what is suspected of an outage, such as zones, nodes and pods. An answer
        usually takes at most ``usual_seconds``. ``loss_rest`` asks for probes that measure packet
        loss, this many seconds apart at any one pod port.
        """
        limits = self.limits
        self._now = now
        self._probes = []
        self.suspicious = bool(doubted)
        self._answer_seconds = usual_seconds
        self._rounds = {group: self._rounds[group] for group in doubted if group in self._rounds}

        self._urgent_credit = _refilled(self._urgent_credit, limits.urgent_rate)
        self._room = min(int(self._urgent_credit), limits.urgent_sockets)
        self._measure_loss(loss_rest)
        self._serve_suspicions(doubted)
        self._urgent_credit -= (urgent := len(self._probes))

        rate = min(limits.routine_rate, _YIELDING_RATE if limits.yielding else inf)
        self._routine_credit = _refilled(self._routine_credit, rate)
        self._room = min(int(self._routine_credit), limits.routine_sockets)
        self._serve_routine()
        self._check_survivors()
        self._routine_credit -= len(self._probes) - urgent
        return self._probes

    # ---- suspicions ----------------------------------------------------------------------------

    def _measure_loss(self, rest: float | None) -> None:
        """Send the tick's first probes, which are the samples of packet loss.

        A namespace with most of the pods would get all of them, and its overload would look like
        loss on the path. Every fourth therefore goes to another namespace, if there is one.
        """
        if rest is None:
            return
        for _ in range(2):
            sent = len(self._probes)
            sampled = self._sampled_namespaces
            if len(sampled) == sampled.maxlen and len(set(sampled)) == 1:
                self._probe_beside(sampled[0], rest)
                sampled.clear()
            if len(self._probes) == sent:
                self._probe(self._table.cluster, rest, routine=True)
            sampled.extend(probe.target.kind.service.namespace for probe in self._probes[sent:])

    def _probe_beside(self, namespace: str, rest: float) -> None:
        """Probe the working service in another namespace that has waited longest."""
        table = self._table
        others = (service for key, service in table.services.items() if key.namespace != namespace)
        for service in sorted(others, key=lambda service: service.seen.probed_at):
            if service.last and should_answer(service.last) and table.tests_path(service.last):
                self._probe(service, rest, routine=True)
                return

    def _serve_suspicions(self, doubted: list[Group]) -> None:
        """Send urgent probes to whatever is suspected of an outage, from the cluster down to pods.

        Namespaces take turns. The suspect pods of each are served in order until they are decided,
        because there can be thousands.
        """
        doubted.sort(
            key=lambda group: (
                LEVELS.index(group.level),
                group.level is ENDPOINT or group.seen.probed_at,
            )
        )
        places = [group for group in doubted if group.scope.service is None]
        for group in places + in_turns(doubted[len(places) :], _namespace):
            if self._room <= 0:
                return
            self._burst(group)
            if group.level in {ZONE, NODE, ENDPOINT}:
                self._compare(group)
        while self._wanted and self._room > 0:
            group = next(iter(self._wanted))
            ignore_backoff = self._wanted.pop(group)
            if self._now - group.seen.probed_at >= CLUSTER.in_use:
                self._probe(group, TICK_SECONDS, ignore_backoff=ignore_backoff)

    def _burst(self, group: Group) -> None:
        level = group.level
        seen = group.seen
        now = self._now
        early = (
            level.in_doubt > TICK_SECONDS and now - seen.probed_at < level.in_doubt - EARLY_SECONDS
        )
        if early and not seen.probed_at < choice.final_probe_time(seen) <= now:
            return
        first_round = group not in self._rounds
        self._rounds.setdefault(group, None)
        # The first round settles one lost packet. Only then may a cluster repeat its targets.
        repeats = level is CLUSTER and not first_round
        for _ in range(ceil(TICK_SECONDS / level.in_doubt) - (seen.probed_at == now)):
            self._probe(
                group,
                0.0 if repeats else TICK_SECONDS,
                ignore_backoff=repeats or group.on_probation,
            )
        if level in {CLUSTER, ZONE} and not first_round:
            self._search(group)

    def _search(self, place: Group) -> None:
        """Probe many pods of a failing zone or cluster, as one success disproves its outage."""
        rest = self._rounds[place] = self._rounds[place] or choice.search(place)
        ticks = place.level.outage / TICK_SECONDS - 2
        for target in islice(rest, min(round(choice.SEARCH_SIZE / ticks), self._room)):
            if self._allows(target, TICK_SECONDS):
                self._send(target, routine=False)

    def _compare(self, group: Group) -> None:
        """Probe the service ports that fail in a zone, node or pod on other pods, for comparison.

        The zone, node or pod is marked down only if such a port answers reliably elsewhere.
        """
        ports = [target.port for target in islice(reversed(group.failing), _CONTROLS)]
        clean = (port for port in ports if port.scope.service not in self._table.congestion)
        if any(group.seen.fails_unlike(port.seen) for port in clean):
            return
        for port in ports:
            if self._room > 0 and self._now - port.seen.accepted_at >= CONTRAST_SECONDS:
                target = choice.best_target(
                    self._table, port, lambda candidate: not candidate.seen.unanswered
                )
                if target is not None and self._send(target, routine=False):
                    return

    # ---- routine -------------------------------------------------------------------------------

    def _serve_routine(self) -> None:
        if self._room <= 0:
            return
        for item in islice(self.routine.due(self._now), _TURNS_PER_PROBE * (self._room + 8)):
            if isinstance(item, Target):
                self._visit(item)
            elif item is self._table.cluster:
                self._check_cluster()
            elif not item.under_wider_outage or self._is_probed_under_verdicts(item):
                self._probe(item, self._least_gap_in(item), routine=True)
            if self._room <= 0:
                return

    def _least_gap_in(self, *groups: Group) -> float:
        """Return the shortest time between periodic probes of one address and port.

        The time is capped while one of ``groups``, such as the pod's zone or node, recovers from an
        outage. A long probe interval then does not delay the return of traffic.
        """
        rest = self.limits.interval
        if rest > _RECOVERY_REST_SECONDS and any(
            group.status.phase is Phase.RECOVERING for group in groups
        ):
            return _RECOVERY_REST_SECONDS
        return rest

    def _is_probed_under_verdicts(self, group: Group) -> bool:
        if group.level is SERVICE:
            return group.status.phase is Phase.UP
        # A wide verdict rests on a sample, which can miss the few services that still work.
        untried = not group.seen.unanswered
        return group.level is PORT and (untried or not group.ever_accepted)

    def _check_cluster(self) -> None:
        cluster = self._table.cluster
        ignore_backoff = self._table.agent_missing or cluster.status.down
        self._probe(
            cluster, self._least_gap_in(cluster), routine=True, ignore_backoff=ignore_backoff
        )

    def _check_survivors(self) -> None:
        rest = max(self.limits.interval, ZONE.in_use)
        for target in sorted(survivors.candidates(self._table), key=_probed_at):
            if self._room > 0 and self._allows(target, rest):
                self._send(target, routine=True)

    def _visit(self, first: Target) -> None:
        """Probe an endpoint periodically: on one port that works, and on one that has failed."""
        endpoint = first.endpoint
        is_queued = endpoint is not None and endpoint.queue is not None
        if first.is_set_aside() or is_queued:
            return
        ports = [port for port in (first, *first.other_ports) if port.ever_accepted]
        working = sorted((port for port in ports if not port.seen.failures), key=_probed_at)
        failing = sorted((port for port in ports if port.seen.failures), key=_probed_at)
        for target in working[:1] + failing[:1]:
            if self._room > 0 and self._allows(target, self.limits.interval):
                self._send(target, routine=True)

    # ---- sending -------------------------------------------------------------------------------

    def _probe(
        self, group: Group, rest: float, *, routine: bool = False, ignore_backoff: bool = False
    ) -> None:
        """Probe one pod port of a cluster, zone, node, service, port or pod, if the limits allow.

        The pod port must not have been probed for ``rest`` seconds. Those that are backed off after
        failures are skipped, unless ``ignore_backoff`` is set.
        """
        if self._room <= 0:
            return
        target = choice.best_target(
            self._table,
            group,
            lambda candidate: self._allows(candidate, rest, ignore_backoff=ignore_backoff),
        )
        if target is not None:
            self._send(target, routine=routine)

    def _allows(self, target: Target, rest: float, *, ignore_backoff: bool = False) -> bool:
        if target.credit_restored_at > self._now + _EXTRA_CREDIT_SECONDS:
            rest = max(
                rest, TICK_SECONDS if target.seen.unanswered else self._least_gap_in(*target.groups)
            )
        rested = self._now - self._table.probed_at(target) >= rest - EARLY_SECONDS
        required = self._table.required_at(target)
        return rested and (ignore_backoff or not choice.is_backed_off(target, self._now, required))

    def _send(self, target: Target, *, routine: bool) -> bool:
        if not self._is_current(target):
            return False
        now = self._now
        interval = self.limits.interval
        rest = self._least_gap_in(*target.groups)
        extra = not target.seen.unanswered and now - target.seen.probed_at < rest - EARLY_SECONDS
        aliases = self._table.send(target, now)
        for alias in aliases:
            self.routine.refresh(alias, now)
            if extra:
                alias.credit_restored_at = (
                    max(alias.credit_restored_at, now) + _EXTRA_COST * interval
                )
        waits_long = False
        for group in target.groups:
            # A group that is down gets probes that wait long enough to learn a new round trip.
            if group.seen.failures >= BREAK_FAILURES and group.status.down:
                waits_long = routine and self.limits.routine_sockets >= _LONG_TIMEOUT_SOCKETS
        expected = max(self._answer_seconds, answer_seconds(_own_round_trip(target)))
        timeout = LONGEST_TIMEOUT if waits_long else max(expected, SHORTEST_TIMEOUT)
        self._probes.append(Probe(target, now, now + expected, timeout, aliases, routine))
        self._room -= 1
        return True


def _own_round_trip(target: Target) -> float:
    """Return the round-trip time to allow for at a pod that may be slower than its cluster.

    The last answers of the pod and of its port, service, node and zone count. One of them is
    ignored if it has only just begun to answer and the pod has already failed again. A slow answer
    then suggests a retransmitted SYN, and a longer timeout would hide the packet loss.
    """
    rtt = 0.0
    for seen in (
        target.seen,
        *(group.seen for group in target.groups if group.level is not CLUSTER),
    ):
        relapsed = target.seen.failed_at >= seen.working_since
        if not relapsed or seen.accepted_at - seen.working_since >= RECOVERY_SECONDS:
            rtt = max(rtt, seen.rtt)
    return rtt


def _namespace(group: Group) -> str | None:
    return group.scope.service.namespace if group.scope.service else None


def _probed_at(target: Target) -> float:
    return target.seen.probed_at


def _refilled(credit: float, rate: float) -> float:
    """Refill a rate limit's token bucket for one pass of the probe loop; return the new credit.

    At most one unused probe is carried over.
    """
    return min(credit, 1) + rate * TICK_SECONDS
