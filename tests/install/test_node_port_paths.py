"""The path of a connection through a node port, for each protocol and IP family."""

import json
import sys
from dataclasses import replace
from ipaddress import ip_address

import pytest

from testbed.install import additions, outages, workload
from testbed.install.clusters import in_parallel
from testbed.install.workload import SCOPE
from testbed.waiting import wait_for

from .dead_pod import only_the_dead_pod_loses_its_traffic

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(900, func_only=True),
    pytest.mark.parametrize("regions", ["shared-cidr-dual"], indirect=True),
]

SERVER = """
import socket, sys, threading
def reply(source):
    return f"{sys.argv[1]} {source[0].removeprefix('::ffff:')}".encode()
def serve_udp():
    while True:
        source = udp.recvfrom(64)[1]
        udp.sendto(reply(source), source)
udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
udp.bind(("", 8080))
threading.Thread(target=serve_udp).start()
tcp = socket.create_server(("", 8080), family=socket.AF_INET6, dualstack_ipv6=True)
while True:
    client, source = tcp.accept()
    client.send(reply(source))
    client.close()
"""
CLIENT = """
import socket, sys
protocol, address = sys.argv[1:]
family = socket.AF_INET6 if ":" in address else socket.AF_INET
for _ in range(100):
    with socket.socket(family, socket.SOCK_DGRAM if protocol == "UDP" else socket.SOCK_STREAM) as s:
        s.settimeout(2)
        try:
            s.connect((address, 80))
            if protocol == "UDP":
                s.send(b"?")
            print(s.recv(128).decode())
        except OSError:
            print("failed -")
            break
"""
PROTOCOLS = "TCP", "UDP"


@pytest.fixture
def echo(deployed):
    """A global Service and an import whose pods reply with their cluster and the source address."""

    def deploy(cluster):
        server = workload.deployment(cluster, "echo", 1, cluster.nodes[-1])
        [container] = server["spec"]["template"]["spec"]["containers"]
        container["command"] = ["python3", "-S", "-c", SERVER, cluster.name]
        spread = workload.service("echo", "echo", {"global": "true", "affinity": "none"})
        exported = workload.service("echo-import", "echo", {})
        ports = [
            {"name": one.lower(), "protocol": one, "port": 80, "targetPort": 8080}
            for one in PROTOCOLS
        ]
        for service in (spread, exported):
            service["spec"] |= {"ipFamilyPolicy": "RequireDualStack", "ports": ports}
        spread["spec"]["type"] = "NodePort"  # its own node port would forward to a third cluster
        export = {"apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceExport"}
        cluster.apply(server, spread, exported, export | {"metadata": exported["metadata"]})
        workload.wait_for_pods(cluster)
        outages.forget_probe_results(cluster)

    def delete(cluster):
        deployment = f"deployment/echo-{cluster.nodes[-1].name}"
        services = "service/echo", "service/echo-import", "serviceexport/echo-import"
        cluster.kubectl(SCOPE, "delete", deployment, *services)

    in_parallel(deploy, deployed.values())
    yield deployed
    in_parallel(delete, deployed.values())


def service_addresses(cluster):
    """Return the IPv4 and IPv6 addresses of the global Service and of the import."""

    def get(name, field):
        output = f"--output=jsonpath={{.spec.{field}}}"
        return json.loads(cluster.kubectl(SCOPE, "get", name, "--ignore-not-found", output) or "[]")

    wait_for(lambda: len(get("serviceimport/echo-import", "ips")) == 2, "a dual-stack import")
    return get("service/echo", "clusterIPs") + get("serviceimport/echo-import", "ips")


def replies(cluster, protocol, address):
    """Return each answering cluster with the source address that it saw."""
    command = *workload.in_client_network(cluster), sys.executable, "-I", "-S", "-c", CLIENT
    return {tuple(line.split()) for line in cluster.run(*command, protocol, address).splitlines()}


def assert_one_hop(cluster, protocol, address, names):
    wait_for(
        lambda: {name for name, _ in replies(cluster, protocol, address)} == names,
        f"all clusters to answer {protocol} to {address} from {cluster.name}",
    )
    node = str(ip_address(replace(cluster.addresses, six=":" in address).node))
    remote = {one for one in replies(cluster, protocol, address) if one[0] != cluster.name}
    assert remote == {(name, node) for name in names - {cluster.name}}, (protocol, address)


def test_tcp_and_udp_over_ipv4_and_ipv6_cross_only_one_cluster_boundary(echo):
    """After a second hop, the pod would see a node of the cluster in the middle."""
    for cluster in echo.values():
        for address in service_addresses(cluster):
            for protocol in PROTOCOLS:
                assert_one_hop(cluster, protocol, address, set(echo))


def test_only_the_node_port_of_a_dead_pod_loses_its_traffic(deployed, traffic, measured):
    with additions.twenty_services(deployed.values()):
        only_the_dead_pod_loses_its_traffic(deployed, traffic, measured)
