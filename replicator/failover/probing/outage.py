"""Decides whether probe failures show that a cluster, zone, node, service or pod is down.

These functions change nothing.

A group shows an outage when nothing in it has accepted for its level's time, the fault is its own,
and the failures speak for all of it. A *witness* is a published target that fails on a service port
which has accepted before, and not merely because its service is congested. A *bystander* is a
service that a verdict on a place would move although it was not seen to fail.

A pod or address that two Services both list does not count towards their two witnesses. In a
cluster or zone with only one node, the witnesses may share that node.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator
from functools import cache
from itertools import combinations, islice
from math import inf
from typing import NamedTuple

from clusters.model import ServiceKey
from clusters.runtime.fairness import in_turns
from replicator.failover.probing.groups import Group, Service, Target
from replicator.failover.probing.levels import (
    CLUSTER,
    ENDPOINT,
    NODE,
    OUTAGE_FAILURES,
    PLACES,
    PORT,
    TICK_SECONDS,
    ZONE,
)
from replicator.failover.probing.publication import Publication
from replicator.failover.probing.result import Result
from replicator.failover.probing.series import BREAK_FAILURES
from replicator.failover.probing.table import Table

_LAST_PROBE_SLACK = 1.1 * TICK_SECONDS
"""A probe must have left in the last tick of an outage's time, or the outage may have ended unseen.

``choice.final_probe_time`` schedules that probe. The extra tenth allows for inexact ticks.
"""
_SAMPLE_SIZE = 12
"""The most targets of one port that must fail. If half work, the odds of that are 1 in 4,096."""
_COMPARED_HOSTS = 3
_COMPARED_WITNESSES = 64
"""The most witnesses that are compared with each other, for one service and in all."""


class OutageContext(NamedTuple):
    """The inputs, besides probe results, for deciding whether a cluster or a part of it is down.

    They are the current time, allowances for delays, and whether missing heartbeats from that
    cluster's agent confirm an outage.
    """

    now: float
    resumed_at: float
    """The end of the agent's last stall. An outage's time counts from there."""
    margin: float
    """How much longer than its level's time an outage must last, so that a late answer counts."""
    agent_silent: bool


def shows_outage(table: Table, group: Group, context: OutageContext) -> bool:
    """Whether failed probes justify marking a cluster, zone, node, service, port or pod down."""
    # Even an expected outage needs the further failures that packet loss calls for.
    least = BREAK_FAILURES + table.required_by_loss(group.failing) - OUTAGE_FAILURES
    if not group.failing or group.seen.failures - group.seen.discounted < least:
        return False
    under_wider_outage = group.under_wider_outage
    # Under a wider verdict the evidence can wait. But a service may be blocked, and then its
    # verdict must outlive its pods.
    if under_wider_outage and (not isinstance(group, Service) or group.lies_in_failed_places):
        return False
    expected = under_wider_outage or group.on_probation
    if not expected and not _has_lasted(table, group, context):
        return False
    # An endpoint that was off and fails on every port is dead, whatever the other pods do.
    evident = expected and group.level is ENDPOINT and is_fully_probed(table, group)
    if not evident and not _has_contrast(table, group):
        return False
    needed = BREAK_FAILURES + group.seen.discounted if expected else OUTAGE_FAILURES
    # Busy pods do not silence their cluster's agent.
    spare = inf if group.level is CLUSTER and context.agent_silent else group.seen.failures - needed
    witnesses = [target for target in group.failing if table.extra_failures_needed(target) <= spare]
    if group.level in PLACES:
        return justify_verdict(table, group, witnesses, agent_silent=context.agent_silent)
    return len(witnesses) == len(group.failing) and _fails_on_all_ports(table, group)


def _has_lasted(table: Table, group: Group, context: OutageContext) -> bool:
    seen = group.seen
    began_by = context.now - context.margin - group.level.outage
    began = max(seen.failing_since, context.resumed_at)
    has_enough_failures = seen.failures >= table.required_by_loss(group.failing)
    began_long_ago = began <= began_by
    last_probe_due = began + min(group.level.outage, ENDPOINT.outage) - _LAST_PROBE_SLACK
    was_probed_to_the_end = seen.probed_at >= last_probe_due
    if not (has_enough_failures and began_long_ago and was_probed_to_the_end):
        return False
    # The pods that a rollout has removed prove nothing.
    return any(target.seen.failing_since <= began_by for target in group.failing)


