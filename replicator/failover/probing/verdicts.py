"""Marks clusters, zones, nodes, services and endpoints as down or recovered, once per tick.

:mod:`replicator.failover.probing.recovery` defines the phases through which they move.

Replacing the pods that failed resets the recovery delay. A new pod that fails at first needs no
delay once it answers. Neither does a node port that refused for under 30 s, because its pod may be
new, unless it had another outage in the last five minutes. The price is one relapse if that pod is
in a crash loop. A node port that timed out serves the whole delay, because no pod name shows that
its pod is new, and frequent probes of silent ports would fill NAT tables.

Some verdicts end without an accepted probe:

- One on a cluster, zone or node ends about 3 s after the last pod that probes can test there has
  been removed or marked unready. The cluster's agent must be connected to report that.
- One that never had two pods as witnesses ends once the cluster's agent is connected and the
  verdict would move a service that probes cannot test. The failing pods stay set aside.
- One on a service ends if the service opts out of probes, or has had no endpoints for five minutes.
  A rollout or a new port alone does not end it, because a firewall would block the new pods too.
"""

from dataclasses import dataclass
from math import inf

from replicator.failover.probing import checks, outage
from replicator.failover.probing.eligibility import Eligibility
from replicator.failover.probing.groups import Group, Place, Service, Target
from replicator.failover.probing.levels import ENDPOINT, LEVELS, MISSES, NODE, PLACES, PORT
from replicator.failover.probing.recovery import Phase
from replicator.failover.probing.result import Result
from replicator.failover.probing.table import Table
from replicator.failover.routing.model import Reachability, Verdict

_GRACE_SECONDS = 3.0
"""How long a verdict stands without witnesses, so that the pods that replace them can be probed."""
_FRESH_SECONDS = 1.0
"""A part that has accepted this recently has shown that it works, and needs no probation."""


