"""What a client in east sees when a pod, a service, a zone or a part of the packets fails."""

import time

import pytest

from testbed.install import additions, outages, partial_outages, scenarios, xds
from testbed.install.additions import BACKED, DATABASES, ORDERED, PRIMARY, REMOTE_DATABASE, SOLO
from testbed.install.clusters import RECOVERY
from testbed.install.partial_outages import SUPPLIED, WITH_LEADER
from testbed.install.scenarios import timed
from testbed.install.traffic import sending
from testbed.install.workload import HEALTHY, WITHOUT_NORTH, pod_status
from testbed.nodes import faults
from testbed.waiting import wait_for
from tests.install.dead_pod import only_the_dead_pod_loses_its_traffic
from tests.install.diagnosis import diagnosed, zone_unreachable

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

READY = 'conditions[?(@.type=="Ready")].status'


def test_only_a_blocked_service_and_only_a_dead_pod_lose_their_traffic_among_twenty_services(
    deployed, traffic, measured, east, north
):
    everywhere, without_north = {SOLO: HEALTHY["spread"]}, {SOLO: {"east", "west"}}
    title = "One of 20 services in use is blocked in a reachable region"
    with additions.twenty_services(deployed.values()):
        with sending(east, everywhere) as solo, traffic.stays(HEALTHY):
            solo.settles(everywhere)
            with measured(
                title, solo, partial_outages.service_is_blocked(north), worst=15
            ) as start:
                solo.settles(without_north)
                assert solo.failures(start), "the fault did not affect the client"
                with solo.stays(without_north):
                    diagnosed(east, "cluster north: outage/solo no longer accepts probes")
            with solo.lossless():
                solo.settles(everywhere, within=RECOVERY)
        only_the_dead_pod_loses_its_traffic(deployed, traffic)


@pytest.mark.covers("PM13")
@pytest.mark.parametrize("with_leader", [False, True])
def test_imports_backends_and_xds_leave_a_dark_local_zone_before_kubernetes_notices(
    traffic, measured, deployed, east, with_leader
):
    spared, lost = east.nodes
    nodes = {node.name for cluster in deployed.values() for node in cluster.nodes}
    healthy = {"imported": nodes, xds.NAME: nodes, BACKED: {spared.name, lost.name}}
    without_zone = {name: route - {lost.name} for name, route in healthy.items()}
    title = "Local zone goes dark with the leader" if with_leader else "Local zone goes dark"
    title += " (import, backend Service and xDS)"
    with additions.backed(deployed.values()), sending(east, SUPPLIED) as supplied:
        supplied.settles(healthy, within=RECOVERY)
        fault = partial_outages.local_zone_goes_dark(east, with_leader=with_leader)
        with measured(title, supplied, fault, worst=WITH_LEADER if with_leader else 7) as start:
            supplied.settles(without_zone)
            assert pod_status(east, "web", READY) == ["True", "True"]
            assert supplied.failures(start), "the fault did not affect the client"
            asked = time.monotonic()
            diagnosed(east, zone_unreachable(east, lost), "Service still lists")
            assert "local" in {one.service for one in traffic.failures(asked - 2)}
        supplied.settles(healthy, within=RECOVERY)


def test_a_pod_that_stops_listening_moves_no_other_service_of_its_zone(
    deployed, traffic, east, north
):
    with additions.databases(deployed.values()), sending(east, DATABASES) as databases:
        databases.settles(DATABASES)
        with databases.stays(DATABASES), partial_outages.pods_stop_listening(east, north) as start:
            traffic.settles({"remote": {"c2", "c3"}})
            databases.holds(DATABASES, 10)
            assert {"local", "remote"} <= {one.service for one in traffic.failures(start)}


