"""Upgrades from earlier releases and rollbacks to them, with Helm and under traffic."""

import json
from functools import cache

import pytest

from testbed.install import node_agents, outages, scenarios, workload
from testbed.install.clusters import NAMESPACE, READY, RECOVERY, Cluster, in_parallel
from testbed.install.stock.scenarios import Site
from testbed.install.traffic import sending
from testbed.install.workload import HEALTHY, SCOPE, WEB, WITHOUT_NORTH
from testbed.nodes import faults
from tests.compat.releases import PREVIOUS

from .diagnosis import diagnosed, pods_unreachable
from .releases import CRDS, in_two_waves, load, uninstall

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

AFTER_HANDOVER = 20
"""Seconds of observation, in which a new leader would have written its own routes."""
NODE_AGENTS = "--set=nodeAgent.enabled=true"


@pytest.fixture(scope="session")
def load_once(deployed, tmp_path_factory):
    return cache(lambda version: load(version, deployed.values(), tmp_path_factory.mktemp("old")))


@pytest.fixture
def release(deployed, load_once):
    """Return a function that loads a release. Afterwards, the current code is installed."""
    yield load_once
    in_parallel(lambda one: node_agents.switch(one, on=False), deployed.values())
    in_parallel(Cluster.wait_for_agents, deployed.values())


def upgrade(clusters, old):
    """Upgrade the clusters with their existing values, and then turn on fallback."""
    in_two_waves(old.upgrade, clusters)
    in_parallel(Cluster.install, clusters)
    in_parallel(Cluster.wait_for_agents, clusters)


def test_no_request_fails_during_an_upgrade_from_1_0(deployed, release, east, north):
    clusters, old = deployed.values(), release("1.0")
    in_parallel(uninstall, clusters)
    in_parallel(old.install, clusters)
    with sending(east, HEALTHY) as traffic:
        traffic.settles(HEALTHY)
        with traffic.stays(HEALTHY):
            upgrade(clusters, old)
            east.agree()
        with outages.dark(north):
            traffic.settles(WITHOUT_NORTH)


def test_an_upgrade_from_1_1_and_a_rollback_lose_no_connection_and_no_drain(
    deployed, release, east
):
    clusters, old = deployed.values(), release("1.1")
    in_west = {name: {"west"} for name in HEALTHY}
    in_parallel(uninstall, clusters)
    in_parallel(old.install, clusters)
    with sending(east, HEALTHY) as traffic:
        traffic.settles(HEALTHY)
        with outages.drained(east, "north", "--reason=maintenance"):
            traffic.settles(WITHOUT_NORTH)
            with traffic.stays(WITHOUT_NORTH):
                upgrade(clusters, old)
                east.agree()
            with scenarios.pods_die_without_agents(east):
                traffic.settles({"local": {"west"}})
            traffic.settles(WITHOUT_NORTH, within=RECOVERY)

            with traffic.stays(WITHOUT_NORTH):
                in_two_waves(old.roll_back, clusters)
                east.agree()
            with outages.server_killer(east) as kill_pods:
                kill_pods()
                traffic.settles(in_west)
            assert "maintenance" in east.replicator("history")
        traffic.settles(HEALTHY, within=RECOVERY)


def test_an_upgrade_from_1_2_with_node_agents_and_a_rollback_lose_no_connection(
    deployed, stock, release, east, west
):
    clusters, old, site = deployed.values(), release("1.2"), Site(stock)
    closing = "--close-connections-after=1h"
    in_parallel(uninstall, clusters)
    in_parallel(old.install, clusters)
    with sending(east, HEALTHY) as traffic, site.connected() as clients:
        traffic.settles(HEALTHY)
        with traffic.stays(HEALTHY):
            node_agents.switch(east, on=True)
            east.wait_for_agents()
            east.agree()
        with traffic.lossless():
            through_old = json.loads(west.replicator("drain", "north", closing, "--output=json"))
            assert "too old to accept a closing delay" in " ".join(through_old["notes"])
            with site.drained(closing, "--reason=maintenance") as result:
                assert "west, and open ones stay: its agent is too old" in " ".join(result["notes"])
                assert "north is drained" in west.replicator("explain", "outage/spread")
                traffic.settles(WITHOUT_NORTH)
                with traffic.stays(WITHOUT_NORTH):
                    upgrade([one for one in clusters if one is not east], old)
                    in_two_waves(old.roll_back, clusters)
                    east.agree()
                assert "maintenance" in east.replicator("history")
            traffic.settles(HEALTHY, within=RECOVERY)
        clients.assert_undisturbed("north")


