"""Turns the chosen groups into each cluster's state, reason and endpoint conditions."""

from dataclasses import replace

from clusters.model import Endpoint, Endpoints, PortSet, as_fallback, turned_off
from replicator.failover.routing.demands import Group
from replicator.failover.routing.evaluation import Evaluation
from replicator.failover.routing.model import (
    HEALTHY,
    ClusterRoute,
    Reason,
    State,
)
from replicator.failover.routing.ranks import (
    NEVER_USED,
    Rank,
    has_fault,
    is_expected_to_answer,
)
from replicator.failover.routing.weights import chosen
from replicator.gossip.origins.decisions import FULL_WEIGHT


def cluster_route(evaluation: Evaluation, name: str) -> ClusterRoute:
    """Return whether and why cluster ``name`` gets traffic, with its endpoints as routed."""
    condition = evaluation.inputs.conditions.get(name, HEALTHY)
    weight = condition.weight
    state, reason = _state(evaluation, name)
    # Weight 0 is used only as a last resort, and a cluster that serves alone has no share to lower.
    if state is State.ACTIVE and (not weight or evaluation.active == {name}):
        weight = FULL_WEIGHT
    is_weighted_reserve = state is State.STANDBY and weight != FULL_WEIGHT
    is_sole_fallback = is_weighted_reserve and _fallback_clusters(evaluation) == {name}
    return ClusterRoute(
        state=state,
        reason=reason,
        endpoints=_routed(evaluation, name, FULL_WEIGHT if is_sole_fallback else weight),
        published=evaluation.published[name],
        weight=weight,
        fallback=sum(
            evaluation.groups[group] for group in evaluation.fallback if group.cluster == name
        ),
        unreachable_zones=evaluation.outages.zones.get(name, ()),
        unreachable_addresses=evaluation.outages.addresses.get(name, ()),
        unreachable_nodes=evaluation.outages.nodes.get(name, ()),
        addition=evaluation.additions.get(name),
        failing_ports=condition.probed.failing_ports,
    )


def _fallback_clusters(evaluation: Evaluation) -> set[str]:
    return {group.cluster for group in evaluation.fallback}


def _state(evaluation: Evaluation, name: str) -> tuple[State, Reason]:
    fault = evaluation.faults.get(name)
    if name in evaluation.active:
        return State.ACTIVE, fault or evaluation.reason_for_use(name)
    if fault is not None:
        return State.EXCLUDED, Reason.WITHDRAWN if _is_withdrawn(evaluation, name) else fault
    if evaluation.inputs.endpoints[name].ready and name not in evaluation.inputs.unusable:
        return State.STANDBY, Reason.NOT_NEEDED
    return State.STANDBY, evaluation.inputs.unusable.get(name, Reason.NO_READY_ENDPOINTS)


def _is_withdrawn(evaluation: Evaluation, name: str) -> bool:
    """Whether to delete the EndpointSlices of a cluster that has stopped sending heartbeats.

    Only the ``withdraw`` policy deletes them. By default a service's last remote slices stay,
    marked not ready, so that they remain available as a last resort.
    """
    inputs = evaluation.inputs
    condition = evaluation.inputs.conditions.get(name, HEALTHY)
    if not condition.stale or not condition.withdraw:
        return False
    others = (other for other, rank in evaluation.ranks.items() if is_expected_to_answer(rank))
    return condition.withdraw_last or any(
        other != inputs.local and inputs.endpoints[other].ready for other in others
    )


def _routed(evaluation: Evaluation, name: str, weight: int) -> Endpoints:
    endpoints = evaluation.inputs.endpoints[name]
    is_listed = evaluation.inputs.lists_drained and evaluation.faults.get(name) not in NEVER_USED
    if has_fault(evaluation.ranks[name], Rank.FORBIDDEN) and not is_listed:
        # Envoy in panic mode uses every listed address, whatever its conditions.
        return endpoints.unlisted
    groups = {Group(name, family, ports) for ports, family, _ in endpoints.census}
    if groups.isdisjoint(evaluation.on) and groups.isdisjoint(evaluation.fallback):
        return endpoints.off
    has_full_weight = weight == FULL_WEIGHT or evaluation.inputs.true_weights
    promoted = _promoted(evaluation, groups)
    # These two cases need no work for each endpoint.
    if has_full_weight and not promoted and groups <= evaluation.on:
        return endpoints
    if has_full_weight and groups <= evaluation.fallback:
        return endpoints.fallback
    stays = None if has_full_weight else chosen(evaluation.inputs.key, name, endpoints, weight)

    def routed(endpoint: Endpoint) -> Endpoint:
        group = Group(name, endpoint.family, endpoint.ports)
        if endpoint.ready and stays is not None and endpoint.address not in stays:
            return turned_off(endpoint)
        if group in promoted and endpoint.serving and endpoint.terminating:
            return replace(endpoint, ready=True, ports=promoted[group])
        if group in evaluation.on:
            return endpoint
        return as_fallback(endpoint) if group in evaluation.fallback else turned_off(endpoint)

    return Endpoints(map(routed, endpoints))


def _promoted(evaluation: Evaluation, groups: set[Group]) -> dict[Group, PortSet]:
    """Return the groups whose terminating pods are marked ready, and for which ports."""
    promoted: dict[Group, PortSet] = {}
    if evaluation.inputs.ready_only:
        for group in groups & evaluation.terminating:
            served = evaluation.served_ports.get(group, ())
            ports = group.ports
            promoted[group] = ports and tuple(
                port for port in ports if (port.name, port.protocol) not in served
            )
    return promoted
