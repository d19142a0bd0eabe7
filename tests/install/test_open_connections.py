"""Which connections of stock clients the node agents close, and which they leave alone."""

import re
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from testbed.install import node_agents, outages
from testbed.install.clusters import NAMESPACE, PORT, RESTRICTED, in_parallel
from testbed.install.stock import outages as stock_outages
from testbed.install.stock import servers
from testbed.install.stock.results import CLIENTS, IDLE_CLIENTS
from testbed.install.stock.scenarios import SERVICE, Site
from testbed.nodes import faults
from testbed.waiting import wait_for

from . import open_connections
from .diagnosis import diagnosed, eventually_diagnosed, pods_unreachable
from .open_connections import PATIENT, QUIET, all_in, stay_in_north

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


@pytest.fixture
def site(with_node_agents):
    return Site(with_node_agents)


@pytest.mark.parametrize(
    ("check", "client"),
    [  # The other tests cover outages and drains behind east's nftables. West uses iptables.
        (open_connections.leave_a_dark_region, "west"),
        (open_connections.follow_a_drain_with_a_closing_delay, "west"),
        (open_connections.follow_a_failback_while_another_service_stays, "west"),
        (open_connections.follow_a_failback_while_another_service_stays, "east"),
        (open_connections.come_home_by_default, "east"),
    ],
)
def test_open_connections_to_pod_addresses(with_node_agents, measured, check, client):
    check(Site(with_node_agents, client), measured)


def test_pools_leave_unready_local_pods_only_once_none_is_ready_and_return_later(site, measured):
    with site.connected(), servers.gated_pod(site.local, site.client) as fail_first:
        servers.add_local_pods(site.local, SERVICE, servers.GATED)
        time.sleep(QUIET)  # The failback ends.
        with (
            site.running(site.client) as clients,
            servers.gated_pod(site.local, servers.SECOND) as fail_second,
        ):
            fail_first()
            assert clients.watch(40) == all_in(site.client)
            clients.assert_undisturbed(site.client)
            start = time.monotonic()
            fail_second()
            clients.settle("north")
            title = "All local pods turn unready, no annotation"
            measured.moved(title, clients, start, "north", worst=50)
            open_connections.come_home(site, clients, measured, "after a failover")


def test_pools_leave_a_cluster_that_a_new_failover_list_forbids(site, measured):
    with site.connected() as clients:
        start = time.monotonic()
        failover = f"replicator.dev/failover={site.spare}"
        site.local.kubectl(servers.SCOPE, "annotate", "--overwrite", "service", SERVICE, failover)
        clients.settle(site.spare)
        measured.moved("A new failover list, no annotation", clients, start, site.spare, worst=50)


def test_an_idle_node_agent_stays_under_60_mib(site):
    node_agents.replace(site.local)
    time.sleep(QUIET)
    for pod in node_agents.pods(site.local):
        status = Path(f"/proc/{site.local.pod_pid(NAMESPACE, pod)}/status").read_text()
        assert int(re.search(r"VmRSS:\s+(\d+) kB", status)[1]) < 60 * 1024


def test_a_drain_without_the_flag_closes_only_the_connections_of_a_valid_annotation(site):
    with (
        site.connected(close_after="2s") as clients,
        site.connected("other") as bystanders,
        site.connected("invalid", close_after="soon") as mistaken,
        site.drained("--wait") as result,
    ):
        rows = {row["service"]: row for row in result["connections"]["east"]["items"]}
        assert rows.keys() == {"stock/other", "stock/invalid"}
        assert rows["stock/other"]["stay"] == "no closing delay is set"
        assert rows["stock/other"]["connections"] == len(CLIENTS)
        clients.settle(site.spare)
        site.wait_for_route(site.spare, "invalid")
        stay_in_north(bystanders, mistaken)
        assert "soon" in site.local.replicator("doctor", "-o", "wide", statuses=(0, 1))
        assert "soon" in site.local.kubectl(servers.SCOPE, "get", "events")


def test_connections_of_a_service_marked_never_outlast_a_drain_with_a_closing_delay(site):
    with (
        site.connected(close_after="never") as exempt,
        site.connected("other") as others,
        site.drained("--close-connections-after=2s"),
    ):
        others.settle(site.spare)
        stay_in_north(exempt)


def test_an_undrain_within_the_delay_cancels_the_closing(site):
    with site.connected(close_after="25s") as clients:
        with site.drained():
            site.wait_for_route(site.spare)
        assert clients.watch(25) == all_in("north")
        stay_in_north(clients)


