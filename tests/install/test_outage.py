"""What a client in east sees when a region, a path, an agent or an API server fails."""

import time
from contextlib import ExitStack

import pytest

from testbed.install import outages, scenarios
from testbed.install.clusters import RECOVERY
from testbed.install.load import FAILED
from testbed.install.scenarios import timed
from testbed.install.workload import (
    HEALTHY,
    SCOPE,
    WEB,
    WITHOUT_NORTH,
    pod_status,
    remote_nodes,
    routes,
)
from testbed.nodes import faults
from testbed.waiting import wait_for
from tests.install.diagnosis import (
    diagnosed,
    eventually_diagnosed,
    pods_unreachable,
    zone_unreachable,
)

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

QUIET = 8
"""Seconds of observation, in which a wrong failover would have happened."""


def fails_over(traffic, expected=WITHOUT_NORTH):
    start = time.monotonic()
    traffic.settles(expected)
    failed = traffic.failures(start)
    assert failed, "the fault did not affect the client"
    assert "local" not in {request.service for request in failed}


def all_remote_pods_are_ready(east):
    slices = "endpointslices", "--selector=kubernetes.io/service-name=remote"
    ready = "--output=jsonpath={.items[*].endpoints[*].conditions.ready}"
    return east.kubectl(SCOPE, "get", *slices, ready).split() == ["true"] * 4


@pytest.mark.covers("PM31")
def test_traffic_leaves_a_dark_region_stays_out_with_new_agents_and_returns(
    traffic, east, west, north
):
    with outages.dark(north):
        fails_over(traffic)
        diagnosed(east, pods_unreachable(north))
        with traffic.stays(WITHOUT_NORTH):
            outages.replace_agents(east, west)
        diagnosed(east, pods_unreachable(north))
        assert "north" in east.replicator("explain", "outage/spread")
    with traffic.lossless():
        traffic.settles(HEALTHY, within=RECOVERY)


def north_is_avoided_and_reported(traffic, east, north):
    fails_over(traffic)
    with traffic.stays(WITHOUT_NORTH):
        assert "unreachable" in east.replicator("explain", "outage/spread")
        diagnosed(east, pods_unreachable(north))


def test_traffic_avoids_a_cluster_that_can_receive_but_not_send_and_returns(traffic, east, north):
    with outages.one_way_loss(north):
        north_is_avoided_and_reported(traffic, east, north)
    with traffic.lossless():
        traffic.settles(HEALTHY, within=RECOVERY)


def test_traffic_avoids_a_cut_pod_network_and_does_not_return_while_it_flaps(
    traffic, measured, east, north
):
    """West needs both its pods: a recovery delay removes at most half of the endpoints."""
    wait_for(lambda: all_remote_pods_are_ready(east), "the end of earlier delays", RECOVERY)
    with measured("Pod network is cut", traffic, timed(outages.pod_network_cut(north)), worst=5):
        north_is_avoided_and_reported(traffic, east, north)
        assert "east" in east.replicator("peers", "--at=north"), "the agents stay linked"
    with traffic.stays(WITHOUT_NORTH):
        for _ in range(3):
            traffic.holds(WITHOUT_NORTH, 3)
            with outages.pod_network_cut(north):
                traffic.holds(WITHOUT_NORTH, 4)


@pytest.mark.covers("PM16")
def test_a_region_whose_agents_die_keeps_its_traffic_and_new_agents_can_drain_it(
    traffic, east, west, north
):
    """The new agents know north only from its slices."""
    with traffic.lossless(), ExitStack() as outage:
        with traffic.stays(HEALTHY):
            outage.enter_context(outages.agents_down(north, abruptly=True))
            traffic.holds(HEALTHY, 2 * QUIET)
            diagnosed(east, "peer north")
            outages.replace_agents(east, west)
        with outages.drained(east, "north"):
            traffic.settles(WITHOUT_NORTH)
        traffic.settles(HEALTHY)
        with traffic.stays(HEALTHY):
            outage.close()


@pytest.mark.covers("PM29")
def test_a_drain_survives_the_replacement_of_every_agent(traffic, east, west, north):
    with traffic.lossless(), outages.drained(east, "north", "--reason=maintenance"):
        traffic.settles(WITHOUT_NORTH)
        with traffic.stays(WITHOUT_NORTH):
            outages.replace_agents(east, west, north)
            east.agree()
        assert "maintenance" in east.replicator("history")


