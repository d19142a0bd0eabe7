"""Settings from the advice of ``doctor`` go through ``helm template`` into whole agents."""

import re

import pytest
import yaml

from testbed.virtual.object_store import clone
from testbed.virtual.virtual_loop import in_virtual_time
from testbed.world.kubernetes import KubeProxy
from tests.integration.advised_clusterset import (
    BALANCED,
    advice,
    advised_clusterset,
    routes,
    routes_to,
    run_on_node,
)

from .chart import objects, only, render

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def clusterset(tmp_path_factory, capsys, monkeypatch):
    return advised_clusterset(tmp_path_factory.mktemp("a"), capsys, monkeypatch)


async def advised(agents, pattern):
    out = (await agents.command("doctor", "-o", "wide")).out
    found = re.search(pattern, out)
    assert found, out
    return found


async def install(agents, cluster, *settings):
    """Start an agent with the rendered configuration, but with its own addresses and files."""
    rendered = objects(render(",".join(f"config.{one}" for one in settings)))
    config = yaml.safe_load(only("ConfigMap", rendered)["data"]["agent.yaml"])
    config["target"].setdefault("fallback", None)
    own = "cluster", "health", "lease", "listen", "peers"
    await agents.configure(cluster, **{key: config[key] for key in config if key not in own})
    await agents.settle(20)


BARRIERS = {
    "mode": ("target.mode=shadow", r"set (target\.\w+) to (\w+)", r"\1=\2"),
    "canary": ("target.mode=shadow", r"add the namespace to ([\w.]+)", r"\1={shop}"),
    "networks": (
        "networks.mesa={10.9.0.0/16}",
        r"add their CIDR to ([\w.]+)",
        r"\1[1]=10.2.0.0/16",
    ),
    "accept": ("accept.shop={tundra}", r"add (\w+) to each `(\w+)` entry", r"\2.shop[1]=\1"),
}


@pytest.mark.parametrize(("wrong", "pattern", "template"), BARRIERS.values(), ids=BARRIERS)
@in_virtual_time
async def test_the_advised_setting_admits_the_missing_pods(clusterset, wrong, pattern, template):
    async with clusterset as agents:
        agents.deploy("fjord", "pay", pod=None)
        agents.deploy("mesa", "pay")
        await install(agents, "fjord", wrong)
        before, pay = routes(agents), ("fjord", "pay", agents.addresses("mesa", "pay")[0])
        assert pay not in before
        await install(agents, "fjord", wrong, (await advised(agents, pattern)).expand(template))
        balanced = (routes_to(agents, cluster, "cart", "web") for cluster in ("mesa", "tundra"))
        assert routes(agents) == before.union({pay}, *balanced)


@in_virtual_time
async def test_the_charts_own_values_move_no_client_until_pods_and_agent_are_gone(clusterset):
    async with clusterset as agents:
        for cluster in ("fjord", "mesa"):
            agents.deploy(cluster, "pay")
        await install(agents, "fjord")
        assert ("fjord", "pay", agents.addresses("mesa", "pay")[0]) not in routes(agents)
        await agents.stop("fjord")
        agents.deploy("fjord", "pay", pod=None)
        backends = KubeProxy(agents.stores["fjord"]).backends("pay", "IPv4", "http")
        assert backends == {(agents.addresses("mesa", "pay")[0], 8080)}


@in_virtual_time
async def test_excluding_a_cluster_that_blocks_probes_leaves_failover_on_for_others(clusterset):
    async with clusterset as agents:
        agents.dropped.update(agents.addresses("mesa", name)[0] for name in ("cart", "web"))
        await agents.settle(70)
        before, found = routes(agents), await advised(agents, r"list (\w+) in ([\w.]+)")
        in_mesa = {("fjord", name, agents.addresses("mesa", name)[0]) for name in ("cart", "web")}
        assert before.isdisjoint(in_mesa), "clients use pods that have never answered"
        await install(agents, "fjord", found.expand(r"\2={\1}"))
        agents.dropped.add(dead := agents.addresses("tundra", "web")[0])
        await agents.settle(50)
        assert routes(agents) == (before | in_mesa) - {("fjord", "web", dead)}
        assert await advice(agents, "path_unverified") == []