def _has_contrast(table: Table, group: Group) -> bool:
    """Whether the service ports that fail in a zone, node or pod accept probes elsewhere.

    That rules out a NetworkPolicy or firewall, which would block them everywhere. A cluster,
    service or port needs no such comparison, and always passes.
    """
    if group.level not in {ZONE, NODE, ENDPOINT}:
        return True
    seen = group.seen
    if group.level is ZONE:
        other_zone_answers = any(seen.fails_unlike(zone.seen) for zone in table.zones.values())
        if not (group.ever_accepted and other_zone_answers):
            return False
    if works_elsewhere(group):
        return True
    if group.level is ENDPOINT:
        return _has_working_sibling(table, group)
    return _only_own_ports_time_out(table, group)


def _only_own_ports_time_out(table: Table, group: Group) -> bool:
    """Whether ports that exist only in this zone or node time out, while other ports answer."""
    rest_of_cluster_answers = group.seen.fails_unlike(table.cluster.seen)
    if not (group.ever_accepted and rest_of_cluster_answers):
        return False
    if not all(map(_is_unanswered, group.failing)):
        return False
    failing_ports = {target.port for target in group.failing}
    return not any(_extends_beyond(port, group) for port in failing_ports)


def _has_working_sibling(table: Table, endpoint: Group) -> bool:
    """Whether another pod of a failing endpoint's service accepts probes, on any port number.

    The number is ignored because a named ``targetPort`` can differ between pods.
    """
    key, _, family = next(iter(endpoint.failing)).kind
    ports = (port for kind, port in table.services[key].ports.items() if kind.family == family)
    return is_fully_probed(table, endpoint) and any(
        endpoint.seen.fails_unlike(port.seen) for port in ports
    )


def works_elsewhere(group: Group) -> bool:
    """Whether a service port that fails in this zone, node or pod accepts probes on other pods."""
    return any(group.seen.fails_unlike(target.port.seen) for target in group.failing)


def is_fully_probed(table: Table, group: Group) -> bool:
    """Whether probes can test every port of this service, or of this port's or pod's service."""
    publication = table.publications.get(group.scope.service) if group.scope.service else None
    return publication is not None and publication.fully_probed


def _fails_on_all_ports(table: Table, group: Group) -> bool:
    """Whether a service, port or endpoint fails probes on every port that might serve clients."""
    if group.level is PORT:
        return group.ever_accepted and _is_sampled(group)
    if isinstance(group, Service):
        return is_fully_probed(table, group) and all(map(_is_sampled, group.ports.values()))
    return all(
        target in group.failing if target.ever_accepted else _is_sampled(target.port)
        for target in group.published
    )


def _is_sampled(port: Group) -> bool:
    """Whether enough pods fail probes on a service port to conclude that all do.

    One attempt suffices if no pod has ever accepted a probe on that port.
    """
    if not port.ever_accepted:
        return not port.targets or any(target.result for target in port.targets)
    return len(port.failing) >= min(len(port.targets), _SAMPLE_SIZE)


def justify_verdict(
    table: Table, place: Group, witnesses: Collection[Target], *, agent_silent: bool
) -> bool:
    """Whether the failing pods in ``witnesses`` justify marking a cluster, zone or node down.

    ``agent_silent`` says that missing heartbeats from the cluster's agent confirm an outage.
    """
    if not witnesses:
        return False
    # Refusals show that the place is reached, so whatever else answers may well run there.
    if not any(map(_is_unanswered, witnesses)) and _has_uncounted_answers(table, place):
        return False
    if place.level is CLUSTER and agent_silent and any(map(_is_unanswered, witnesses)):
        return True
    if are_independent(table, place, witnesses):
        return True
    if place.level is NODE or has_bystanders(table, place, witnesses):
        return False
    # A terminating pod is not probed, and may be all that still works in its zone.
    zone = place.scope.zone
    return place.status.down or not any(
        zone in publication.terminating for _, publication in _services_in(table, place)
    )