def test_without_node_agents_clients_leave_a_dark_remote_node_after_one_export(
    deployed, traffic, east, north
):
    """Probes skip the database's port, so only the verdict on its node can move it."""
    assert not east.agents("get", "daemonsets", "--output=name").strip()
    with (
        partial_outages.one_zone(north),
        additions.twenty_services(deployed.values()),
        additions.databases(deployed.values()),
        sending(east, DATABASES) as databases,
    ):
        databases.settles(DATABASES)
        databases.holds(DATABASES, partial_outages.PROBE_LEAD)
        assert REMOTE_DATABASE in east.replicator("export", "prometheus")
        with faults.node_cut_off(north.nodes[1]):
            databases.settles({REMOTE_DATABASE: {"west"}})
            traffic.settles({"remote": {"c2", "c3"}})
        databases.settles(DATABASES, within=RECOVERY)


def test_a_region_that_answers_again_beats_a_dark_one_during_its_recovery_delay(
    deployed, measured, east, west, north
):
    with additions.ordered(deployed.values()), sending(east, [ORDERED, "spread"]) as traffic:
        scenarios.restore(traffic, {ORDERED: {"north"}, "spread": set(deployed)}, east)
        title = f"Preferred region is dark, and the other returns from a {scenarios.BLIP} s outage"
        with measured(title, traffic, scenarios.spare_region_blips(north, west, traffic), worst=4):
            # The Service with local pods avoids west for as long as the delay lasts.
            traffic.settles({ORDERED: {"west"}, "spread": {"east"}})


def test_traffic_leaves_a_region_that_loses_half_its_packets_and_returns(traffic, north):
    with scenarios.region_loses_packets(north, 50):
        traffic.settles(WITHOUT_NORTH, within=90)
        traffic.holds(WITHOUT_NORTH, 30)
    traffic.settles(HEALTHY, within=RECOVERY)


def test_http_client_leaves_a_lossy_primary_for_a_smaller_backup_and_stays(
    deployed, measured, east, north
):
    title = "A primary with 12 pods loses 70% of its packets, and the backup has 5 (HTTP)"
    with additions.primary(deployed.values()), sending(east, [PRIMARY]) as http:
        scenarios.restore(http, {PRIMARY: {"north"}}, east, within=20)
        with measured(
            title, http, scenarios.packets_to_region_are_lost(north, 70), worst=30
        ) as start:
            http.settles({PRIMARY: {"west"}}, within=90)
            assert http.failures(start), "the fault did not affect the client"
            http.holds({PRIMARY: {"west"}}, 30)


def test_doctor_names_the_loss_of_a_fifth_of_a_regions_packets(traffic, east, north):
    wait_for(lambda: "packet_loss" not in east.findings(), "the end of earlier loss", RECOVERY)
    with scenarios.region_loses_packets(north, 20):
        wait_for(lambda: "packet_loss" in east.findings(), "doctor to name the loss", RECOVERY)


def test_traffic_leaves_a_dark_region_that_has_one_pod(deployed, traffic, measured, north):
    title = "Region goes dark (one pod per cluster)"
    with additions.one_pod(deployed.values()):
        traffic.settles(HEALTHY)
        with measured(title, traffic, timed(outages.dark(north)), worst=5):
            traffic.settles(WITHOUT_NORTH)


def test_traffic_leaves_an_unreachable_zone_that_has_one_pod(
    deployed, traffic, measured, east, north
):
    everywhere = {SOLO: set(deployed)}
    title = "One remote zone is unreachable (one pod per service and cluster)"
    with (
        additions.one_pod_and_solo(deployed.values(), same_zone=False),
        sending(east, everywhere) as solo,
    ):
        solo.settles(everywhere)
        fault = scenarios.remote_zone_is_unreachable(north)
        with solo.stays(everywhere), measured(title, traffic, fault, worst=7):
            traffic.settles(WITHOUT_NORTH)


def test_a_blocked_service_with_one_pod_moves_without_the_other_pod_of_its_cluster(
    deployed, traffic, measured, east, north
):
    title = "One service is blocked (one pod per service and cluster)"
    with (
        additions.one_pod_and_solo(deployed.values(), same_zone=True),
        sending(east, [SOLO]) as solo,
    ):
        solo.settles({SOLO: set(deployed)})
        fault = partial_outages.service_is_blocked(north)
        with traffic.stays(HEALTHY), measured(title, solo, fault, worst=15):
            solo.settles({SOLO: {"east", "west"}})
