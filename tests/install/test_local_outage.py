"""What a client sees when its own cluster is impaired too."""

import pytest

from testbed.install import outages, scenarios, workload, xds
from testbed.install.clusters import RECOVERY
from testbed.install.load import FAILED
from testbed.install.shop import SHOP
from testbed.install.traffic import sending
from testbed.install.workload import HEALTHY, SCOPE, WITHOUT_EAST, WITHOUT_NORTH
from testbed.waiting import wait_for
from tests.install.diagnosis import diagnosed, pods_unreachable

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

QUIET = 8
"""Seconds of observation, in which a wrong failover or takeover would have happened."""
NODE_FAILURE = 150
"""Seconds to wait for Kubernetes, which marks the pods of a silent node unready after 50 s."""


@pytest.fixture(params=["nftables", "iptables"])
def proxy_mode(request, east, west):
    """The mode, a cluster whose kube-proxy uses it, and another cluster that is not north."""
    local, other = (east, west) if request.param == "nftables" else (west, east)
    for mode, dump in (("nftables", ["nft", "list", "tables"]), ("iptables", ["iptables-save"])):
        rules = local.run("ip", "netns", "exec", local.addresses.namespace, *dump)
        programmed = ("kube-proxy" if mode == "nftables" else "KUBE-SVC-") in rules
        assert programmed == (mode == request.param)
    outages.forget_probe_results(local)
    return request.param, local, other


def fallback_clusters(cluster):
    """Return the source clusters of the endpoints of ``local`` that kube-proxy may fall back to."""
    source = r"{.metadata.labels.multicluster\.kubernetes\.io/source-cluster}"
    each = f'{{range .items[*]}}{source}={{.endpoints[*].conditions.serving}}{{"\\n"}}{{end}}'
    slices = "endpointslices", "--selector=kubernetes.io/service-name=local"
    lines = cluster.kubectl(SCOPE, "get", *slices, f"--output=jsonpath={each}").splitlines()
    return {line.split("=")[0] for line in lines if "true" in line} - {""}


@pytest.mark.covers("PM18")
def test_kube_proxy_fails_over_and_back_without_agents_and_spares_a_drained_cluster(
    proxy_mode, measured
):
    mode, local, other = proxy_mode
    at_home, title = {"local": {local.name}}, f"Local pods die while no agent runs ({mode})"
    with sending(local, at_home) as traffic:
        local.agree()
        traffic.settles(at_home)
        with outages.agents_down(local):
            traffic.holds(at_home, 3)
            death = scenarios.pods_die(local)
            # The benchmark measures the mode nftables.
            with measured(title, traffic, death, worst=2) if mode == "iptables" else death:
                traffic.settles({"local": {other.name, "north"}})
                diagnosed(other, f"peer {local.name}")
            with traffic.lossless():
                traffic.settles(at_home)
                traffic.holds(at_home, 3)

        local.agree()
        wait_for(lambda: fallback_clusters(local) == {other.name, "north"}, "fallback endpoints")
        # Its probes of the dead pods failed, so until its recovery delay ends it needs north.
        wait_for(lambda: workload.uses(other, local), "the recovery delay to end", RECOVERY)
        with (
            outages.drained(local, "north", "--wait"),
            scenarios.pods_die_without_agents(local) as start,
        ):
            traffic.settles({"local": {other.name}})
            assert "north" not in {one.reply for one in traffic.between(start, start + QUIET)}


@pytest.mark.covers("PM19")
def test_an_import_fails_over_after_the_leaders_api_connections_die_silently(
    traffic, measured, east
):
    title = "Leader's API connections die silently, then the local pods"
    with measured(title, traffic, scenarios.pods_die_after_api_connections(east), worst=12):
        traffic.settles(WITHOUT_EAST)
    traffic.settles(HEALTHY)


@pytest.mark.covers("PM17")
def test_an_import_fails_over_while_the_leader_is_frozen(traffic, measured, east):
    before, title = east.leadership(), "Leader freezes as the local pods die"
    with measured(title, traffic, scenarios.pods_die_as_leader_freezes(east), worst=7):
        traffic.settles(WITHOUT_EAST)
        successor = east.leadership().holder
    traffic.settles(HEALTHY)
    traffic.holds(HEALTHY, QUIET)
    assert before.holder != successor == east.leadership().holder


@pytest.mark.covers("PM17")
def test_traffic_leaves_a_region_that_goes_dark_as_the_local_leader_dies(
    traffic, measured, east, north
):
    leader, fault = east.leader(), scenarios.region_goes_dark_as_leader_dies(east, north)
    with measured("Leader is killed as a region goes dark", traffic, fault, worst=7):
        traffic.settles(WITHOUT_NORTH)
        with traffic.stays(WITHOUT_NORTH):
            east.wait_for_agents()
        assert east.leader() != leader
        diagnosed(east, pods_unreachable(north))


@pytest.mark.covers("PM20")
def test_the_leader_keeps_its_lease_and_leaves_a_dark_region_while_a_webhook_hangs(
    traffic, measured, east, north
):
    before, fault = east.leadership(), scenarios.region_goes_dark_with_slow_writes(east, north, 10)
    title = "Region goes dark while a webhook delays every write by 10 s"
    with measured(title, traffic, fault, worst=25):
        traffic.settles(WITHOUT_NORTH, within=60)
        traffic.holds(WITHOUT_NORTH, QUIET)
        diagnosed(east, pods_unreachable(north))
    assert east.leadership().changes_since(before) == 0


@pytest.mark.covers("PM23")
@pytest.mark.usefixtures("traffic")
def test_envoy_leaves_a_dark_region_while_the_api_server_is_down(measured, east, west, north):
    before, everywhere = east.leadership(), {xds.NAME: HEALTHY["spread"]}
    title = "Region goes dark while the API server is down for a minute (Envoy with xDS)"
    with sending(east, everywhere) as envoy:
        envoy.settles(everywhere)
        with measured(
            title, envoy, scenarios.region_goes_dark_without_api_server(east, north), worst=5
        ):
            envoy.settles({xds.NAME: WITHOUT_NORTH["spread"]})
            diagnosed(west, pods_unreachable(north), "east: the agent's view of this cluster")
        envoy.settles(everywhere, within=RECOVERY)
        envoy.holds(everywhere, QUIET)
    assert east.leadership().changes_since(before) == 0


@pytest.mark.covers("PM13")
@pytest.mark.usefixtures("clusters")
def test_traffic_survives_the_loss_of_the_zone_with_the_leader_and_all_pods(traffic, east, west):
    spared, lost = east.nodes
    # The shop's exported pod may run in the spared zone. The fixture ``clusters`` restores it.
    east.kubectl(*SHOP, "delete", "deployment/cart", "--cascade=foreground")
    with scenarios.own_zone_goes_dark(east):
        traffic.settles({"local": {FAILED}})
        diagnosed(west, pods_unreachable(east))
        traffic.settles(WITHOUT_EAST, within=NODE_FAILURE)
        pods = east.agent_pods()
        assert lost.name in {pod["spec"]["nodeName"] for pod in pods.values()}
        assert [pods[name]["spec"]["nodeName"] for name in east.leader().split()] == [spared.name]
        successor = east.leadership().holder
    traffic.settles(HEALTHY, within=RECOVERY)
    assert east.leadership().holder == successor
