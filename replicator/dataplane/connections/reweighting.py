"""Separates the endpoints that an operator's weight turned off from those that pods displaced.

A partial weight selects a share of a cluster's endpoints, and the selection shifts when pods come
and go. Nobody asked to move the clients of an endpoint that drops out in that way.
"""

from collections.abc import Mapping
from typing import NamedTuple

from replicator.failover.routing.model import HEALTHY, Inputs, Route
from replicator.gossip.origins.decisions import FULL_WEIGHT


class Weight(NamedTuple):
    """The last known weight of one cluster for one Service."""

    percent: int = FULL_WEIGHT
    shed: frozenset[str] = frozenset()
    """The addresses that have been off ever since the weight was lowered."""


def follow(before: Mapping[str, Weight] | None, inputs: Inputs, route: Route) -> dict[str, Weight]:
    """Return the weights below 100 by cluster. If ``before`` is None, all count as unchanged."""
    if inputs.policy.close_after is None:
        return {}
    weights = dict(before or {})
    for name, part in route.clusters.items():
        percent = inputs.conditions.get(name, HEALTHY).weight
        last = Weight(percent) if before is None else weights.pop(name, Weight())
        if percent < FULL_WEIGHT:
            off = frozenset(endpoint.address for endpoint in part.endpoints if not endpoint.ready)
            weights[name] = Weight(percent, off if percent < last.percent else off & last.shed)
    return weights


def displaced(weights: Mapping[str, Weight], route: Route) -> set[str]:
    """Return the addresses that are off only because their cluster's share lies on other pods."""
    addresses: set[str] = set()
    for name in weights.keys() & route.clusters.keys():
        endpoints = route.clusters[name].endpoints
        in_use = {(endpoint.family, endpoint.ports) for endpoint in endpoints if endpoint.ready}
        off = {
            endpoint.address
            for endpoint in endpoints
            if not endpoint.ready and (endpoint.family, endpoint.ports) in in_use
        }
        addresses |= off - weights[name].shed
    return addresses
