"""Runs the getting-started guides on clusters whose nodes, pods and Services have only IPv6."""

import json

import pytest

from testbed.install import outages
from testbed.install.clusters import NAMESPACE, in_parallel

from .guides import commands, run_blocks

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(1200, func_only=True),
    pytest.mark.parametrize("regions", ["ipv6-only"], indirect=True),
]
IN_SHOP = "--namespace=shop"


@pytest.fixture
def fresh(regions):
    """East and west without Replicator. No other test uses these clusters."""

    def empty(cluster):
        cluster.helm("uninstall", "replicator", "--ignore-not-found", "--cascade=foreground")
        cluster.kubectl("delete", "namespaces", NAMESPACE, "shop", "--ignore-not-found")

    in_parallel(empty, regions.values())
    return regions["east"], regions["west"]


def addresses(cluster):
    """Return the addresses of all nodes and pods, and of the tutorial's Service."""
    fields = {
        "nodes": '{.items[*].status.addresses[?(@.type=="InternalIP")].address}',
        "pods": "{.items[*].status.podIPs[*].ip}",
        "service/cart": "{.spec.clusterIPs[*]}",
    }
    lines = (
        cluster.kubectl(IN_SHOP, "get", kind, f"-o=jsonpath={fields[kind]}") for kind in fields
    )
    return " ".join(lines).split()


def remote_endpoints(cluster):
    """Return the addresses that the agent has written for the tutorial's Service."""
    ours = "endpointslice.kubernetes.io/managed-by=crdt-replicator,kubernetes.io/service-name=cart"
    listed = cluster.kubectl(IN_SHOP, "get", "endpointslices", f"--selector={ours}", "-o=json")
    slices = json.loads(listed)["items"]
    return {one["addresses"][0] for item in slices for one in item["endpoints"] or ()}


def wait_until_served_by(cluster, *names):
    client = "python3", "/scripts/client.py", "cart", "--until", *names
    cluster.kubectl(IN_SHOP, "exec", "deployment/client", "--", *client)


@pytest.mark.parametrize("mode", ["pods", "nodes"])
def test_the_tutorial_works_and_its_client_leaves_a_dark_region(fresh, tmp_path, mode):
    """The chart's default mode is ``pods``, and that of the guides is ``nodes``."""
    east, west = fresh
    script = [
        *commands("kind.md", "1. Create", "2. Build", "Clean up"),
        f"ADVERTISE={mode}\n",
        *commands("install.md", "1. Install", "2. Build"),
        *commands("first-failover.md"),
        *commands("remote-outage.md"),
    ]
    output = run_blocks(script, tmp_path, east.kubeconfig)
    for line in ("east has no ready endpoints", "west is unreachable", "exit status 1"):
        assert line in output
    assert {":" in address for cluster in fresh for address in addresses(cluster)} == {True}
    assert (west.addresses.node in remote_endpoints(east)) == (mode == "nodes")

    east.kubectl(IN_SHOP, "annotate", "service/cart", "replicator.dev/affinity=none")
    wait_until_served_by(east, "east", "west")
    with outages.dark(west):
        wait_until_served_by(east, "east")
    wait_until_served_by(east, "east", "west")
