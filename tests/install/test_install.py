"""Pods from our image, installed by the chart, and what clients of a Service see of them."""

from __future__ import annotations

import json
import sys

import pytest

from testbed.install.clusters import Cluster
from testbed.install.shop import ADDRESSES, SOURCE, answered, joined, renew, set_affinity, shows
from testbed.nodes import network

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(1800, func_only=True),
]

Installed = dict[str, Cluster]


async def test_agents_are_ready_within_a_minute_of_the_installation(regions: Installed) -> None:
    seconds = {name: round(cluster.installed_in, 1) for name, cluster in regions.items()}
    sys.stdout.write(f"from helm install until both agents were ready: {seconds} s\n")
    assert max(seconds.values()) <= 60


async def test_all_installed_clusters_connect_and_converge(clusters: Installed) -> None:
    for cluster in clusters.values():
        cluster.agree()


async def test_a_global_service_without_affinity_reaches_all_clusters(clusters: Installed) -> None:
    for cluster in clusters.values():
        set_affinity(cluster, "none")
        for name in clusters:
            answered(cluster, name)


async def test_nothing_is_lost_when_the_leader_is_killed(clusters: Installed) -> None:
    east, west = clusters["east"], clusters["west"]
    answered(east, "east", times=20)
    before, leader = joined(east), east.leader()
    assert before

    east.agents("delete", leader, "--grace-period=0", "--force")
    shows(east, f"{SOURCE}=west", ADDRESSES, renew(west))

    assert east.leader() != leader
    assert joined(east).keys() == before.keys()


async def test_no_route_leads_out_of_the_clusters(regions: Installed) -> None:
    """Every gateway is the hub or a node.  Only routing tables are read; nothing is sent."""
    east, addresses = regions["east"], [node for one in regions.values() for node in one.nodes]
    gateways = {None, east.addresses.hub, *(one.node for one in addresses)}
    for name in (network.HUB, *(one.namespace for one in addresses)):
        routes = json.loads(east.run("ip", "-json", "-n", name, "route"))
        assert {route.get("gateway") for route in routes} <= gateways
    assert "unreachable default" in east.run("ip", "-n", network.HUB, "route")
