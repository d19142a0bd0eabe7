"""Upgrades from the previous release and rollbacks to it, with Helm and under traffic."""

import json
from base64 import b64decode

import pytest

from replicator.dataplane.connections.dispatcher import TIMERS_KEY
from replicator.dataplane.node_agent import orders
from testbed.install import node_agents, outages, workload
from testbed.install.clusters import NAMESPACE, READY, RECOVERY, Cluster, in_parallel
from testbed.install.load import FAILED
from testbed.install.stock import servers
from testbed.install.stock.scenarios import SERVICE, Site
from testbed.install.traffic import sending
from testbed.install.workload import HEALTHY, SCOPE, WEB, WITHOUT_NORTH
from testbed.nodes import faults
from testbed.waiting import wait_for

from . import udp_service
from .diagnosis import diagnosed, pods_unreachable
from .releases import CRDS, in_two_waves, load, uninstall

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

AFTER_HANDOVER = 20
"""Seconds of observation, in which a new leader would have written its own routes."""
NODE_AGENTS = "--set=nodeAgent.enabled=true"


@pytest.fixture(scope="session")
def loaded(deployed, tmp_path_factory):
    return load(deployed.values(), tmp_path_factory.mktemp("old"))


@pytest.fixture
def release(deployed, loaded):
    """The previous release. Afterwards, the current code is installed."""
    yield loaded
    in_parallel(lambda one: node_agents.switch(one, on=False), deployed.values())
    in_parallel(Cluster.wait_for_agents, deployed.values())


def reinstall_with_node_agents(old, clusters):
    in_parallel(uninstall, clusters)
    label = "label", "--overwrite", "namespace", NAMESPACE, node_agents.PRIVILEGED
    in_parallel(lambda cluster: cluster.kubectl(*label), clusters)
    in_parallel(lambda cluster: old.install(cluster, NODE_AGENTS), clusters)


def decisions_in(cluster):
    """Return the signatures of the decisions that hold, which include a drain's closing delay."""
    rows = json.loads(cluster.replicator("history", "--output=json"))["items"]
    return {row["signature"] for row in rows if row["holds"]}


def connection_entries(cluster):
    stored = json.loads(cluster.agents("get", "configmap/replicator-connections", "--output=json"))
    return {name: b64decode(text) for name, text in stored.get("binaryData", {}).items()}


def running_delays(cluster):
    """Return since when each backend of the clients' Service has waited for its closing."""
    timers = json.loads(orders.expand(connection_entries(cluster)[TIMERS_KEY]))
    return timers.get(f"{servers.NAMESPACE}/{SERVICE}")


def ordered_addresses(cluster):
    """Return the addresses to which the leader has the clients' connections closed."""
    addresses = set()
    for order in orders.decode(connection_entries(cluster)).orders:
        if order.target.service == SERVICE:
            addresses |= order.addresses
    return addresses


@pytest.mark.timeout(1500, func_only=True)
def test_an_upgrade_and_a_rollback_during_a_drain_lose_no_decision_and_no_closing_order(
    stock, release, east
):
    clusters, site = stock.values(), Site(stock)
    reinstall_with_node_agents(release, clusters)

    def upgrade(cluster):
        release.upgrade(cluster, NODE_AGENTS)

    for replace_agents in (upgrade, release.roll_back):
        with site.connected() as clients:
            with site.drained("--close-connections-after=1h"):
                decided = decisions_in(east)
                wait_for(lambda: running_delays(east), "the closing delay to start")
                site.wait_for_route(site.spare)
                delays = running_delays(east)
                in_two_waves(replace_agents, clusters)
                east.agree()
                assert [decisions_in(cluster) for cluster in clusters] == [decided] * len(clusters)
                site.wait_for_route(site.spare)
                clients.assert_undisturbed("north")
                assert running_delays(east) == delays
                # The new leader's order must reach the node agents past its predecessor's entries.
                east.replicator("drain", "north", "--close-connections-after=2s")
                wait_for(lambda: ordered_addresses(east), "the closing order")
                clients.settle(site.spare)
            site.wait_for_route("north")


@pytest.mark.timeout(1500, func_only=True)
def test_an_upgrade_and_a_rollback_keep_connections_drains_and_failover(
    stock, release, east, west, north
):
    clusters, old, site = stock.values(), release, Site(stock)
    reinstall_with_node_agents(old, clusters)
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


@pytest.mark.timeout(1500, func_only=True)
def test_an_upgrade_and_a_rollback_without_node_agents_disturb_neither_pools_nor_udp(
    stock, release, east, west, north
):
    """East rewrites the slices of the Service with TCP and UDP ports, in which west is unused."""
    clusters, site = stock.values(), Site(stock)
    in_parallel(uninstall, clusters)
    in_parallel(release.install, clusters)
    with udp_service.deployed_in(east, west, north), site.connected() as pools:
        udp_service.scale(east, 0)
        with udp_service.connected(east, to=north) as mixed:
            with mixed.new_tcp.lossless():
                for replace_agents in (release.upgrade, release.roll_back):
                    in_two_waves(replace_agents, clusters)
                    east.agree()
                    assert not east.agents("get", "daemonsets", "--output=name")
                    mixed.new_tcp.holds({udp_service.NAME: {"north"}}, AFTER_HANDOVER)
            pools.assert_undisturbed("north")
            assert udp_service.all_replies(mixed.open_tcp) == {"north"}
            assert udp_service.all_replies(mixed.udp) <= {"north", FAILED}
            assert udp_service.longest_silence(mixed.udp) <= 1
            with outages.drained(east, "north"):
                udp_service.wait_until_only(mixed.udp, west)


def test_node_agents_of_the_previous_release_close_dead_connections_under_the_new_leader(
    stock, release, east
):
    old, site = release, Site(stock)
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


def test_a_rollback_keeps_the_endpoints_of_silent_peers(release, without_crds):
    """The old release can learn remote endpoints only from the slices that the new one left."""
    east, old = without_crds, release
    routes = {name: clusters for name, clusters in HEALTHY.items() if name != "imported"}
    assert not east.kubectl("get", "customresourcedefinitions", *CRDS, "--ignore-not-found")
    with sending(east, routes) as traffic:
        traffic.settles(routes)
        with faults.cut_off(east.addresses.index, except_port=8080):
            with traffic.stays(routes), outages.agents_down(east):
                old.install(east, "--set=crds.install=false")
            east.kubectl(SCOPE, "scale", "deployments", WEB, "--replicas=0")
            traffic.settles({name: {"west", "north"} for name in routes})
