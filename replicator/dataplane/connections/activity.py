"""Follows the routes, so that a pod's change costs no review while nothing can be closed.

A *quiet* service has no closing under way, no declared delay, no single writer, no decision and no
failing probe. It needs a review only once a route gains one of those, or leaves a cluster.
"""

from clusters.model import ServiceKey
from replicator.failover.routing.model import Inputs, Output, Route


def is_plain(inputs: Inputs) -> bool:
    """Whether only a change of the active clusters could close a connection."""
    if inputs.policy.close_after is not None or inputs.writer is not None:
        return False
    for condition in inputs.conditions.values():
        probed = condition.probed
        has_parts = probed.unreachable_zones or probed.unreachable_nodes
        has_pods = probed.service_unreachable or probed.unreachable_addresses
        if condition.drained or probed.unreachable or has_parts or has_pods:
            return False
    return True


class Activity:
    """The clusters that each output has used since its last review."""

    def __init__(self) -> None:
        self._active: dict[ServiceKey, dict[Output, set[str]]] = {}
        self.quiet: set[ServiceKey] = set()

    def note(self, output: Output, inputs: Inputs, route: Route) -> bool:
        """Record a route, and return whether it ends its service's quiet."""
        key = route.key
        active = self._active.setdefault(key, {}).setdefault(output, set())
        active.update(route.summary.active)
        has_left = len(active) > len(route.summary.active)
        if key in self.quiet and (has_left or not is_plain(inputs)):
            self.quiet.remove(key)
            return True
        return False

    def take(self, key: ServiceKey, routes: dict[Output, Route]) -> dict[Output, set[str]]:
        """Return the clusters that were in use since the last call, and start from ``routes``."""
        used = self._active.pop(key, {})
        if routes:
            self._active[key] = {output: set(route.active) for output, route in routes.items()}
        return used
