"""One valid Service with thousands of ports must not stall the agents of any cluster."""

import json
import re
from ipaddress import ip_network
from pathlib import Path

import pytest

from testbed.install import workload
from testbed.install.clusters import NAMESPACE, in_parallel
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

SLICES, PORTS, ADDRESSES = 100, 32, 10
REQUESTED_MIB = 256
METADATA = {"namespace": workload.NAMESPACE, "name": "range", "labels": {"test": "range"}}
SERVICE = {
    "apiVersion": "v1",
    "kind": "Service",
    "metadata": METADATA | {"annotations": {"replicator.dev/global": "true"}},
    "spec": {"clusterIP": "None", "selector": {"app": "range"}},
}


def port_range(cluster):
    """Yield slices with the same unused addresses of the pod CIDR, and different ports."""
    addresses = list(ip_network(cluster.addresses.pods).hosts())[-ADDRESSES:]
    labels = METADATA["labels"] | {"kubernetes.io/service-name": "range"}
    for first in range(10000, 10000 + SLICES * PORTS, PORTS):
        yield {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": METADATA | {"name": f"range-{first}", "labels": labels},
            "addressType": "IPv4",
            "ports": [{"name": f"p{port}", "port": port} for port in range(first, first + PORTS)],
            "endpoints": [{"addresses": [str(address)]} for address in addresses],
        }


def imported_slices(cluster):
    selector = "kubernetes.io/service-name=range,multicluster.kubernetes.io/source-cluster=west"
    found = cluster.kubectl(workload.SCOPE, "get", "endpointslices", "-l", selector, "-o=name")
    return len(found.split())


def has_probed(cluster):
    status = json.loads(cluster.replicator("status", "--output=json", statuses=(0, 1)))
    return any(path["failing_services"] for path in status["routing"]["paths"])


def peak_mib(cluster):
    status = Path(f"/proc/{cluster.pod_pid(NAMESPACE, cluster.leader())}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) // 1024


def test_a_port_range_changes_no_leader_and_fits_the_memory_request(deployed, east, west):
    clusters = list(deployed.values())
    before = [one.leadership() for one in clusters]
    try:
        in_parallel(lambda one: one.apply(SERVICE), clusters)
        west.apply(*port_range(west))
        wait_for(lambda: imported_slices(east) == SLICES, "the slices in east", 180)
        wait_for(lambda: has_probed(east), "probes of the range", 180)
        peaks = {one.name: peak_mib(one) for one in clusters}
        print(f"Peak memory of the leaders in MiB: {peaks}")  # noqa: T201 - for the report
        assert [one.leadership() for one in clusters] == before
        assert max(peaks.values()) < REQUESTED_MIB
    finally:
        delete = workload.SCOPE, "delete", "services,endpointslices", "--selector=test=range"
        in_parallel(lambda one: one.kubectl(*delete, "--wait=false"), clusters)
