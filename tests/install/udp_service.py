"""A global Service with a UDP port and optional TCP ports, and its clients."""

import time
from contextlib import ExitStack, contextmanager
from itertools import groupby
from typing import NamedTuple

from testbed.install import workload
from testbed.install.load import FAILED, INTERVAL
from testbed.install.traffic import Traffic, holding, sending, sending_datagrams
from testbed.install.workload import SCOPE, deployment, service
from testbed.waiting import wait_for

from .declared import declared

NAME = "stats"
SERVER = """
import contextlib, socket, sys, threading
name, port = sys.argv[1].encode(), int(sys.argv[2])
datagrams = socket.socket(type=socket.SOCK_DGRAM)
datagrams.bind(("", port))
listener = socket.create_server(("", port))

def answer(client):
    with contextlib.suppress(OSError), client:
        client.send(name)
        while client.recv(1):
            client.send(name)

def accept():
    while True:
        threading.Thread(target=answer, args=listener.accept()[:1]).start()

threading.Thread(target=accept).start()
while True:
    datagrams.sendto(name, datagrams.recvfrom(64)[1])
"""


class Clients(NamedTuple):
    udp: Traffic
    open_tcp: Traffic
    new_tcp: Traffic


def manifests(cluster, tcp_ports):
    servers = deployment(cluster, NAME, 1)
    command = servers["spec"]["template"]["spec"]["containers"][0]["command"]
    command[command.index(workload.SERVER)] = SERVER
    stats = service(NAME, NAME, {"global": "true", "failover": "north,west"})
    [port] = stats["spec"]["ports"]
    others = [port | {"name": name} for name in tcp_ports]
    stats["spec"]["ports"] = [port | {"name": "datagrams", "protocol": "UDP"}, *others]
    return servers, stats


@contextmanager
def deployed_in(*clusters, tcp_ports=("stream",)):
    """Run one pod in each cluster. East's clients fail over to north, and then to west."""
    with ExitStack() as stack:
        for cluster in clusters:
            stack.enter_context(declared(cluster, *manifests(cluster, tcp_ports)))
        for cluster in clusters:
            workload.wait_for_pods(cluster)
        yield


def scale(cluster, replicas):
    cluster.kubectl(SCOPE, "scale", f"deployment/{NAME}", f"--replicas={replicas}")


@contextmanager
def connected(cluster, to):
    """Start all three clients once the route leads to cluster ``to``."""
    with sending(cluster, [NAME]) as new_tcp:
        new_tcp.settles({NAME: {to.name}}, within=90)
        with sending_datagrams(cluster, NAME) as udp, holding(cluster, NAME) as open_tcp:
            wait_until_only(udp, to)
            yield Clients(udp, open_tcp, new_tcp)


def wait_until_only(traffic, cluster):
    """Wait for three seconds in which no other cluster answers. UDP may lose datagrams."""

    def has_moved():
        now = time.monotonic()
        replies = {request.reply for request in traffic.between(now, now + 3)}
        return replies - {FAILED} == {cluster.name}

    wait_for(has_moved, f"replies from {cluster.name} alone")


def all_replies(traffic):
    return {request.reply for request in traffic.between(0, time.monotonic())}


def longest_silence(traffic):
    """Return the seconds that the longest series of unanswered requests took to send."""
    requests = traffic.between(0, time.monotonic())
    series = groupby(requests, lambda request: request.reply)
    return INTERVAL * max((len(list(lost)) for reply, lost in series if reply == FAILED), default=0)
