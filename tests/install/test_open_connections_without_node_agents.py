"""Without node agents, only the settings of clients and servers move an open connection."""

import time

import pytest

from testbed.install import node_agents, outages
from testbed.install.scenarios import timed
from testbed.install.stock import servers
from testbed.install.stock.scenarios import SERVICE, Site

from .diagnosis import diagnosed, pods_unreachable
from .open_connections import HOLDING, PATIENT, QUIET, stay_in_north

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


@pytest.fixture(scope="module")
def site(stock):
    with node_agents.switched(stock.values(), on=False):
        yield Site(stock)
    # Conntrack keeps the connections that clients abandoned in an outage for five minutes, and a
    # later test's drain would wait for them. conntrack exits with 1 if nothing matches.
    east = stock["east"]
    delete = f"conntrack --delete --orig-src {servers.address(east, 'clients')} || [ $? = 1 ]"
    east.run("ip", "netns", "exec", east.addresses.namespace, "sh", "-c", delete)


@pytest.mark.covers("PM10")
def test_open_connections_stay_in_a_dark_region_and_resume_with_it_unless_they_have_keepalives(
    site, measured
):
    with site.connected() as clients, site.connected("tuned", tuned=True) as tuned:
        with site.requesting() as newcomer, timed(outages.dark(site.north)) as start:
            dark_since = time.monotonic()
            site.wait_for_route(site.spare)
            clients.settle(site.spare, only=["http"])
            seen = clients.watch(QUIET / 2)
            diagnosed(site.local, pods_unreachable(site.north), "open ones stay")
            assert "open ones stay" in site.explained()
            tuned.settle(site.spare)
            measured.moved("Without node agents, a region goes dark", tuned, start, site.spare)
            assert newcomer.failures(dark_since), "a stuck handshake moved without a node agent"
        clients.settle("north", only=PATIENT)
        assert not [name for name in HOLDING if site.spare in seen[name]]
        assert not clients.closed().keys() & set(PATIENT)


def test_open_connections_follow_no_drain_or_failback_unless_their_server_limits_their_age(
    site, measured
):
    with site.connected(close_after="2s") as clients, site.connected("tuned", tuned=True) as tuned:
        start, aged = time.monotonic(), ["grpc", "grpc-stream", "http", "http2"]
        with site.drained("--wait") as result:
            assert "only new connections move in east, west" in " ".join(result["notes"])
            site.wait_for_route(site.spare)
            stay_in_north(clients)
            tuned.settle(site.spare, only=aged)
            measured.moved("Without node agents, a drain", tuned, start, site.spare, only=aged)
            tuned.settle("north", only=["postgres", "redis"])
        servers.add_local_pods(site.local, SERVICE)
        site.wait_for_route(site.client)
        stay_in_north(clients)
