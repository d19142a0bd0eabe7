"""Without node agents, only the settings of clients and servers move an open connection."""

import pytest

from testbed.install import node_agents, outages
from testbed.install.stock import servers
from testbed.install.stock.scenarios import SERVICE, Site

from .diagnosis import diagnosed, pods_unreachable
from .open_connections import HOLDING, PATIENT, QUIET, stay_in_north

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


@pytest.fixture(scope="module")
def site(stock):
    with node_agents.switched(stock.values(), on=False):
        yield Site(stock)


@pytest.mark.covers("PM10")
def test_open_connections_stay_in_a_dark_region_and_resume_with_it(site):
    with site.connected() as clients:
        with outages.dark(site.north):
            site.wait_for_route(site.spare)
            clients.settle(site.spare, only=["http"])
            seen = clients.watch(QUIET / 2)
            diagnosed(site.local, pods_unreachable(site.north), "open ones stay")
            assert "open ones stay" in site.explained()
        clients.settle("north", only=PATIENT)
        assert not [name for name in HOLDING if site.spare in seen[name]]
        assert not clients.closed().keys() & set(PATIENT)


def test_open_connections_follow_neither_a_drain_nor_a_failback(site):
    with site.connected(close_after="2s") as clients:
        with site.drained("--wait") as result:
            assert "only new connections move in east, west" in " ".join(result["notes"])
            site.wait_for_route(site.spare)
            stay_in_north(clients)
        servers.add_local_pods(site.local, SERVICE)
        site.wait_for_route(site.client)
        stay_in_north(clients)


def test_clients_with_keepalives_leave_a_dark_region(site):
    with site.connected(tuned=True) as clients, outages.dark(site.north):
        clients.settle(site.spare)


def test_clients_of_servers_that_limit_the_age_of_a_connection_follow_a_drain(site):
    with site.connected(tuned=True) as clients, site.drained():
        clients.settle(site.spare, only=["grpc", "grpc-stream", "http", "http2"])
        clients.settle("north", only=["postgres", "redis"])
