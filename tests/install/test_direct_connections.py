"""Stock clients that reach pods through Traefik or a headless name, instead of kube-proxy.

The servers' own sockets are the oracle for counts.
"""

import json

import pytest

from testbed.install import outages
from testbed.install.stock import outages as stock_outages
from testbed.install.stock import servers
from testbed.install.stock.results import CLIENTS
from testbed.install.stock.scenarios import Site
from testbed.waiting import wait_for

from .direct_checks import (
    CHECKS,
    CLOSING,
)
from .open_connections import come_home_by_default, stay_in_north

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


@pytest.mark.parametrize("via", ["ingress", "headless"])
@pytest.mark.parametrize("check", CHECKS)
def test_direct_connections_to_pod_addresses(with_node_agents, measured, check, via):
    check(Site(with_node_agents, via=via), measured)


def test_the_connections_of_a_gateway_come_home_by_default(with_node_agents, measured):
    come_home_by_default(Site(with_node_agents, via="ingress"), measured)


def test_an_open_round_robin_channel_stops_calling_a_dark_region(with_node_agents):
    site = Site(with_node_agents, via="headless")
    with site.connected():
        site.local.kubectl(servers.SCOPE, "annotate", "service/main", "replicator.dev/failover-")
        wait_for(lambda: len(site.resolved()) == 2, "both regions in the name", 90)
        with site.running(None) as clients:
            wait_for(lambda: clients.watch(2)["grpc-balanced"] == {"north", "west"}, "both regions")
            with outages.dark(site.north):
                clients.settle("west", only=["grpc-balanced"])


def test_working_direct_connections_survive_a_firewall_that_blocks_only_probes(with_node_agents):
    site, fault = Site(with_node_agents, via="ingress"), stock_outages.firewall_admits_only_clients
    with site.connected() as clients, fault(site):
        site.wait_for_route(site.spare)
        seen = clients.watch(stock_outages.QUIET)
        streams = "grpc-stream", "http-stream", "websocket", "postgres", "redis"
        assert {name: seen[name] for name in streams} == {name: {"north"} for name in streams}
        assert not clients.closed().keys() & streams


def test_direct_connections_stay_while_another_service_uses_the_pod(with_node_agents):
    site = Site(with_node_agents, via="headless")
    with site.connected() as clients, site.connected("other"):
        service = "--service=stock/main"
        try:
            words = "drain", "north", service, "--close-connections-after=0s", "--output=json"
            drained = site.local.replicator(*words, "--wait", "--timeout=20s", statuses=(1,))
            rows = json.loads(drained)["connections"]["east"]["items"]
            # Flows that earlier tests have left can stay for other reasons, in rows of their own.
            assert all(row["stay"] for row in rows), drained
            reason = "shared with stock/other: the route uses the endpoint"
            [row] = (row for row in rows if row["stay"] == reason)
            assert row["connections"] >= 2 * len(CLIENTS) - 2  # aiohttp may be reconnecting.
            assert not clients.closed()
        finally:
            site.local.replicator("undrain", "north", service)


def test_peers_of_a_member_stay_in_a_drain_although_a_client_service_lists_it(with_node_agents):
    site = Site(with_node_agents)
    with (
        site.connected("other") as clients,
        servers.as_member(with_node_agents[site.spare]),  # A drain fails if north has the only one.
        servers.as_member(site.north) as name,
        site.running("north", host=name) as peers,
        site.drained(*CLOSING) as result,
    ):
        [row] = result["connections"]["east"]["items"]
        assert row["stay"] == "members of a database keep their connections"
        assert "no connection to north remains open in west" in result["notes"]
        clients.settle(site.spare)
        stay_in_north(peers)
