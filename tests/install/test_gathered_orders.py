"""Stock clients in a failover so large that the leader gathers its closing orders into batches."""

import gzip
import json
import subprocess
from base64 import b64decode
from contextlib import contextmanager

import pytest

from testbed.install import outages
from testbed.install.clusters import NAMESPACE, in_parallel
from testbed.install.stock import servers
from testbed.install.stock.scenarios import SERVICE, Site
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

NEVER_GATHERED = 32
"""The leader writes the orders of this many Services without waiting for others."""
NEIGHBOURS = [*(f"early-{n}" for n in range(120)), *(f"next-{n}" for n in range(80))]
"""A namespace's Services fail over in the order of their names, so these surround the clients'."""
ATTEMPTS = 3
LABELS = {"labels": {"test": "neighbour"}}


def neighbour(site, cluster, name):
    annotations = {"replicator.dev/global": "true", "replicator.dev/failover": "north,*"}
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "namespace": servers.NAMESPACE, "annotations": annotations}
        | LABELS,
        "spec": {
            "selector": {"app": "absent" if cluster == site.local else "servers"},
            "ports": [{"name": "http", "port": servers.PORTS["http"]}],
        },
    }


def imported_from(site, source):
    selector = f"--selector=multicluster.kubernetes.io/source-cluster={source}"
    names = r"--output=jsonpath={.items[*].metadata.labels.kubernetes\.io/service-name}"
    return set(site.local.kubectl(servers.SCOPE, "get", "endpointslices", selector, names).split())


@pytest.fixture
def site(with_node_agents):
    """The clients' place, with the neighbours."""
    site = Site(with_node_agents)

    def are_imported():
        return imported_from(site, "north") & imported_from(site, site.spare) >= set(NEIGHBOURS)

    try:
        in_parallel(
            lambda cluster: cluster.apply(*(neighbour(site, cluster, name) for name in NEIGHBOURS)),
            site.clusters.values(),
        )
        wait_for(are_imported, "the neighbours' remote endpoints", 180)
        yield site
    finally:
        delete = servers.SCOPE, "delete", "services", "--selector=test=neighbour", "--wait=false"
        in_parallel(lambda cluster: cluster.kubectl(*delete), site.clusters.values())


@contextmanager
def ordered_services(cluster, log):
    """Yield a list that, after the block, has the Services in each write of the closing orders."""
    entry = r'--output=jsonpath={.binaryData.orders-2\.json\.gz}{"\n"}'
    words = f"--namespace={NAMESPACE}", "get", "configmap/replicator-connections", "--watch", entry
    writes = []
    with log.open("wb") as file, subprocess.Popen(cluster.command(*words), stdout=file) as watch:
        try:
            wait_for(log.read_bytes, "the watch of the closing orders to start")
            yield writes
        finally:
            watch.terminate()
    for line in log.read_bytes().split(b"\n")[:-1]:
        orders = json.loads(gzip.decompress(b64decode(line)))["orders"]
        writes.append({order["service"] for order in orders})


def fail_over(site, log):
    """See the clients leave a dark north. Return how many Services had orders before theirs."""
    with (
        site.connected() as clients,
        ordered_services(site.local, log) as writes,
        outages.dark(site.north),
    ):
        clients.settle(site.spare)
    first = next(index for index, services in enumerate(writes) if SERVICE in services)
    return len(writes[first - 1])


def test_connections_leave_a_dark_region_when_their_order_comes_in_a_later_batch(site, tmp_path):
    # Timing can put the clients' order into the first large batch. They must leave then too.
    earlier_orders = []
    for _ in range(ATTEMPTS):
        earlier_orders.append(fail_over(site, tmp_path / "orders"))
        if earlier_orders[-1] > NEVER_GATHERED:
            break
    assert max(earlier_orders) > NEVER_GATHERED, "the clients' order was never gathered"