@in_virtual_time
async def test_the_probe_annotation_returns_a_service_and_leaves_failover_on_for_others(clusterset):
    async with clusterset as agents:
        await agents.settle(20)
        before = routes(agents)
        agents.dropped.add(agents.addresses("mesa", "cart")[0])
        await agents.settle(30)
        assert routes(agents) < before
        found = await advised(agents, r'annotate the Service with (\S+): "(\w+)"\n')
        service = agents.stores["mesa"].get("Service", "shop", "cart")
        metadata = service["metadata"] | {"annotations": BALANCED | {found[1]: found[2]}}
        agents.stores["mesa"].put(service | {"metadata": metadata})
        agents.dropped.add(dead := agents.addresses("tundra", "web")[0])
        await agents.settle(30)
        assert routes(agents) == before - {("fjord", "web", dead)}


@in_virtual_time
async def test_the_advised_node_ports_lead_to_pods_with_overlapping_addresses(clusterset):
    async with clusterset as agents:
        pods = {"pay": agents.addresses("fjord", "web")[0]}
        pods |= {name: agents.addresses("mesa", name)[0] for name in ("cart", "web")}
        agents.deploy("fjord", "pay", pod=None)
        agents.deploy("mesa", "pay", addresses=[pods["pay"]])
        run_on_node(agents.stores["mesa"], node := "10.2.200.1")
        await agents.configure("fjord", probes={"enabled": False})
        await agents.settle()
        kept = routes(agents) - routes_to(agents, "mesa", "cart", "web")
        found = await advised(agents, r"set (source\.\w+) to (\w+) in (\w+)")
        await install(agents, found[3], found.expand(r"\1=\2"))
        fjord, mesa = KubeProxy(agents.stores["fjord"]), KubeProxy(agents.stores["mesa"])
        for name, pod in pods.items():
            port = dict(fjord.backends(name, "IPv4", "http"))[node]
            assert mesa.behind_node_port("node", "IPv4", port) == {(pod, 8080)}
        assert routes(agents) > kept


@in_virtual_time
async def test_the_advised_value_adds_node_agents_that_the_agent_uses(clusterset):
    async with clusterset as agents:
        await agents.settle()
        await agents.command("drain", "mesa")
        await agents.settle()
        found = await advised(agents, r"you can set (\S+) to (\w+)")
        rendered = objects(render(found.expand(r"\1=\2")))
        changed = {one["kind"] for one in objects(render()) if one not in rendered}
        assert changed == {"Deployment"}
        [agent] = only("Deployment", rendered)["spec"]["template"]["spec"]["containers"]
        environ = {one["name"]: one.get("value") for one in agent["env"]}
        orders = environ["REPLICATOR_TARGET_NODE_AGENTS"]
        assert orders in str(only("DaemonSet", rendered))


@in_virtual_time
async def test_the_advised_setting_exports_pods_on_a_public_node(clusterset):
    async with clusterset as agents:
        run_on_node(agents.stores["mesa"], node := "10.2.200.1")
        public = clone(agents.stores["mesa"].get("Node", "", "node"))
        public["status"]["addresses"].append({"type": "ExternalIP", "address": "203.0.113.7"})
        agents.stores["mesa"].put(public)
        await agents.configure("fjord", probes={"enabled": False})
        await install(agents, "mesa", "source.advertise=nodes")
        before, found = routes(agents), await advised(agents, r"then set (source\.\w+) to (\w+)")
        await install(agents, "mesa", "source.advertise=nodes", found.expand(r"\1=\2"))
        added = {(at, name, node) for at, name, _ in routes_to(agents, "mesa", "cart", "web")}
        after = {route for route in routes(agents) if "-nodes-" not in route[1]}  # No companions.
        assert (after - before, before - after) == (added, set())
