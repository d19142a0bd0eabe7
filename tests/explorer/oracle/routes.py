"""Computes from the model alone which endpoints a service's policy selects."""

from collections import defaultdict
from math import inf

from testbed.world.network import round_trip
from testbed.world.schedule import PROFILES


def tier(truth, cluster, service):
    """Return a cluster's position in a service's order of preference."""
    default = "none" if PROFILES[service].kind == "import" else "local"
    affinity = truth.cluster.annotation(service, "affinity") or default
    order = (truth.cluster.annotation(service, "failover") or "all").split(",")
    if affinity == "none":
        return 0
    if cluster == truth.name:
        # Kubernetes lists the pods of a Service with a selector, so `remote` does not apply.
        return -inf if affinity == "local" or PROFILES[service].kind == "selector" else inf
    if order == ["nearest"]:
        return round_trip(truth.name, cluster)
    return order.index(cluster) if cluster in order else len(order)


def route(truth, service, pods):
    """Return the endpoints in use, each a list of pods, if only these pods count as ready."""
    positions = {name: tier(truth, name, service) for name in truth.world.clusters}
    tiers = defaultdict(lambda: defaultdict(list))
    for pod in pods:
        tiers[positions[pod.cluster]][truth.endpoint(pod)].append(pod)
    endpoints, min_ready = [], int(truth.cluster.annotation(service, "min-ready") or 1)
    for position in sorted(tiers):
        if len(endpoints) < min_ready:
            endpoints += tiers[position].values()
    return endpoints


def keeps_half(truth, service, pods):
    """Whether a route over these pods has at least half as many endpoints as one over all."""
    whole = route(truth, service, truth.permitted_pods(service))
    return 2 * len(route(truth, service, pods)) >= len(whole)
