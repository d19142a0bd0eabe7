"""Services and pod layouts that some scenarios need beyond the shared workload.

- ``solo``: a global Service with ``affinity: none`` and one pod of its own per cluster.
- ``pair``: the same with a pod on each node.
- ``backed``: a global Service whose backend selects the shared pods.
- ``ordered``: a global Service without pods in east, which prefers north to west.
- ``database``: a global Service with one pod per cluster, on a port that probes skip.
- ``remote-database``: the same pods with the policy of ``ordered``.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from testbed.waiting import wait_for

from . import workload
from .clusters import Cluster, in_parallel
from .workload import CLIENT_CLUSTER, SCOPE

SOLO, PAIR, BACKED, ORDERED = "solo", "pair", "backed", "ordered"
DATABASE, REMOTE_DATABASE = "database", "remote-database"
DATABASES = {DATABASE: {CLIENT_CLUSTER}, REMOTE_DATABASE: {"north"}}
HEALTHY = DATABASES | {
    SOLO: workload.HEALTHY["spread"],
    PAIR: {"c1", "c1b", "c2", "c3", "c3b"},
    BACKED: {CLIENT_CLUSTER},
    ORDERED: {"north"},
}
_EVERYWHERE = {"global": "true", "affinity": "none"}
_MYSQL_PORT = 3306
_OTHER_SERVICES = 15
"""With spread, remote, imported, solo and pair, these make 20 that use remote clusters."""

_Objects = list[dict[str, Any]]


@contextmanager
def _added(clusters: Collection[Cluster], objects: Callable[[Cluster], _Objects]) -> Iterator[None]:
    def add(cluster: Cluster) -> None:
        cluster.apply(*objects(cluster))
        workload.wait_for_pods(cluster)

    def remove(cluster: Cluster) -> None:
        names = (f"{one['kind']}/{one['metadata']['name']}" for one in objects(cluster))
        cluster.kubectl(SCOPE, "delete", *names, "--ignore-not-found", "--wait=false")

    try:
        in_parallel(add, clusters)
        yield
    finally:
        in_parallel(remove, clusters)


def _solo(cluster: Cluster, position: int = 0) -> _Objects:
    pod = workload.deployment(cluster, SOLO, 1, cluster.nodes[position])
    return [pod, workload.service(SOLO, SOLO, _EVERYWHERE)]


def _preferring_north(cluster: Cluster, name: str, app: str, port: int) -> dict[str, Any]:
    if cluster.name == CLIENT_CLUSTER:
        return workload.service(name, "absent", {"global": "true", "failover": "north,west"}, port)
    return workload.service(name, app, {"global": "true"}, port)


def twenty_services(clusters: Collection[Cluster]) -> AbstractContextManager[None]:
    """Add ``solo``, ``pair``, and enough Services of the shared pods to have 20 in use."""
    return _added(
        clusters,
        lambda one: [
            *_solo(one),
            *(workload.deployment(one, PAIR, 1, node) for node in one.nodes),
            workload.service(PAIR, PAIR, _EVERYWHERE),
            *(workload.service(f"other-{n}", "web", _EVERYWHERE) for n in range(_OTHER_SERVICES)),
        ],
    )


def backed(clusters: Collection[Cluster]) -> AbstractContextManager[None]:
    """Add ``backed``."""
    backend = workload.service(f"{BACKED}-pods", "web", {})
    service = workload.service(BACKED, None, {"global": "true", "backend": f"{BACKED}-pods"})
    return _added(clusters, lambda _: [backend, service])


def ordered(clusters: Collection[Cluster]) -> AbstractContextManager[None]:
    """Add ``ordered``."""
    return _added(clusters, lambda one: [_preferring_north(one, ORDERED, "web", workload.PORT)])


def databases(clusters: Collection[Cluster]) -> AbstractContextManager[None]:
    """Add both databases, with their pods in each cluster's last zone."""
    return _added(
        clusters,
        lambda one: [
            workload.deployment(one, DATABASE, 1, one.nodes[-1], _MYSQL_PORT),
            workload.service(DATABASE, DATABASE, {"global": "true"}, _MYSQL_PORT),
            _preferring_north(one, REMOTE_DATABASE, DATABASE, _MYSQL_PORT),
        ],
    )


@contextmanager
def one_pod(clusters: Collection[Cluster]) -> Iterator[None]:
    """Leave each cluster one shared pod, in its last zone."""

    def shrink(cluster: Cluster) -> None:
        replicas = f"--replicas={int(len(cluster.nodes) == 1)}"
        cluster.kubectl(SCOPE, "scale", f"deployment/web-{cluster.addresses.name}", replicas)
        wait_for(lambda: len(workload.pod_status(cluster, "web", "phase")) == 1, "a single pod")

    try:
        in_parallel(shrink, clusters)
        yield
    finally:
        in_parallel(workload.deploy, clusters)


@contextmanager
def one_pod_and_solo(clusters: Collection[Cluster], *, same_zone: bool) -> Iterator[None]:
    """Leave each cluster one shared pod, and add ``solo`` in the same zone or the other."""
    with one_pod(clusters), _added(clusters, lambda one: _solo(one, -1 if same_zone else 0)):
        yield
