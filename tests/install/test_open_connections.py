"""Which connections of stock clients the node agents close, and which they leave alone.

These tests check where traffic goes.  ``python -m bench.outage_connections`` measures how soon.
"""

import pytest

from testbed.install import node_agents, outages
from testbed.install.clusters import in_parallel
from testbed.install.stock import servers
from testbed.install.stock.scenarios import Site

from .open_connections import CHECKS, HOLDING, QUIET, all_in, stay_in_north

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


@pytest.fixture
def site(with_node_agents):
    return Site(with_node_agents)


@pytest.mark.parametrize("client", ["east", "west"])
@pytest.mark.parametrize("check", CHECKS)
def test_open_connections_to_pod_addresses(with_node_agents, check, client):
    check(Site(with_node_agents, client))


def test_a_drain_without_the_flag_closes_only_the_connections_of_an_annotated_service(site):
    with (
        site.connected(close_after="2s") as clients,
        site.connected("other") as bystanders,
        site.drained("--wait"),
    ):
        clients.settle(site.spare)
        stay_in_north(bystanders)


def test_connections_of_a_service_marked_never_outlast_a_drain_with_a_closing_delay(site):
    with (
        site.connected(close_after="never") as exempt,
        site.connected("other") as others,
        site.drained("--close-connections-after=2s"),
    ):
        others.settle(site.spare)
        stay_in_north(exempt)


def test_an_invalid_closing_delay_closes_no_connection_in_a_drain(site):
    with site.connected(close_after="soon") as clients, site.drained():
        site.wait_for_route(site.spare)
        stay_in_north(clients)


def test_an_undrain_within_the_delay_cancels_the_closing(site):
    with site.connected(close_after="25s") as clients:
        with site.drained():
            site.wait_for_route(site.spare)
        assert clients.watch(25) == all_in("north")
        stay_in_north(clients)


def test_connections_of_a_service_marked_never_resume_after_an_outage(site):
    with site.connected(close_after="never") as exempt, site.connected("other") as others:
        with outages.dark(site.north):
            others.settle(site.spare)
            site.wait_for_route(site.spare)
            seen = exempt.watch(QUIET / 2)
        exempt.settle("north", only=HOLDING)
        assert not [name for name in HOLDING if site.spare in seen[name]]
        assert not exempt.closed().keys() & set(HOLDING)


def test_connections_resume_after_the_outage_of_the_only_cluster_of_a_service(site):
    with site.connected(only_north=True) as clients, site.connected("other") as others:
        with outages.dark(site.north):
            others.settle(site.spare)
            clients.watch(QUIET / 2)
        clients.settle("north", only=HOLDING)
        assert not clients.closed().keys() & set(HOLDING)


def test_a_graceful_rollout_of_the_servers_closes_no_connection(site):
    with site.connected(close_after="2s") as clients, servers.rolled_out(site.north):
        stay_in_north(clients)


def test_replacing_all_agents_closes_no_connection(site):
    with site.connected(close_after="2s") as clients:
        outages.replace_agents(*site.clusters.values())
        stay_in_north(clients)


def test_replaced_node_agents_close_no_connection_and_still_act_in_an_outage(site):
    with site.connected(close_after="2s") as clients:
        in_parallel(node_agents.replace, site.clusters.values())
        stay_in_north(clients)
        with outages.dark(site.north):
            clients.settle(site.spare)


def test_the_death_of_the_remote_agents_closes_no_connection(site):
    with (
        site.connected(close_after="2s") as clients,
        outages.agents_down(site.north, abruptly=True),
    ):
        assert clients.watch(QUIET) == all_in("north")
        stay_in_north(clients)
