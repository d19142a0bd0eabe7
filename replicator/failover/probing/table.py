"""Stores one cluster's probe results, counting each for its pod, service, node and zone."""

from collections.abc import Collection, Iterator, Sequence
from typing import Any
from zlib import crc32

from clusters.addresses import IPV4, IPV6
from clusters.model import ServiceKey
from replicator.failover.probing.congestion import Congestion
from replicator.failover.probing.families import Family
from replicator.failover.probing.groups import (
    Certainty,
    EndpointGroup,
    Group,
    Place,
    Probe,
    Ring,
    Service,
    ServicePort,
    Target,
)
from replicator.failover.probing.levels import (
    CLUSTER,
    ENDPOINT,
    LEVELS,
    NODE,
    OUTAGE_FAILURES,
    PLACES,
    PORT,
    SERVICE,
    ZONE,
    Level,
)
from replicator.failover.probing.publication import Publication
from replicator.failover.probing.recovery import Phase, Status
from replicator.failover.probing.result import Result
from replicator.failover.probing.series import Series
from replicator.failover.routing.model import Verdict, VerdictScope


class Table:
    """The probe state of one cluster: its zones, nodes, services, ports and endpoints.

    :class:`~replicator.failover.probing.reader.Reader` supplies the pod ports to probe.
    """

    def __init__(self, seed: int) -> None:
        """Create an empty table. Agents with different seeds probe pods in different orders."""
        self._seed = seed
        self.cluster = Place(CLUSTER, VerdictScope())
        self.zones: dict[str, Place] = {}
        self.nodes: dict[str, Place] = {}
        self.services: dict[ServiceKey, Service] = {}
        self.publications: dict[ServiceKey, Publication] = {}
        self.reported: dict[Group, Verdict] = {}
        """The verdicts on the parts of the cluster, also those that routing does not follow."""
        self.outdated = True
        """Something has changed in :attr:`reported` since this was last reset."""
        self.required_failures = OUTAGE_FAILURES
        """The consecutive failures that an outage needs at the path's present loss."""
        self.lossy_namespace: str | None = None
        """The namespace that has all of that loss, while probes of the others succeed."""
        self.agent_missing = False
        """A heartbeat of the cluster's agent is overdue."""
        self._minority_decides = False
        self.congestion: dict[ServiceKey, Congestion] = {}
        """The services whose working pods have timed out lately."""
        self.unchecked: dict[Group, float] = {}
        """The recovering groups whose parts are being tested, and when each answered again."""
        self.backlogged: dict[Group, float] = {}
        """Those of them that wait for a backlog of verdicts, and when that was last long."""
        self.active: dict[Level, dict[Group, None]] = {level: {} for level in LEVELS}
        """The groups that the next tick reviews, because they have news or are in doubt."""
        self.changed: dict[Service, None] = {}
        """The services with changed targets, or a port's first success, since the last tick."""
        self.families = {name: Family(name) for name in (IPV4, IPV6)}
        self._aliases: dict[int, dict[str, tuple[Target, ...]]] = {}

    def __iter__(self) -> Iterator[Group]:
        """Yield the probe state of the cluster and of each zone, node, service, port and pod.

        This is slow, so it is for rare events and not for every pass of the probe loop.
        """
        yield from (self.cluster, *self.zones.values(), *self.nodes.values())
        for service in self.services.values():
            yield from (service, *service.ports.values(), *service.endpoints.values())

    def activate(self, group: Group) -> None:
        """Queue a cluster, zone, node, service, port or pod for a review of whether it is down."""
        self.active[group.level][group] = None

    def report(self, group: Group, verdict: Verdict | None) -> None:
        """Set the reachability to report for a zone, node, service, port or pod; None clears it."""
        if verdict == self.reported.get(group):
            return
        self.outdated = True
        if verdict is None:
            del self.reported[group]
        else:
            self.reported[group] = verdict

    def group(self, scope: VerdictScope) -> Group:
        """Return or create the probe state of a cluster, zone, node, service, port or pod."""
        if scope.service is None:
            return self.place(scope)
        service = self.service(scope.service)
        if scope.address:
            return self._endpoint(service, scope.address)
        if not scope.port:
            return service
        kind = ServicePort(scope.service, scope.port, scope.family)
        if kind not in service.ports:
            service.ports[kind] = Group(PORT, scope)
        return service.ports[kind]

    def place(self, scope: VerdictScope) -> Place:
        """Return or create the probe state of the cluster, or of one of its zones or nodes."""
        if not (name := scope.zone or scope.node):
            return self.cluster
        level, places = (ZONE, self.zones) if scope.zone else (NODE, self.nodes)
        if name not in places:
            places[name] = Place(level, scope)
        return places[name]

    def service(self, key: ServiceKey) -> Service:
        """Return or create the probe state of a service."""
        if key not in self.services:
            self.services[key] = Service(SERVICE, VerdictScope(service=key))
        return self.services[key]

    def _endpoint(self, service: Service, address: str) -> EndpointGroup:
        if address not in service.endpoints:
            scope = service.scope._replace(address=address)
            service.endpoints[address] = EndpointGroup(ENDPOINT, scope)
        return service.endpoints[address]

    # ---- targets -------------------------------------------------------------------------------

    def add(self, target: Target) -> None:
        """Register a pod's port for probing, under its cluster, zone, node, service and port."""
        aliases = self._aliases.setdefault(target.kind.port, {})
        aliases[target.address] = (*aliases.get(target.address, ()), target)
        for group in target.groups:
            group.size += 1
            if group.size == 1:
                self.activate(group)
        for group in _memberships(target):
            self._join(group, target)

    def _join(self, group: Group, target: Target) -> None:
        if not group.targets:
            self.activate(group)
        if isinstance(group, Place):
            group.by_certainty[target.certainty] += 1
        group.targets.add(
            target, crc32(f"{self._seed} {target.address} {target.kind.port}".encode())
        )

    def remove(self, target: Target) -> None:
        """Stop probing a pod's port that is gone, and stop counting it as evidence of outages."""
        target.published = False
        aliases = self._aliases[target.kind.port]
        aliases[target.address] = tuple(
            alias for alias in aliases[target.address] if alias is not target
        )
        if not aliases[target.address]:
            del aliases[target.address]
        if not aliases:
            del self._aliases[target.kind.port]
        for group in _memberships(target):
            group.targets.note_withdrawal()
            if isinstance(group, Place):
                group.by_certainty[target.certainty] -= 1
            group.failing.pop(target, None)
            if group.last is target:
                group.last = None
            if target in group.witnesses:
                del group.witnesses[target]
                if not group.witnesses:
                    group.status.reset_backoff()
        for group in target.groups:
            group.size -= 1
            if not group.targets or group.status.phase is not Phase.UP or group in self.reported:
                self.activate(group)

    def suspect(self, target: Target) -> Group:
        """Return or create the probe state with which this port's pod can be marked down alone.

        To save memory, an endpoint has such state only once it is suspected of failing.
        """
        if target.endpoint is not None:
            return target.endpoint
        endpoint = self._endpoint(self.services[target.kind.service], target.address)
        endpoint.pod_name = target.pod_name
        endpoint.all_ports = (target, *target.other_ports)
        endpoint.size = len(endpoint.all_ports)
        self.activate(endpoint)
        for port in endpoint.all_ports:
            port.groups = (*port.groups, endpoint)
            endpoint.seen.accepted_at = max(endpoint.seen.accepted_at, port.seen.accepted_at)
            if port.ever_accepted:
                self._join(endpoint, port)
                if port.seen.failures:
                    endpoint.failing[port] = None
        # A pod that fails within a recovering group must have its verdict before that one ends.
        if any(group.status.phase is Phase.RECOVERING for group in target.groups):
            endpoint.probation_began = target.seen.probed_at
        return endpoint

    def forget(self, group: Group) -> None:
        """Drop the probe state of an empty zone, node, service or port, or of a healthy pod."""
        scope = group.scope
        service = self.services.get(scope.service) if scope.service else None
        if group.level in PLACES:
            _drop(self.zones if scope.zone else self.nodes, scope.zone or scope.node, group)
        elif service is group:
            _drop(self.services, scope.service, group)
        elif service is not None and group.level is PORT:
            _drop(service.ports, (scope.service, scope.port, scope.family), group)
        elif service is not None:
            _drop(service.endpoints, scope.address, group)
        if isinstance(group, EndpointGroup):
            for target in group.published:
                target.groups = target.groups[:-1]
            group.all_ports = ()
        group.targets = Ring()
        group.size = 0
        group.failing = {}
        group.status = Status()
        self.active[group.level].pop(group, None)
        self.report(group, None)

    # ---- probes --------------------------------------------------------------------------------

    def has_target(self, address: str, port: int) -> bool:
        """Whether this address and port are probed."""
        return address in self._aliases.get(port, ())

    def targets_at(self, service: Service, addresses: Collection[str]) -> list[Target]:
        """Return the probed ports of a service's endpoints at these addresses."""
        ports = [(kind, self._aliases.get(kind.port, {})) for kind in service.ports]
        return [
            target
            for kind, aliases in ports
            for address in sorted(aliases.keys() & addresses)
            for target in aliases[address]
            if target.kind == kind
        ]

    def vouches(self, target: Target, group: Group) -> bool:
        """Whether an answer from this endpoint shows that one of its groups works.

        A hand-written slice can list an address that is served elsewhere, such as a managed
        database. A cluster, zone or node is therefore judged by the endpoints that most surely run
        there. While the cluster's agent is heard, all count for the cluster, and for a place where
        those are a minority, or a few broken pods would move everything else.
        """
        is_pod = target.node and target.pod_name
        if is_pod or not isinstance(group, Place):
            return True
        if self.is_machine(target):
            keeps_cluster_up = group is self.cluster and self._spares_zone_of(target)
            if group.level is NODE or keeps_cluster_up:
                return True  # Set aside with its service's dead pods, it could not replace them.
        return target.certainty >= self._certainty_needed(group)

    def is_machine(self, target: Target) -> bool:
        """Whether an endpoint is no pod, but names a zone and belongs to a service with pods."""
        is_pod = target.node and target.pod_name
        if is_pod or not target.zone:
            return False
        service = self.publications.get(target.kind.service)
        return service is not None and service.is_mixed

    def _spares_zone_of(self, machine: Target) -> bool:
        """Whether all failures lie in one other zone, whose verdict would move all dead pods."""
        failing = len(self.cluster.failing)
        others = (zone for name, zone in self.zones.items() if name != machine.zone)
        is_confined = not failing or any(len(zone.failing) == failing for zone in others)
        return is_confined and not self.cluster.status.down

    def tests_path(self, *aliases: Target) -> bool:
        """Whether probes of an endpoint measure the loss and latency of the cluster's path."""
        needed = self._certainty_needed(self.cluster, for_path=True)
        return any(alias.certainty >= needed for alias in aliases)

    def note_agent(self, missing_since: float | None) -> None:
        """Record the time of the agent's last heartbeat if the next one is overdue, or else None.

        Pods that had all failed before then, or answered long after, did not go down with the
        agent. Its silence then does not let them speak for the other endpoints.
        """
        if missing_since is None:
            self._minority_decides = False
        elif not self.agent_missing:
            counts = self.cluster.by_certainty
            before = missing_since - ENDPOINT.outage
            surest = Certainty.POD if counts[Certainty.POD] else Certainty.NODE
            dead = (target for target in self.cluster.failing if target.seen.failing_since < before)
            died_first = 0 < counts[surest] <= sum(target.certainty == surest for target in dead)
            self._minority_decides = not died_first
        elif (last := self.cluster.last) and self.vouches(last, self.cluster):
            self._minority_decides &= last.seen.accepted_at < missing_since + ENDPOINT.outage
        self.agent_missing = missing_since is not None
        if self._minority_decides:
            self._recount_failures(self.cluster)

    def _recount_failures(self, place: Place) -> None:
        """Restore the failures that answers from endpoints which no longer vouch had erased.

        The failures since the last answer stay, at whichever endpoints they occurred.
        """
        if place.failing and place.last and not self.vouches(place.last, place):
            results = [target.seen for target in place.targets if self.vouches(target, place)]
            answered = max(series.accepted_at for series in results)
            streak = [series for series in results if series.failing_since > answered]
            seen = place.seen
            failures = sum(series.failures for series in streak)
            seen.failures = max(seen.failures, failures)
            seen.unanswered = max(seen.unanswered, failures)
            seen.failing_since = min(series.failing_since for series in (seen, *streak))
            place.last = None

    def _certainty_needed(self, place: Place, *, for_path: bool = False) -> Certainty:
        """Return the lowest certainty with which an endpoint speaks for a place."""
        surer = 0
        for certainty in (Certainty.POD, Certainty.NODE):
            surer += place.by_certainty[certainty]
            outvotes = (for_path or place is not self.cluster) and 2 * surer >= len(place.targets)
            if surer and (outvotes or self._minority_decides):
                return certainty
        return Certainty.ADDRESS

    def all_fail(self, group: Group) -> bool:
        """Whether every endpoint that could vouch for a group has failed its last probe."""
        if len(group.failing) == len(group.targets):
            return True
        if not group.failing or not isinstance(group, Place):
            return False
        surest = sum(group.by_certainty[self._certainty_needed(group) :])
        others = (target for target in group.targets if target not in group.failing)
        return surest <= len(group.failing) and not any(
            self.vouches(target, group) for target in others
        )

    def extra_failures_needed(self, target: Target) -> int:
        """Return how many extra failed probes it takes to mark down a possibly overloaded pod."""
        congestion = self.congestion.get(target.kind.service)
        if congestion is None or target.result in {Result.REFUSED, Result.NO_ROUTE}:
            return 0
        if congestion.sick_pod == target.pod:
            return 0
        return congestion.required_failures - OUTAGE_FAILURES

    def required_by_loss(self, failing: Collection[Target]) -> int:
        """Return how many probes of these pods must fail in a row to rule out packet loss."""
        if failing and all(target.result is Result.REFUSED for target in failing):
            return OUTAGE_FAILURES  # A refusal is not a lost packet.
        lossy = self.lossy_namespace
        if lossy is not None and any(target.kind.service.namespace != lossy for target in failing):
            return OUTAGE_FAILURES
        return self.required_failures

    def required_at(self, target: Target) -> int:
        """Return how many probes of a pod must fail in a row to rule out loss and overload."""
        by_overload = OUTAGE_FAILURES + self.extra_failures_needed(target)
        return max(self.required_by_loss((target,)), by_overload)

    def required_in(self, group: Group) -> int:
        """Return how many probes must fail in a row to rule out packet loss and overload.

        The result is the highest for any failing pod of this cluster, zone, node, service, port or
        pod.
        """
        failing = group.failing if self.congestion else ()
        return max(map(self.required_at, failing), default=self.required_failures)

    def probed_at(self, target: Target) -> float:
        """Return when a pod's address and port were last probed, for any of its Services."""
        aliases = self._aliases.get(target.kind.port, {}).get(target.address, (target,))
        return max(alias.seen.probed_at for alias in aliases)

    def send(self, target: Target, now: float) -> tuple[Target, ...]:
        """Record that a probe was sent to a pod's port; return that port's entry in each Service.

        Several Services can select one pod, and the probe counts for all of them.
        """
        aliases = self._aliases[target.kind.port][target.address]
        for alias in aliases:
            for group in self._concerned(alias, known=alias.seen.failures > 0):
                if self.vouches(alias, group):
                    group.seen.sent(now)
            alias.seen.sent(now)
        return aliases

    def overdue(self, probe: Probe) -> None:
        """Flag a late probe's pod, port, service, node, zone and cluster for urgent probes."""
        for target in probe.aliases:
            if (
                target.published
                and target.ever_accepted
                and target.seen.accepted_at < probe.started
            ):
                for group in target.groups:
                    if group.seen.unanswered and group.seen.accepted_at < probe.started:
                        group.overdue = True
                        self.activate(group)

    def discard(self, probe: Probe) -> None:
        """Stop awaiting a probe whose result says nothing about the pod, as after a local error."""
        for target in probe.aliases:
            target.result = target.result or Result.LOCAL_ERROR
            target.seen.discarded()
            for group in _memberships(target):
                group.seen.discarded()
                group.overdue = False
            self._note_miss(target, probe.started)

    def _note_miss(self, target: Target, started: float) -> None:
        if target.published and not target.ever_accepted:
            service = self.services[target.kind.service]
            self.families[target.kind.family].missed(service, target, started)

    def accepted(self, target: Target, started: float, rtt: float) -> None:
        """Record a successful probe for a pod and its port, service, node, zone and cluster."""
        if not target.ever_accepted:
            self._note_first_success(target.port)
        if target.starting:
            for group in target.groups:
                # A whole cluster or zone fails because of its path, whatever the age of its pods.
                narrow = group.level not in {CLUSTER, ZONE}
                if (
                    narrow
                    and group.status.down
                    and all(witness.starting for witness in group.witnesses)
                ):
                    group.status.waive_delay()
        # Behind a node port, a new pod looks like an old one that refuses for a while.
        if target.is_node_port and target.expected_back and (endpoint := target.endpoint):
            endpoint.status.waive_first_delay()
        target.result = Result.ACCEPTED
        self.families[target.kind.family].has_accepted = True
        target.seen.accepted(started, rtt)
        for group in target.groups:
            if group.seen.failures or group.status.phase is not Phase.UP or not group.ever_accepted:
                self.activate(group)
            group.failing.pop(target, None)
            if not self.vouches(target, group):
                continue
            group.seen.accepted(started, rtt)
            group.last = target
            group.ever_accepted = True
            group.overdue = False
            group.favoured = None

    def _note_first_success(self, port: Group) -> None:
        """Note that a service port has accepted its first probe, and so is known to be open.

        From now on, failed probes of this port are evidence that a pod, node, zone or cluster is
        down. Earlier failures are dropped, because a NetworkPolicy might have caused them.
        """
        port.failing.clear()
        for target in port.targets:
            target.seen = Series(probed_at=target.seen.probed_at)
            for group in target.groups:
                if group is not port:
                    self._join(group, target)
            self.changed[self.services[target.kind.service]] = None
        port.ever_accepted = True
        self.activate(port)

    def failed(self, target: Target, started: float, result: Result) -> None:
        """Record a failed probe of a pod.

        Where the failure is evidence of a wider outage, it also counts against the service, node,
        zone and cluster.
        """
        known = target.seen.failures > 0
        if started <= target.seen.accepted_at:
            return
        if target.ever_accepted:
            self.suspect(target)
        else:
            self.activate(self.services[target.kind.service])
        concerned = self._concerned(target, known=known)
        target.result = result
        target.seen.failed(started)
        for group in _memberships(target):
            group.failing[target] = None
            if group.status.down:
                group.witnesses[target] = None
        tolerated = self.extra_failures_needed(target)
        for group in concerned:
            if group.seen.failed(started, tolerated):
                self.activate(group)
        self._note_miss(target, started)

    def _concerned(self, target: Target, *, known: bool) -> Sequence[Group]:
        """Return the groups that a failed probe counts against.

        If the pod is already ``known`` to fail, those in which other pods still answer are left
        out. A port that has never accepted a probe counts only against itself.
        """
        groups = _memberships(target)
        if not known:
            return groups
        return [group for group in groups if group.seen.unanswered or self.all_fail(group)]


def _drop(groups: dict[Any, Any], key: object, group: Group) -> None:
    """Delete ``groups[key]`` if it is still ``group``, and not a newer entry under that key."""
    if groups.get(key) is group:
        del groups[key]


def _memberships(target: Target) -> tuple[Group, ...]:
    return target.groups if target.ever_accepted else (target.port,)
