"""What a client in east sees when one remote service or one local zone fails.

These tests check where traffic goes. ``python -m bench.outage`` measures how soon.
"""

import time

import pytest

from testbed.install import partial_outages, xds
from testbed.install.clusters import RECOVERY
from testbed.install.partial_outages import BACKED, SOLO, SUPPLIED
from testbed.install.traffic import sending
from testbed.install.workload import HEALTHY, pod_status
from tests.install.diagnosis import diagnosed, zone_unreachable

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

READY = 'conditions[?(@.type=="Ready")].status'


@pytest.fixture(scope="module", autouse=True)
def services(deployed):
    with partial_outages.deployed(deployed.values()):
        yield


def test_only_a_blocked_service_leaves_a_reachable_region_and_returns(traffic, east, north):
    everywhere, without_north = {SOLO: HEALTHY["spread"]}, {SOLO: {"east", "west"}}
    with sending(east, everywhere) as solo, traffic.stays(HEALTHY):
        solo.settles(everywhere)
        with partial_outages.service_is_blocked(north) as start:
            solo.settles(without_north)
            assert solo.failures(start), "the fault did not affect the client"
            with solo.stays(without_north):
                diagnosed(east, "outage/solo: the service no longer accepts probes in north")
        with solo.lossless():
            solo.settles(everywhere, within=RECOVERY)


@pytest.mark.parametrize("with_leader", [False, True])
def test_imports_backends_and_xds_leave_a_dark_local_zone_before_kubernetes_notices(
    traffic, deployed, east, with_leader
):
    spared, lost = east.nodes
    nodes = {node.name for cluster in deployed.values() for node in cluster.nodes}
    healthy = {"imported": nodes, xds.NAME: nodes, BACKED: {spared.name, lost.name}}
    without_zone = {name: route - {lost.name} for name, route in healthy.items()}
    with sending(east, SUPPLIED) as supplied:
        supplied.settles(healthy, within=RECOVERY)
        with partial_outages.local_zone_goes_dark(east, with_leader=with_leader) as start:
            supplied.settles(without_zone)
            assert pod_status(east, "web", READY) == ["True", "True"]
            assert supplied.failures(start), "the fault did not affect the client"
            asked = time.monotonic()
            diagnosed(east, zone_unreachable(east, lost), "Kubernetes still lists")
            assert "local" in {one.service for one in traffic.failures(asked - 2)}
        supplied.settles(healthy, within=RECOVERY)