@pytest.mark.timeout(1500, func_only=True)
@pytest.mark.parametrize("version", ["1.3", PREVIOUS])  # 1.3 has version 1 of the closing orders.
def test_an_upgrade_and_a_rollback_keep_connections_drains_and_failover(
    stock, release, east, west, north, version
):
    clusters, old, site = stock.values(), release(version), Site(stock)
    in_parallel(uninstall, clusters)
    label = "label", "--overwrite", "namespace", NAMESPACE, node_agents.PRIVILEGED
    in_parallel(lambda one: one.kubectl(*label), clusters)
    in_parallel(lambda one: old.install(one, NODE_AGENTS), clusters)
    with sending(east, HEALTHY) as traffic, site.connected() as clients:
        traffic.settles(HEALTHY)
        with traffic.lossless(), site.drained("--close-connections-after=1h"):
            traffic.settles(WITHOUT_NORTH)
            with traffic.stays(WITHOUT_NORTH):
                in_two_waves(lambda one: old.upgrade(one, NODE_AGENTS), clusters)
                east.agree()
                in_two_waves(old.roll_back, clusters)
                east.agree()
        traffic.settles(HEALTHY, within=RECOVERY)
        clients.assert_undisturbed("north")
        with outages.dark(north):
            traffic.settles(WITHOUT_NORTH)
            clients.settle(site.spare)
        if version == PREVIOUS:
            traffic.settles(HEALTHY, within=RECOVERY)
            inherit_outages(old, traffic, east, west, north)


def inherit_outages(old, traffic, east, west, north):
    """Each release inherits an outage that the other detected. A request to north would fail."""
    for replace_agents in (lambda one: old.upgrade(one, NODE_AGENTS), old.roll_back):
        with outages.dark(north):
            traffic.settles(WITHOUT_NORTH)
            with traffic.stays(WITHOUT_NORTH, then=AFTER_HANDOVER):
                in_two_waves(replace_agents, (east, west))
            diagnosed(east, pods_unreachable(north))
        with traffic.lossless():
            traffic.settles(HEALTHY, within=RECOVERY)


@pytest.mark.parametrize("version", [PREVIOUS])
def test_node_agents_of_an_earlier_release_close_dead_connections_under_the_new_leader(
    stock, release, east, version
):
    old, site = release(version), Site(stock)
    node_agents.switch(east, on=True)
    east.agents("set", "image", node_agents.DAEMON_SET, f"*={old.image}")
    east.agents("rollout", "status", node_agents.DAEMON_SET, f"--timeout={READY}")
    with site.connected() as clients, outages.dark(site.north):
        clients.settle(site.spare)


@pytest.fixture
def without_crds(east):
    uninstall(east)
    east.kubectl("delete", "customresourcedefinitions", *CRDS)
    east.install("--set=crds.install=false")
    yield east
    uninstall(east)
    east.install()
    east.wait_for_agents()
    workload.deploy(east)


@pytest.mark.parametrize("version", ["1.0", PREVIOUS])  # 1.0 needs `prepare-rollback`.
def test_a_rollback_keeps_the_endpoints_of_silent_peers(release, without_crds, version):
    """The old release can learn remote endpoints only from the slices that the new one left."""
    east, old = without_crds, release(version)
    routes = {name: clusters for name, clusters in HEALTHY.items() if name != "imported"}
    assert not east.kubectl("get", "customresourcedefinitions", *CRDS, "--ignore-not-found")
    with sending(east, routes) as traffic:
        traffic.settles(routes)
        with faults.cut_off(east.addresses.index, except_port=8080):
            with traffic.stays(routes), outages.agents_down(east):
                if version == "1.0":
                    east.replicator("prepare-rollback")
                    old.install(east, "--skip-crds")
                else:
                    old.install(east, "--set=crds.install=false")
            east.kubectl(SCOPE, "scale", "deployments", WEB, "--replicas=0")
            traffic.settles({name: {"west", "north"} for name in routes})
