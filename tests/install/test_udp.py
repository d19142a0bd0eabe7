"""UDP follows the route without node agents, and takes nothing from a Service's TCP ports."""

import pytest

from testbed.install import outages
from testbed.install.traffic import sending_datagrams

from . import udp_service
from .udp_service import NAME, all_replies, scale, wait_until_only

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600, func_only=True)]


@pytest.mark.parametrize("tcp_ports", [[], ["stream"]], ids=["udp", "mixed"])
def test_an_open_socket_returns_after_the_only_local_pod_restarts(east, west, tcp_ports):
    with (
        udp_service.deployed_in(east, west, tcp_ports=tcp_ports),
        sending_datagrams(east, NAME) as traffic,
    ):
        wait_until_only(traffic, east)
        scale(east, 0)
        wait_until_only(traffic, west)
        scale(east, 1)
        wait_until_only(traffic, east)


@pytest.mark.usefixtures("recovered")
def test_the_tcp_port_fails_over_while_no_agent_runs(east, west):
    with udp_service.deployed_in(east, west), udp_service.connected(east, to=east) as clients:
        east.agree()
        with outages.agents_down(east):
            scale(east, 0)
            clients.new_tcp.settles({NAME: {"west"}})
        wait_until_only(clients.udp, west)


@pytest.mark.usefixtures("recovered")
def test_a_drain_and_a_failback_move_udp_and_keep_an_open_tcp_connection(east, west, north):
    with udp_service.deployed_in(east, west, north):
        scale(east, 0)
        with udp_service.connected(east, to=north) as clients, clients.new_tcp.lossless():
            with outages.drained(east, "north"):
                wait_until_only(clients.udp, west)
                clients.new_tcp.settles({NAME: {"west"}})
            wait_until_only(clients.udp, north)
            scale(east, 1)
            wait_until_only(clients.udp, east)
            clients.new_tcp.settles({NAME: {"east"}})
            assert all_replies(clients.open_tcp) == {"north"}