def test_connections_resume_after_an_outage_if_marked_never_or_without_another_cluster(site):
    with (
        site.connected(close_after="never") as exempt,
        site.connected("single", only_north=True) as stranded,
        site.connected("other") as others,
    ):
        since = datetime.now(UTC)
        with outages.dark(site.north):
            others.settle(site.spare)
            site.wait_for_route(site.spare)
            seen = exempt.watch(QUIET / 2)
            diagnosed(site.local, pods_unreachable(site.north), "stock/single", "as a last resort")
        assert not [name for name in PATIENT if site.spare in seen[name]]
        for clients in (exempt, stranded):
            clients.settle("north", only=PATIENT)
            assert not clients.closed().keys() & set(PATIENT)
        assert node_agents.closed_services(site.local, since) == {"stock/other"}


def test_a_graceful_rollout_of_the_servers_closes_no_connection(site):
    with site.connected(close_after="2s") as clients, servers.rolled_out(site.north):
        stay_in_north(clients)


def test_dead_or_replaced_agents_and_node_agents_close_no_connection_until_an_outage(site):
    with site.connected(close_after="2s") as clients:
        with outages.agents_down(site.north, abruptly=True):
            assert clients.watch(QUIET) == all_in("north")
            stay_in_north(clients)
        outages.replace_agents(*site.clusters.values())
        stay_in_north(clients)
        in_parallel(node_agents.replace, site.clusters.values())
        stay_in_north(clients)
        with outages.dark(site.north):
            clients.settle(site.spare)


def test_a_verdict_that_only_the_agents_see_closes_nothing_and_doctor_says_so(site):
    with site.connected() as clients:  # This can replace the agents, and so their addresses.
        agents = ", ".join(pod["status"]["podIP"] for pod in site.local.agent_pods().values())
        probes = f"{faults.entering(site.north.addresses.index)} ip saddr {{ {agents} }}"
        with faults.dropped(probes, except_port=PORT):
            site.wait_for_route(site.spare)
            kept = f"node agents keep {len(CLIENTS)} connections to north"
            eventually_diagnosed(site.local, kept, "backends answer")
            stay_in_north(clients)


@pytest.mark.parametrize("idle", [False, True], ids=["busy", "idle"])
@pytest.mark.parametrize(
    "fault",
    [
        stock_outages.firewall_admits_only_clients,
        stock_outages.path_drops_new_connections,
        stock_outages.terminating_pod_stops_listening,
    ],
)
def test_working_connections_survive_a_fault_that_fails_the_probes(site, fault, idle):
    everyone = dict.fromkeys(IDLE_CLIENTS if idle else CLIENTS, True)
    assert stock_outages.survivors(site, fault, idle=idle) == everyone


def test_idle_connections_to_a_dark_region_are_closed(site):
    since = datetime.now(UTC)
    survivors = stock_outages.survivors(site, lambda at: outages.dark(at.north), idle=True)
    assert survivors == dict.fromkeys(IDLE_CLIENTS, False)
    assert node_agents.closed_services(site.local, since) == {"stock/main"}


def test_connections_to_a_blocked_service_move_to_another_region(site, measured):
    with site.connected() as clients, stock_outages.service_is_blocked(site) as start:
        clients.settle(site.spare)
        measured.moved("A service is blocked", clients, start, site.spare)


def test_connections_to_a_dead_pod_move_to_another_pod_of_its_region(site, measured):
    with site.connected() as clients, stock_outages.pod_dies(site) as start:
        clients.settle(servers.SECOND)
        measured.moved("A pod is dead", clients, start, servers.SECOND)


def test_nodes_whose_pod_security_level_forbids_node_agents_are_named_and_not_counted(site):
    east, label = site.local, ("label", "--overwrite", "namespace", NAMESPACE)
    uncovered = (
        f"on nodes {', '.join(sorted(node.name for node in east.nodes))}: no node agent runs"
    )
    with site.connected():
        try:
            east.kubectl(*label, RESTRICTED)
            east.agents("delete", "pods", node_agents.PODS)
            wait_for(
                lambda: uncovered in east.replicator("doctor", "-o", "wide", statuses=(0, 1)),
                "doctor",
                120,
            )
            shown = site.explained()
            assert "are unknown: no node agent runs" in shown
            assert "Open connections: none" not in shown
            closing = "drain", "north", "--wait", "--close-connections-after=0s"
            assert "only partly drained" in east.replicator(*closing, statuses=(1,))
        finally:
            east.replicator("undrain", "north")
            east.kubectl(*label, node_agents.PRIVILEGED)
            east.agents("rollout", "restart", node_agents.DAEMON_SET)
            node_agents.replace(east)


def test_node_agents_that_are_removed_during_a_closing_leave_no_rules(site):
    east = site.local

    def tables():
        dump = "nft", "list", "tables"
        return "".join(east.run("ip", "netns", "exec", one.namespace, *dump) for one in east.nodes)

    with site.connected(), outages.dark(site.north):
        wait_for(lambda: "inet replicator" in tables(), "the rules of a closing")
        east.agents("delete", node_agents.DAEMON_SET, "--cascade=foreground")
        assert "inet replicator" not in tables()
    node_agents.switch(east, on=True)
