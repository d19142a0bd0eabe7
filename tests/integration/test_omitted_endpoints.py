"""Cilium and Calico keep a flow on any listed address, so the slices leave some addresses out."""

import shutil
from contextlib import asynccontextmanager

import pytest

from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import cluster_at, follow, on_api_servers

BOTH, NORTH = {"west", "north"}, {"north"}
TCP, UDP, MIXED = ["http/TCP"], ["dns/UDP"], ["http/TCP", "dns/UDP"]
NEVER = {"replicator.dev/close-connections-after": "never"}


def listed(agents, protocol=None):
    """Return the clusters that have an address in cart's slices, whatever its conditions."""
    return {
        cluster_at(agents, endpoint["addresses"][0])
        for manifest in agents.stores["fjord"].list("EndpointSlice")
        if manifest["metadata"]["labels"]["kubernetes.io/service-name"] == "cart"
        if protocol is None or any(port["protocol"] == protocol for port in manifest["ports"])
        for endpoint in manifest["endpoints"] or ()
    }


@asynccontextmanager
async def clusterset(folder, monkeypatch=None, policy=None, **options):
    """With ``monkeypatch``, the API servers serve Cilium's resources."""

    async def found(_):
        return True

    async def no_daemon_sets(*_):
        return []

    if monkeypatch:
        monkeypatch.setattr("replicator.agent.cilium._has_cilium", found)
        target = "clusters.kubernetes.cluster.KubernetesCluster.daemon_sets"
        monkeypatch.setattr(target, no_daemon_sets)
    async with on_api_servers(folder) as agents:
        agents.deploy_everywhere("web")
        agents.deploy("fjord", pod=None, annotations=GLOBAL | (policy or {}), **options)
        agents.deploy("west", **options)
        agents.deploy("north", **options)
        await agents.settle(15)
        yield agents


def drop_pods(agents, cluster):
    agents.dropped.update(agents.addresses(cluster, name)[0] for name in ("cart", "web"))


@pytest.mark.parametrize(
    ("ports", "policy", "tcp", "udp"),
    [
        (UDP, {}, set(), NORTH),
        (UDP, NEVER, set(), NORTH),
        (MIXED, {}, BOTH, NORTH),
        (MIXED, NEVER, BOTH, NORTH),
        (TCP, {}, BOTH, set()),
    ],
)
@in_virtual_time
async def test_a_drain_removes_only_udp_backends(tmp_path, monkeypatch, ports, policy, tcp, udp):
    async with clusterset(tmp_path, monkeypatch, policy, ports=ports) as agents:
        await agents.decide("fjord", "drain", "west", "drained")
        await agents.clock.sleep(15)
        assert (listed(agents, "TCP"), listed(agents, "UDP")) == (tcp, udp)
        await agents.decide("fjord", "drain", "west", "undrained")
        await agents.clock.sleep(2)
        assert listed(agents, "UDP" if udp else "TCP") == BOTH


@pytest.mark.parametrize(("ports", "expected"), [(UDP, NORTH), (MIXED, BOTH)])
@in_virtual_time
async def test_an_unready_pod_stays_listed_if_it_can_have_connections(tmp_path, ports, expected):
    async with clusterset(tmp_path, ports=ports) as agents:
        agents.deploy("west", pod="unready", ports=ports)
        await agents.clock.sleep(2)
        assert listed(agents) == expected


@in_virtual_time
async def test_a_new_leader_without_peers_fails_over_to_an_omitted_reserve(tmp_path):
    order = {"replicator.dev/failover": "north,west"}
    async with clusterset(tmp_path, policy=order, ports=MIXED) as agents:
        assert listed(agents, "UDP") == NORTH
        await agents.stop()
        shutil.rmtree(tmp_path / "fjord/state")
        await agents.start("fjord")
        await agents.clock.sleep(15)
        drop_pods(agents, "north")
        await agents.clock.sleep(10)
        assert listed(agents, "UDP") == {"west"}


@pytest.mark.slow
@in_virtual_time
async def test_under_cilium_a_dark_cluster_leaves_the_slices_until_it_returns(
    tmp_path, monkeypatch
):
    async with clusterset(tmp_path, monkeypatch) as agents:
        seen = follow(agents, lambda: listed(agents))
        drop_pods(agents, "west")
        agents.cut_links("west")
        await agents.clock.sleep(7)
        assert seen == [BOTH, NORTH]
        agents.dropped.clear()
        for other in ("fjord", "north"):
            agents.network.heal("west", other)
        await agents.clock.sleep(30)
        assert seen == [BOTH, NORTH, BOTH]


@pytest.mark.parametrize("reason", ["kube-proxy", "agent is heard", "never", "no alternative"])
@in_virtual_time
async def test_an_unreachable_cluster_stays_listed_unless_its_connections_may_be_closed(
    tmp_path, monkeypatch, reason
):
    cilium = None if reason == "kube-proxy" else monkeypatch
    async with clusterset(tmp_path, cilium, NEVER if reason == "never" else {}) as agents:
        if reason == "no alternative":
            agents.deploy("north", pod="unready")
        drop_pods(agents, "west")
        if reason != "agent is heard":
            agents.cut_links("west")
        await agents.clock.sleep(20)
        assert listed(agents) == BOTH