@dataclass(frozen=True, slots=True)
class VerdictUpdate:
    """One pass that marks a cluster and its parts down or recovered, from new probe results.

    The parts are its zones, nodes, services, ports and pods.
    """

    table: Table
    eligibility: Eligibility
    context: outage.OutageContext
    wall_ns: int
    heard: float
    """The last time at which the cluster's agent could have withdrawn pods."""

    def run(self) -> list[Group]:
        """Mark the cluster and its zones, nodes, services, ports and pods down or recovered.

        Return those that routing avoided and whose outage has just ended.
        """
        checks.end_checks(self.table, self.eligibility, self.context.now)
        answered = []
        for level in LEVELS:
            for group in list(self.table.active[level]):
                before = group.status.phase
                self._judge(group)
                after = group.status.phase
                if before is Phase.SET_ASIDE and after is not before:
                    self._put_parts_on_probation(group)
                    answered.append(group)
                if group is not self.table.cluster:
                    self.table.report(group, self._verdict(group))
        return answered

    def _judge(self, group: Group) -> None:
        status = group.status
        if not self.eligibility.may_mark_down(group):
            status.expire(self.wall_ns)
            return
        self._follow_results(group)
        if isinstance(group, Place) and self._has_expired(group):
            self._keep_failing_pods_off(group)
            status.expire(self.wall_ns)
            group.witnesses.clear()
        if status.phase is not Phase.DOWN or self._is_explained(group):
            return
        cluster_answers = self.table.cluster.seen.working_since < inf
        if not group.size and not isinstance(group, Place) and cluster_answers:
            # Its pods failed with their cluster and returned unready, so no probe could end this.
            # If the cluster's verdict has only expired, the service may be what is blocked.
            status.expire(self.wall_ns)
        elif self._may_act(group):
            status.set_aside(self.wall_ns)

    def _follow_results(self, group: Group) -> None:
        status = group.status
        seen = group.seen
        if status.down:
            if seen.working_since < inf:
                status.end_outage(self.wall_ns)
                if group.level is ENDPOINT and status.avoided:
                    status.advance_recovery(0.0, self.wall_ns)
        elif status.phase is Phase.RECOVERING:
            if seen.working_since == inf:
                status.fail(self.wall_ns)
                group.outage_began = seen.failing_since
                group.witnesses.update(group.failing)
            elif group not in (self.table.backlogged if status.delay else self.table.unchecked):
                status.advance_recovery(seen.accepted_at - seen.working_since, self.wall_ns)
        elif outage.shows_outage(self.table, group, self.context):
            self._begin_outage(group)

    def _begin_outage(self, group: Group) -> None:
        group.status.fail(self.wall_ns)
        group.outage_began = group.seen.failing_since
        group.seen.working_since = inf
        group.witnesses = dict(group.failing)
        if isinstance(group, Place):
            group.corroborated = False
            group.localized = outage.works_elsewhere(group)

    def _keep_failing_pods_off(self, place: Place) -> None:
        """Keep traffic off failing pods when their node, zone or cluster is no longer marked down.

        Each such pod is marked down itself, or its whole service is if that runs only there.
        """
        if place.status.phase is not Phase.SET_ASIDE:
            return
        for target in place.failing:
            service = self.table.services[target.kind.service]
            whole = outage.is_fully_probed(self.table, service) and service.under_wider_outage
            narrower = service if whole else self.table.suspect(target)
            if narrower.status.phase is Phase.UP and narrower.seen.failures:
                self._begin_outage(narrower)

    def _has_expired(self, place: Place) -> bool:
        """Whether a cluster, zone or node is marked down without enough failing pods to show it.

        That can happen when the failing pods are deleted. It counts only while the cluster's agent
        is connected, because only that agent can report the deletion.
        """
        now = self.context.now
        if place.status.phase is Phase.UP or self._is_supported(place):
            place.unsupported_since = inf
            return False
        place.unsupported_since = min(place.unsupported_since, now)
        # A bystander does not wait for a verdict that no further probe could justify.
        if place.witnesses:
            return now - self.heard <= _GRACE_SECONDS
        return self.heard - place.unsupported_since >= _GRACE_SECONDS

    def _is_supported(self, place: Place) -> bool:
        table = self.table
        down = place.status.down
        if down and not place.corroborated:
            place.corroborated = outage.are_independent(table, place, place.witnesses)
        if not place.witnesses:
            return len(place.targets) > (len(place.failing) if down else 0)
        # Targets that have yet to fail may become witnesses.
        return place.corroborated or outage.justify_verdict(
            table,
            place,
            list(place.targets) if down else place.witnesses,
            agent_silent=self.context.agent_silent,
        )

    def _is_explained(self, group: Group) -> bool:
        """Whether a wider outage explains all failures of this zone, node, service, port or pod."""
        if not group.size:
            return group is not self.table.cluster and self.table.cluster.status.down
        if group.level in PLACES:
            return all(_failed_in_wider_outage(target, group) for target in group.failing)
        return all(_failed_in_wider_outage(target, group) for target in group.published)

    def _may_act(self, group: Group) -> bool:
        # A pod that refuses is alive, and may serve the port that probes skip.
        refuses = any(target.result is Result.REFUSED for target in group.failing)
        if group.level is ENDPOINT and refuses and not outage.is_fully_probed(self.table, group):
            return False
        return self.eligibility.may_move_traffic(group)

    def _put_parts_on_probation(self, wide: Group) -> None:
        """Retest what lies within a cluster, zone, node or service whose outage has ended.

        Its nodes and failing pods, for example, are presumed broken until they answer, so that
        traffic does not return to dead pods.
        """
        table = self.table
        now = self.context.now
        if wide.level in {PORT, ENDPOINT}:
            return
        table.unchecked[wide] = now
        parts = (
            table
            if wide is table.cluster
            else (group for target in wide.published for group in target.groups)
        )
        narrower = LEVELS[LEVELS.index(wide.level) + 1 :]
        for part in parts:
            hidden_by_cluster = wide is table.cluster and part.level is not ENDPOINT
            unseen = part.level is NODE or hidden_by_cluster
            has_failed = part.seen.failures or part.status.down
            doubtful = part.level in narrower and (unseen or has_failed)
            if doubtful and now - part.seen.accepted_at > _FRESH_SECONDS:
                table.activate(part)
                part.seen.discounted = part.seen.unanswered if wide.status.avoided else 0
                if part.level is not PORT:
                    part.probation_began = now

    def _verdict(self, group: Group) -> Verdict | None:
        """Return the reachability to report for a zone, node, service, port or endpoint, if any."""
        status = group.status
        if status.avoided or (status.down and not self._is_explained(group)):
            is_unused_port = group.level is PORT and not group.size
            return None if is_unused_port else status.verdict
        if (
            isinstance(group, Service)
            and self.eligibility.may_mark_down(group)
            and never_accepted(group)
        ):
            before = self.table.reported.get(group)
            return Verdict(Reachability.UNVERIFIED, before.since_ns if before else self.wall_ns)
        return None


def _failed_in_wider_outage(target: Target, group: Group) -> bool:
    """Whether a pod's failed probe is part of an outage of something wider than ``group``.

    ``group`` is, for example, the pod's node, and its zone and cluster are wider. The wider one
    must be marked unreachable, or have begun to recover since the pod last failed. For a service, a
    zone or node counts only if a port that fails there works elsewhere. Otherwise a NetworkPolicy
    might block the service, which must then be marked down itself to cover its future pods.
    """
    wider = [
        place for place in target.groups[: target.groups.index(group)] if place.level is not PORT
    ]
    if isinstance(group, Service):
        wider[1:] = (place for place in wider if isinstance(place, Place) and place.localized)
    return any(
        wide.status.avoided and target.seen.failed_at < wide.seen.working_since for wide in wider
    )


def never_accepted(service: Service) -> bool:
    """Whether all current ports of a service were probed repeatedly and have never accepted."""
    ports = [port for port in service.ports.values() if port.targets]
    return bool(ports) and all(
        not port.ever_accepted and port.seen.failures >= MISSES for port in ports
    )
