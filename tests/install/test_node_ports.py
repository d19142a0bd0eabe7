"""Failover and traffic control through node ports, on clusters that share one pod CIDR."""

import json

import pytest

from testbed.install import outages, scenarios, workload, xds
from testbed.install.clusters import READY, RECOVERY, Cluster, in_parallel
from testbed.install.traffic import sending
from testbed.install.workload import HEALTHY, SCOPE, WEB, WITHOUT_EAST, WITHOUT_NORTH
from testbed.waiting import wait_for
from tests.install.diagnosis import diagnosed, pods_unreachable, zone_unreachable

from .releases import in_two_waves

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(900, func_only=True),
    pytest.mark.parametrize("regions", ["shared-cidr-dual"], indirect=True),
]

QUIET = 8
"""Seconds of observation, in which a wrong failover would have happened."""


def node_ports(cluster):
    """Return the node ports of the workload's companions, by UID."""
    get = "get", "services", "--selector=replicator.dev/companion=nodes", "--output=json"
    return {
        one["metadata"]["uid"]: [port["nodePort"] for port in one["spec"]["ports"]]
        for one in json.loads(cluster.kubectl(SCOPE, *get))["items"]
    }


def predicted(client, name, *command):
    report = json.loads(client.replicator(*command, f"--service=outage/{name}", "--output=json"))
    written = [row for row in report["items"] if row["output"] != "xds"]
    [row] = [row for row in written if row["clients_in"] == client.name]
    return set(row["after"])


def probed(cluster, name, status=0):
    """Return whether ``explain --probe`` connected, by zone."""
    words = "explain", f"outage/{name}", "--probe", "--output=json"
    report = json.loads(cluster.replicator(*words, statuses=(status,)))["probe"]
    return {one["zone"]: one["result"] == "accepted" for one in report["results"]}


def test_doctor_finds_no_problem_and_standby_paths_can_be_probed(traffic, deployed, east):
    def recovered():
        return "unreachable" not in east.replicator("doctor", statuses=(0, 1))

    wait_for(recovered, "the end of the recovery delays after earlier tests' outages", RECOVERY)
    for cluster in deployed.values():
        cluster.agree()
        cluster.replicator("doctor")
    assert probed(east, "local") == {"zone-2a": True, "zone-3a": True, "zone-3b": True}


def test_clients_reach_remote_pods_when_the_local_pods_die_with_or_without_agents(traffic, east):
    with scenarios.pods_die(east):
        traffic.settles(WITHOUT_EAST)
        traffic.holds(WITHOUT_EAST, 3)
    traffic.settles(HEALTHY)
    with scenarios.pods_die_without_agents(east):
        traffic.settles({"local": {"west", "north"}})
    traffic.settles(HEALTHY)


def test_kube_proxy_and_envoy_leave_a_dark_region_as_impact_predicts(
    traffic, measured, east, north
):
    assert predicted(east, "spread", "impact", "north") == WITHOUT_NORTH["spread"]
    everywhere = {xds.NAME: HEALTHY["spread"]}
    title = "Region goes dark (node ports, one pod CIDR in all clusters)"
    with sending(east, everywhere) as envoy:
        envoy.settles(everywhere)
        with measured(title, traffic, scenarios.timed(outages.dark(north)), worst=5) as start:
            traffic.settles(WITHOUT_NORTH)
            envoy.settles({xds.NAME: WITHOUT_NORTH["spread"]})
            assert traffic.failures(start), "the fault did not affect the client"
            diagnosed(east, pods_unreachable(north))
        with traffic.lossless():
            traffic.settles(HEALTHY, within=RECOVERY)


def test_a_rolling_update_loses_no_connection(traffic, west, north):
    def update(cluster):
        old = cluster.kubectl(SCOPE, "get", "pods", WEB, "--output=name").split()
        cluster.kubectl(SCOPE, "rollout", "restart", "deployments", WEB)
        cluster.kubectl(SCOPE, "wait", *old, "--for=delete", f"--timeout={READY}")

    with traffic.stays(HEALTHY):
        in_parallel(update, (west, north))


@pytest.mark.usefixtures("traffic")
def test_moving_the_only_pod_to_another_node_loses_no_connection(request, east, north):
    def run_on(node):
        deployment = workload.deployment(north, "moving", 1)
        deployment["spec"]["template"]["spec"]["nodeName"] = node.name
        north.apply(deployment)
        workload.wait_for_pods(north)

    service = workload.service("moving", "moving", {"global": "true"})
    for cluster in (east, north):
        cluster.apply(service)
        request.addfinalizer(lambda one=cluster: one.kubectl(SCOPE, "delete", "service/moving"))
    first, second = north.nodes
    run_on(first)
    request.addfinalizer(lambda: north.kubectl(SCOPE, "delete", "deployment/moving"))
    with sending(east, ["moving"]) as client:
        client.settles({"moving": {first.name}})
        with client.lossless():
            for node in (second, first):
                run_on(node)
                client.settles({"moving": {node.name}})
                client.holds({"moving": {node.name}}, 4)


@pytest.mark.covers("PM37")
def test_dead_or_replaced_agents_move_no_traffic_and_change_no_node_port(
    traffic, deployed, east, west, north
):
    before = [node_ports(cluster) for cluster in deployed.values()]
    with traffic.stays(HEALTHY):
        with outages.agents_down(north, abruptly=True):
            traffic.holds(HEALTHY, 2 * QUIET)
        outages.replace_agents(east, west, north)
        east.agree()
    assert all(before)
    assert [node_ports(cluster) for cluster in deployed.values()] == before


def test_a_drain_and_an_evacuation_lose_no_connection(traffic, east):
    with traffic.lossless():
        with outages.drained(east, "north", "--wait"):
            traffic.settles(WITHOUT_NORTH)
        traffic.settles(HEALTHY)
        with outages.drained(east, "east", "--evacuate", "--wait", status=1):  # Selectors stay.
            traffic.settles({"imported": {"west", "north"}})
        traffic.settles(HEALTHY)


def test_traffic_leaves_an_unreachable_zone_and_a_probe_names_it(traffic, east, west, north):
    spared, lost = north.nodes
    with scenarios.remote_zone_is_unreachable(north):
        traffic.settles(HEALTHY | {"remote": {west.addresses.name, spared.name}})
        connected = probed(east, "local", status=1)
        diagnosed(east, zone_unreachable(north, lost))
    assert connected == {west.addresses.zone: True, spared.zone: True, lost.zone: False}


def test_doctor_reports_advertised_pod_addresses_and_advertising_nodes_restores_traffic(
    traffic, deployed, east
):
    clusters = deployed.values()
    try:
        in_parallel(lambda one: one.install("--set=config.source.advertise=pods"), clusters)
        wait_for(lambda: not any(map(node_ports, clusters)), "the companions to go", RECOVERY)
        diagnosis = east.replicator("doctor", "--output=wide", statuses=(1,))
    finally:
        in_two_waves(Cluster.install, clusters)
        in_parallel(Cluster.wait_for_agents, clusters)
    assert "source.advertise" in diagnosis
    traffic.settles(HEALTHY, within=RECOVERY)
    assert all(probed(east, "local").values())
