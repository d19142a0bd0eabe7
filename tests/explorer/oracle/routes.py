"""Computes from the model alone which endpoints a service's policy selects."""

from collections import defaultdict
from math import inf

from testbed.world.network import round_trip
from testbed.world.schedule import PROFILES

MEASURING_ERROR = 0.15
"""How far the agent's estimate of a loss may be from the truth."""


def tier(truth, cluster, service):
    """Return a cluster's position in a service's order of preference."""
    default = "none" if PROFILES[service].kind == "import" else "local"
    affinity = truth.cluster.annotation(service, "affinity") or default
    order = (truth.cluster.annotation(service, "failover") or "all").split(",")
    if affinity == "none":
        return 0
    if cluster == truth.name:
        # Kubernetes lists the pods of a Service with a selector, so `remote` does not apply.
        return -inf if affinity == "local" or truth.has_selector(service) else inf
    if order == ["nearest"]:
        return round_trip(truth.name, cluster)
    return order.index(cluster) if cluster in order else len(order)


def route(truth, service, pods, load=0):
    """Return the endpoints in use, each a list of pods, if only these pods count as ready.

    Further tiers are added until the pods can accept the ``load``.
    """
    positions = {name: tier(truth, name, service) for name in truth.world.clusters}
    tiers = defaultdict(lambda: defaultdict(list))
    for pod in pods:
        tiers[positions[pod.cluster]][truth.endpoint(pod)].append(pod)
    endpoints, min_ready = [], int(truth.cluster.annotation(service, "min-ready") or 1)
    for position in sorted(tiers):
        if len(endpoints) < min_ready or sum(map(len, endpoints)) < load:
            endpoints += tiers[position].values()
    return endpoints


def is_enough(truth, service, rest, delivered):
    """Whether the pods in ``rest``, of any tier, are half of the route over all pods.

    ``delivered`` is what each impaired pod counts for.
    """
    whole = route(truth, service, truth.permitted_pods(service))
    worth = sum(delivered.get(pods[0], 1) for pods in whole)
    return 2 * len(set(map(truth.endpoint, rest))) >= worth
