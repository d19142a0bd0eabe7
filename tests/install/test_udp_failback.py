"""An open UDP socket follows a failover and the failback, without node agents."""

import time

import pytest

from testbed.install import workload
from testbed.install.load import FAILED
from testbed.install.traffic import sending_datagrams
from testbed.install.workload import SCOPE, deployment, service
from testbed.waiting import wait_for

from .declared import declared

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600, func_only=True)]

# The TCP listener is for the startup probe.
SERVER = """
import socket, sys
port = int(sys.argv[2])
datagrams = socket.socket(type=socket.SOCK_DGRAM)
datagrams.bind(("", port))
listener = socket.create_server(("", port))
while True:
    datagrams.sendto(sys.argv[1].encode(), datagrams.recvfrom(64)[1])
"""


def udp_workload(cluster, other_ports):
    servers = deployment(cluster, "stats", 1)
    command = servers["spec"]["template"]["spec"]["containers"][0]["command"]
    command[command.index(workload.SERVER)] = SERVER
    stats = service("stats", "stats", {"global": "true"})
    [port] = stats["spec"]["ports"]
    others = [port | {"name": name} for name in other_ports]
    stats["spec"]["ports"] = [port | {"name": "datagrams", "protocol": "UDP"}, *others]
    return servers, stats


def wait_until_only(traffic, cluster):
    """Wait for three seconds in which no other cluster answers. UDP may lose datagrams."""

    def has_moved():
        now = time.monotonic()
        replies = {request.reply for request in traffic.between(now, now + 3)}
        return replies - {FAILED} == {cluster.name}

    wait_for(has_moved, f"replies from {cluster.name} alone")


@pytest.mark.parametrize("tcp_ports", [[], ["stream"]], ids=["udp", "mixed"])
def test_an_open_socket_returns_after_the_only_local_pod_restarts(east, west, tcp_ports):
    with (
        declared(east, *udp_workload(east, tcp_ports)),
        declared(west, *udp_workload(west, tcp_ports)),
    ):
        workload.wait_for_pods(east)
        workload.wait_for_pods(west)
        with sending_datagrams(east, "stats") as traffic:
            wait_until_only(traffic, east)
            east.kubectl(SCOPE, "scale", "deployment/stats", "--replicas=0")
            wait_until_only(traffic, west)
            east.kubectl(SCOPE, "scale", "deployment/stats", "--replicas=1")
            wait_until_only(traffic, east)