@pytest.mark.covers("PM31")
def test_traffic_leaves_an_unreachable_zone_and_returns_with_it(traffic, east, west, north):
    spared, lost = north.nodes
    without_zone = HEALTHY | {"remote": {west.addresses.name, spared.name}}
    with scenarios.remote_zone_is_unreachable(north):
        fails_over(traffic, without_zone)
        with traffic.stays(without_zone):
            diagnosed(east, zone_unreachable(north, lost))
            outages.replace_agents(east)
        ready = pod_status(north, "web", 'conditions[?(@.type=="Ready")].status')
    with traffic.lossless():
        traffic.settles(HEALTHY | remote_nodes(west, north), within=RECOVERY)
    assert ready == ["True", "True"]


def test_one_dead_pod_does_not_take_its_zone_or_region_out(traffic, east, west):
    """The pod stays Ready, and shares its node with the only other pod of west."""
    for address in pod_status(west, "web", "podIP"):
        with faults.cut_off(west.addresses.index, f"ip daddr {address}"):
            fails_over(traffic, HEALTHY)
            with traffic.stays(HEALTHY, then=QUIET):
                eventually_diagnosed(east, "west", address)
        wait_for(lambda: all_remote_pods_are_ready(east), "the pod's return", RECOVERY)


def has_unverified_clusters(east):
    return "has accepted a probe" in east.replicator("doctor", "-o", "wide", statuses=(0, 1))


def test_probes_that_are_blocked_from_the_start_fail_no_connection(traffic, east, north):
    [client] = pod_status(east, "client", "podIP")
    probes = f"{faults.leaving(east.addresses.index)} ip saddr != {client} tcp dport 8080"
    # Only the local pods have answered. A service without any has nowhere better to go.
    at_home = routes() | {"remote": HEALTHY["remote"]}
    with traffic.lossless():
        with ExitStack() as stack:
            with outages.agents_down(east):
                outages.delete_checkpoint(east)
                stack.enter_context(faults.dropped(probes))
            traffic.settles(at_home)
            traffic.holds(at_home, QUIET)
            assert "never_answered" in east.replicator("doctor", "--output=json", statuses=(1,))
        traffic.settles(HEALTHY)
    # Until then, the next test's outage could not be detected.
    wait_for(lambda: not has_unverified_clusters(east), "the first accepted probes")


@pytest.mark.covers("PM14")
def test_an_isolated_cluster_fails_open_without_pods_and_uses_its_own_while_they_terminate(
    traffic, east, north
):
    at_home = {name: {"east"} for name in ("local", "spread", "imported")}
    with outages.dark(east), outages.pods_not_replaced(east):
        traffic.settles(routes() | {"remote": {FAILED}})
        assert all_remote_pods_are_ready(east)
        diagnosed(east, "outage/remote", "as a last resort")
        traffic.holds(at_home, 5)  # Fallback endpoints are rewritten after those in use.
        with traffic.stays(at_home, then=QUIET):
            east.kubectl(SCOPE, "delete", "pods", WEB, "--grace-period=600", "--wait=false")
        assert pod_status(east, "web", "phase").count("Pending") == 2, "no replacement runs"
        diagnosed(east, pods_unreachable(north), "as a last resort")


@pytest.mark.covers("PM23")
def test_a_failover_needs_the_local_api_server_but_persists_through_its_next_outage(
    traffic, east, west, north
):
    with ExitStack() as stack:
        with outages.api_server_down(east):
            stack.enter_context(outages.dark(north))
            traffic.holds({"remote": {"west", FAILED}, "local": {"east"}}, QUIET)
            # East's own CLI needs its API server, so the operator asks through west.
            diagnosed(west, pods_unreachable(north), "east: the leader cannot read its Lease")
        traffic.settles(WITHOUT_NORTH)
        diagnosed(east, pods_unreachable(north))
        with traffic.stays(WITHOUT_NORTH, then=QUIET):
            with outages.api_server_down(east):
                traffic.holds(WITHOUT_NORTH, 2 * QUIET)
            east.wait_for_agents()
