"""The network of clusters that share one pod CIDR and masquerade, as kind and k3s do."""

import json
from ipaddress import ip_address, ip_network

import pytest

from testbed.install import workload
from testbed.install.clusters import in_parallel
from testbed.install.workload import SCOPE
from testbed.waiting import wait_for

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(900, func_only=True),
    pytest.mark.parametrize("regions", ["shared-cidr-dual"], indirect=True),
]

SERVER = """
import socket
server = socket.create_server(("", 8080), family=socket.AF_INET6, dualstack_ipv6=True)
while True:
    client, (source, *_) = server.accept()
    client.send(source.removeprefix("::ffff:").encode())
    client.close()
"""
CLIENT = """
import socket, sys
try:
    print(socket.create_connection(sys.argv[1:], timeout=2).recv(64).decode())
except OSError:
    print("-")
"""


def items(cluster, *words):
    return json.loads(cluster.kubectl(SCOPE, "get", *words, "--output=json"))["items"]


def pod_addresses(cluster, app):
    [pod] = items(cluster, "pods", f"--selector=app={app}")
    return [entry["ip"] for entry in pod["status"]["podIPs"]]


def node_addresses(cluster, position):
    listed = items(cluster, "nodes")[position]["status"]["addresses"]
    return [entry["address"] for entry in listed if entry["type"] == "InternalIP"]


def source_seen(cluster, address, port):
    """Connect from the client pod; return the source address that the server saw, or ``-``."""
    command = "exec", f"deployment/client-{cluster.addresses.name}", "--", "python3", "-c", CLIENT
    return cluster.kubectl(SCOPE, *command, address, str(port)).strip()


@pytest.fixture
def mirror(regions, deployed):
    """A server on each cluster's last node that replies with the client's address."""

    def deploy(cluster):
        server = workload.deployment(cluster, "mirror", 1, cluster.nodes[-1])
        server["spec"]["template"]["spec"]["containers"][0]["command"] = ["python3", "-c", SERVER]
        service = workload.service("mirror", "mirror", {})
        service["spec"]["ports"][0]["nodePort"] = 30080
        service["spec"] |= {"type": "NodePort", "externalTrafficPolicy": "Local"}
        service["spec"] |= {"ipFamilyPolicy": "PreferDualStack"}
        cluster.apply(server, service)
        workload.wait_for_pods(cluster)
        for address in node_addresses(cluster, -1):
            wait_for(lambda at=address: source_seen(cluster, at, 30080) != "-", "the node port")

    in_parallel(deploy, deployed.values())


def test_clusters_share_a_pod_cidr_and_reach_each_other_only_through_nodes(
    request, mirror, east, west, north
):
    families = 2 if "dual" in request.node.callspec.id else 1
    cidrs = [[node["spec"]["podCIDRs"] for node in items(one, "nodes")] for one in (east, north)]
    assert cidrs[0] == cidrs[1]
    assert [len(node) for node in cidrs[0]] == [families] * 2

    for family in range(families):
        client, server = (pod_addresses(east, app)[family] for app in ("client", "mirror"))
        assert source_seen(east, server, 8080) == client, "no NAT between a cluster's own nodes"

        for local, remote in ((east, north), (east, west), (west, north)):
            seen = source_seen(local, node_addresses(remote, -1)[family], 30080)
            assert seen == node_addresses(local, 0)[family], "masqueraded between clusters"

        # West has no second node, so only a route to another cluster could lead to this pod.
        assert ip_address(server) in ip_network(cidrs[0][1][family])
        assert source_seen(west, server, 8080) == "-"