def has_bystanders(table: Table, place: Group, witnesses: Collection[Target]) -> bool:
    """Whether a failing zone or cluster has a service that might still work there.

    Such a service has no pod among ``witnesses``, the pod ports that fail probes, or has a port
    that probes cannot test, or an address that answers but may be served elsewhere.
    """
    if _has_uncounted_answers(table, place):
        return True
    failed = {witness.kind.service for witness in witnesses}
    return any(
        key not in failed or not publication.fully_probed
        for key, publication in _services_in(table, place)
    )


def _has_uncounted_answers(table: Table, place: Group) -> bool:
    return not all(
        table.vouches(target, place) or target in place.failing for target in place.targets
    )


def are_independent(table: Table, place: Group, witnesses: Collection[Target]) -> bool:
    """Whether the failing pods in ``witnesses`` are unrelated enough to blame ``place``.

    ``place`` is their cluster, zone or node. It is blamed if no single application, NetworkPolicy
    or smaller part of it, such as one node, explains the failures.
    """
    one_host = place.level is NODE or _has_one_host(table, place)
    if _have_two_services(table, witnesses, one_host=one_host):
        return True
    return place.level is ZONE and _lost_two_pods(place, witnesses, one_host=one_host)


def _have_two_services(table: Table, witnesses: Collection[Target], *, one_host: bool) -> bool:
    """Whether two failing pods in ``witnesses`` belong to unrelated Services on different nodes.

    Unrelated means that neither pod's Service lists the other pod. With ``one_host``, the two
    pods are allowed to share a node.
    """

    @cache
    def pods(key: ServiceKey) -> set[str]:
        return {target.pod for target in table.services[key].published}

    @cache
    def addresses(key: ServiceKey, *, named: bool) -> set[str]:
        targets = (target for target in table.services[key].published if not target.is_node_port)
        return {target.address for target in targets if named or not target.pod_name}

    def lists(key: ServiceKey, target: Target) -> bool:
        # A hand-written slice can list another team's pod by its address alone. Two named pods
        # with one address are different pods on the host's network.
        return target.pod in pods(key) or target.address in addresses(
            key, named=not target.pod_name
        )

    def share_a_service(first: Target, second: Target) -> bool:
        return lists(second.kind.service, first) or lists(first.kind.service, second)

    by_service = defaultdict[ServiceKey, dict[str, Target]](dict)
    for witness in {witness.pod: witness for witness in witnesses}.values():
        by_service[witness.kind.service][witness.pod if one_host else witness.host] = witness
    sample = (
        witness
        for of_service in by_service.values()
        for witness in islice(of_service.values(), _COMPARED_HOSTS)
    )
    ordered = in_turns(sample, lambda witness: witness.kind.service.namespace)
    return any(
        not share_a_service(first, second)
        for first, second in combinations(ordered[:_COMPARED_WITNESSES], 2)
        if one_host or first.host != second.host
    )


def _lost_two_pods(zone: Group, witnesses: Collection[Target], *, one_host: bool) -> bool:
    """Whether two pods of a service that spans several zones give no answer in this zone.

    That suffices to blame the zone, because a NetworkPolicy would block the pods in all zones.
    ``witnesses`` are the failing pods. The two must be on different nodes, unless ``one_host`` is
    set.
    """
    lost = defaultdict[Group, set[str]](set)
    for witness in filter(_is_unanswered, witnesses):
        lost[witness.port].add(witness.address if one_host else witness.host)
    return any(len(hosts) > 1 and _extends_beyond(port, zone) for port, hosts in lost.items())


def _has_one_host(table: Table, place: Group) -> bool:
    hosts = (
        host
        for _, publication in _services_in(table, place)
        for host in publication.hosts[place.scope.zone or None]
    )
    first = next(hosts, None)
    return all(host == first for host in hosts)


def _is_unanswered(witness: Target) -> bool:
    """Whether a failed probe went unanswered or had no route, rather than being refused.

    A refusal comes from a live host or a firewall, and says nothing about other services.
    """
    return witness.result is not Result.REFUSED


def _extends_beyond(port: Group, place: Group) -> bool:
    return any(place not in target.groups for target in port.targets)


def _services_in(table: Table, place: Group) -> Iterator[tuple[ServiceKey, Publication]]:
    """Yield the services that have endpoints in a zone or cluster."""
    zone = place.scope.zone or None
    return (
        (key, publication)
        for key, publication in table.publications.items()
        if zone in publication.hosts
    )
