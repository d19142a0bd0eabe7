"""Faults that leave most of a cluster working, and the Services that show their effect.

- ``solo``: a global Service with ``affinity: none`` and pods of its own.
- ``backed``: a global Service whose backend selects the shared pods.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from testbed.nodes import faults

from . import outages, workload, xds
from .clusters import Cluster, in_parallel
from .scenarios import timed
from .workload import CLIENT_CLUSTER, SCOPE

SOLO, BACKED = "solo", "backed"
HEALTHY = {SOLO: workload.HEALTHY["spread"], BACKED: {CLIENT_CLUSTER}}
SUPPLIED = "imported", BACKED, xds.NAME
"""The Services whose local endpoints come from the agent."""
PROBE_LEAD = 6
"""Seconds in which the leader probes every Service in use and checkpoints its zones."""


@contextmanager
def deployed(clusters: Iterable[Cluster], services: int = 0) -> Iterator[None]:
    """Add both Services during the block, and this many others that are in use."""
    clusters = list(clusters)
    everywhere = {"global": "true", "affinity": "none"}
    objects = [
        workload.service(SOLO, SOLO, everywhere),
        workload.service(f"{BACKED}-pods", "web", {}),
        workload.service(BACKED, None, {"global": "true", "backend": f"{BACKED}-pods"}),
        *(workload.service(f"other-{number}", "web", everywhere) for number in range(services)),
    ]
    names = [f"deployment/{SOLO}", *(f"service/{one['metadata']['name']}" for one in objects)]
    try:
        in_parallel(lambda one: one.apply(workload.deployment(one, SOLO, 1), *objects), clusters)
        in_parallel(workload.wait_for_pods, clusters)
        yield
    finally:
        in_parallel(
            lambda one: one.kubectl(SCOPE, "delete", *names, "--ignore-not-found"), clusters
        )


@contextmanager
def service_is_blocked(remote: Cluster) -> Iterator[float]:
    """Drop the packets from other clusters to the pods of ``solo``, which stay Ready."""
    addresses = workload.pod_status(remote, SOLO, "podIP")
    rules = (f"{faults.entering(remote.addresses.index)} ip daddr {one}" for one in addresses)
    time.sleep(PROBE_LEAD)
    with timed(faults.dropped(*rules)) as start:
        yield start


@contextmanager
def local_zone_goes_dark(local: Cluster, *, with_leader: bool) -> Iterator[float]:
    """Disconnect the second local node, which runs one of the two local servers."""
    spared, lost = local.nodes
    outages.move_leader(local, lost if with_leader else spared)
    time.sleep(PROBE_LEAD)
    try:
        with timed(faults.node_dark(lost)) as start:
            yield start
    finally:
        local.kubectl("wait", "nodes", "--all", "--for=condition=Ready", "--timeout=120s")
        workload.wait_for_pods(local)
        local.wait_for_agents()
