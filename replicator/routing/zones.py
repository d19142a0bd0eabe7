"""Applies the verdicts on zones to a service's endpoints, before clusters are chosen."""

from __future__ import annotations

from dataclasses import replace

from clusters.model import Endpoint, Endpoints, turned_off
from replicator.routing.model import HEALTHY, Inputs
from replicator.routing.selection import Rank, rank_of


def without_unreachable_zones(inputs: Inputs) -> tuple[Inputs, dict[str, tuple[str, ...]]]:
    """Return inputs that avoid unreachable zones, and the zones that matter to this service.

    Endpoints in such a zone count as not ready. A cluster that has no other ready endpoint counts
    as unreachable instead, so that its endpoints remain a last resort.
    """
    zones: dict[str, tuple[str, ...]] = {}
    for name, condition in inputs.conditions.items():
        if condition.unreachable_zones and not condition.unreachable:
            used = {one.zone for one in inputs.endpoints.get(name, ()) if one.ready or one.serving}
            if found := [zone for zone in sorted(condition.unreachable_zones) if zone in used]:
                zones[name] = tuple(found)
    if not zones:
        return inputs, zones
    working = {name: _working_families(inputs, name) for name in inputs.endpoints}
    usable = (name for name in working if rank_of(inputs, name)[0] < Rank.UNREACHABLE)
    served = {family for name in usable for family in working[name]}
    endpoints, conditions = dict(inputs.endpoints), dict(inputs.conditions)
    for name, down in zones.items():
        if working[name] & served:
            endpoints[name] = Endpoints(
                turned_off(one) if one.zone in down and _family(inputs, one) in served else one
                for one in endpoints[name]
            )
        else:
            conditions[name] = replace(conditions[name], unreachable=True)
    return replace(inputs, endpoints=endpoints, conditions=conditions), zones


def _working_families(inputs: Inputs, cluster: str) -> set[str]:
    """Return the families in which clients can use a ready endpoint outside unreachable zones."""
    down = inputs.conditions.get(cluster, HEALTHY).unreachable_zones
    return {
        _family(inputs, one)
        for one in inputs.endpoints[cluster]
        if one.ready and one.zone not in down and _is_used(inputs, one)
    }


def _is_used(inputs: Inputs, endpoint: Endpoint) -> bool:
    if inputs.families and endpoint.family not in inputs.families:
        return False
    if not inputs.ports or endpoint.ports is None:
        return True
    return any((port.name, port.protocol) in inputs.ports for port in endpoint.ports)


def _family(inputs: Inputs, endpoint: Endpoint) -> str:
    return "" if inputs.mixes_families else endpoint.family
