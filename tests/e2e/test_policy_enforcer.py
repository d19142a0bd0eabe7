"""The NetworkPolicy check agrees with kube-router, and the chart's policy works under it."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack
from itertools import product
from random import Random

import pytest

from replicator.cli.console.policy_check import _PATHS
from replicator.reports.diagnosis.policies import cilium
from replicator.reports.diagnosis.policies.check import check
from testbed.kube import tools
from testbed.kube.control_plane import ControlPlane
from testbed.lone_node import Namespace
from testbed.objects import slices_in
from testbed.policy_node import Node, connects, listen, missing, policies_in
from testbed.policy_objects import block, endpoint_slice, namespace, pod, policy, to_namespace

from .chart import objects, render

pytestmark = [pytest.mark.e2e, pytest.mark.kernel, pytest.mark.slow, pytest.mark.timeout(1200)]

ROUNDS = 40
NAMESPACES = {"a": {"team": "red"}, "b": {"team": "blue", "env": "prod"}, "c": {"env": "prod"}}
PORTS = {"cart": 8080, "pay": 9090}
"""Each is named like its app. kube-router briefly mixes up two numbers that share a name."""
NODE_PORTS = {"cart": 30080, "pay": 30090}
CIDRS = {
    "0.0.0.0/0": ["10.0.0.0/8", "10.2.0.0/16", "172.18.0.0/16", "10.1.1.0/24"],
    "10.0.0.0/8": ["10.1.0.0/16", "10.2.0.0/16", "10.2.1.0/24", "10.2.2.21/32"],
    "10.1.0.0/16": ["10.1.0.0/24", "10.1.2.0/28"],
    "10.2.0.0/16": ["10.2.0.0/23", "10.2.0.10/32"],
    "10.2.0.0/23": [],
    "172.18.0.0/16": ["172.18.3.1/32"],
}
"""Each with the ranges that it may except. East is 10.1, west is 10.2, and north has nodes."""


@pytest.fixture
async def east(programs, tmp_path):
    """A node with its control plane, and a host that stands for all other clusters."""
    if reason := missing():
        pytest.skip(reason)
    tools.kube_router(), tools.helm()  # A download needs the machine's network.
    async with AsyncExitStack() as stack:
        node, remote = Node(stack, "172.18.1.1"), Node(stack, "172.18.3.1")
        node.link(remote)
        remote.net.ip("route add local 10.2.0.0/16 dev lo")
        listen(remote.net, [*PORTS.values(), *NODE_PORTS.values()])
        stack.enter_context(node.net.entered())
        plane = await stack.enter_async_context(ControlPlane("east", 0, programs, tmp_path))
        await node.register(plane)
        yield node, plane, remote.net


async def blocking(plane, *scopes):
    """Run the check once for each scope, on the API server's objects."""
    names = _PATHS.keys() - {"serviceimports", *cilium.KINDS}
    listed = {name: (await plane.admin.get(_PATHS[name][0]))["items"] for name in names}
    return [check("east", listed.__getitem__, {}, scope).blocking for scope in scopes]


class Generator:
    """Draws policies, and avoids the cases in which kube-router departs from Kubernetes.

    kube-router resolves a named egress port only among the pods that a rule selects, and admits all
    ports if no entry resolves. It applies an ``except`` to all blocks of a rule. It lets a policy's
    egress rules admit ingress.
    """

    def __init__(self, seed):
        self.rng = Random(seed)

    def policies(self):
        directions = ["egress"] * self.rng.randint(3, 7) + ["ingress"] * self.rng.randint(0, 2)
        for number, direction in enumerate(directions):
            rules = [self.rule(direction) for _ in range(self.rng.choice([0, 1, 1, 2, 2, 3]))]
            made = policy(f"{self.rng.choice(list(NAMESPACES))}/p{number}", **{direction: rules})
            made["spec"]["podSelector"] = self.pods()
            yield made

    def rule(self, direction):
        peers = [self.peer() for _ in range(self.rng.choice([0, 1, 1, 1, 2]))]
        has_block = self.rng.random() < 0.4
        if has_block:
            cidr = self.rng.choice(list(CIDRS))
            peers.append(block(cidr, *(one for one in CIDRS[cidr] if self.rng.random() < 0.3)))
        ports = [
            {"port": 8080},
            {"port": 9090},
            {"port": 30080},
            {"port": 8080, "protocol": "UDP"},
            {"protocol": "TCP"},
            {"port": 8080, "endPort": 9089},
            {"port": 8081, "endPort": 9090},
            {"port": 30000, "endPort": 32767},
        ]
        chosen = self.rng.sample(ports, self.rng.choice([0, 0, 1, 2, 3]))
        if peers and not has_block and self.rng.random() < 0.3:
            chosen += [{"port": self.rng.choice(list(PORTS))}, {"port": 53, "protocol": "UDP"}]
        return {"to" if direction == "egress" else "from": peers, "ports": chosen}

    def peer(self):
        namespaces = {"namespaceSelector": self.selector({"team": ["red"], "env": ["prod"]})}
        pods = {"podSelector": self.pods()}
        named = to_namespace(self.rng.choice(list(NAMESPACES)))
        return self.rng.choice([namespaces, pods, namespaces | pods, named])

    def pods(self):
        return self.selector({"app": [*PORTS, "web", "job"], "tier": ["front"]})

    def selector(self, labels):
        key = self.rng.choice(list(labels))
        values = self.rng.sample(labels[key], self.rng.randint(1, len(labels[key])))
        operator = self.rng.choice(["In", "NotIn", "Exists", "DoesNotExist"])
        expression = {"key": key, "operator": operator}
        expression |= {"values": values} if operator.endswith("In") else {}
        matching = {"matchLabels": {key: values[0]}}, {"matchExpressions": [expression]}
        return self.rng.choice([{}, {}, *matching])


async def deploy(node, plane):
    """Return the clients by name, and the endpoints of each service by cluster."""
    clients, endpoints = dict[str, Namespace](), {}
    for subnet, (name, labels) in enumerate(NAMESPACES.items()):
        await plane.create_namespace(name)
        await plane.admin.patch(f"/api/v1/namespaces/{name}", namespace(name, **labels))
        for host, (app, more) in enumerate({"web": {"tier": "front"}, "job": {}}.items(), 2):
            manifest = pod(f"{name}/{app}", f"10.1.{subnet}.{host}", app=app, **more)
            clients[f"{name}/{app}"] = await node.run_pod(plane, manifest)
        for tens, (app, port) in enumerate(PORTS.items(), 1):
            local = [f"10.1.{subnet}.{tens}{n}" for n in range(2)]
            for address, more in zip(local, ({"tier": "front"}, {}), strict=True):
                key = f"{name}/{app}-{address[-1]}"
                manifest = pod(key, address, ports={app: port}, app=app, **more)
                listen(await node.run_pod(plane, manifest), [port])
            endpoints[f"{name}/{app}"] = {
                "": (local, port),
                "west": ([f"10.2.{subnet}.{tens}{n}" for n in range(2)], port),
                "north": (["172.18.3.1"], NODE_PORTS[app]),
            }
    for key, by_cluster in endpoints.items():
        for cluster, (addresses, port) in by_cluster.items():
            manifest = endpoint_slice(key, addresses, source=cluster, port=port)
            await plane.admin.create(slices_in(key.partition("/")[0]), manifest)
    return clients, endpoints


async def observe(clients, endpoints):
    """Connect every client to every endpoint, and classify each client, service and cluster."""

    async def reaches(client, service, cluster):
        addresses, port = endpoints[service][cluster]
        return await asyncio.gather(*(connects(clients[client], one, port) for one in addresses))

    cases = list(product(clients, endpoints, ("", "west", "north")))
    results = dict(zip(cases, await asyncio.gather(*(reaches(*one) for one in cases)), strict=True))
    return {
        (client, service, cluster): "no client"
        if not any(results[client, service, ""])
        else ("admitted" if all(found) else "blocked")
        for (client, service, cluster), found in results.items()
        if cluster
    }


async def test_the_check_names_exactly_the_clients_that_kube_router_blocks(east):
    node, plane, _ = east
    clients, endpoints = await deploy(node, plane)
    await node.start_enforcer(plane, "10.1.9.9")
    routes, totals = list(product(endpoints, ("west", "north"))), Counter()
    for seed in range(ROUNDS):
        policies = {}
        for one in Generator(seed).policies():
            place = one["metadata"]["namespace"]
            policies[f"{place}/{one['metadata']['name']}"] = one
            await plane.admin.create(policies_in(place), one)
        await node.enforced(plane)
        observed = await observe(clients, endpoints)
        totals.update(observed.values())
        whole, *each = await blocking(plane, None, *({route} for route in routes))
        reported = {
            (client, *route)
            for route, rows in zip(routes, each, strict=True)
            for row in rows
            for client in clients.keys() & row.clients
        }
        blocked = {case for case, result in observed.items() if result == "blocked"}
        assert reported == blocked, (seed, policies)

        for row in whole:
            place, name = row.policy.split("/")
            if row.manifest:
                if policies.setdefault(row.manifest["metadata"]["name"], row) is row:
                    await plane.admin.create(policies_in(place), row.manifest)
                continue
            rules = policies[row.policy]["spec"]["egress"]
            rules.append(row.rule)
            await plane.admin.patch(f"{policies_in(place)}/{name}", {"spec": {"egress": rules}})
        await node.enforced(plane)
        assert await blocking(plane, None) == [()], (seed, policies)
        repaired = observed | dict.fromkeys(blocked, "admitted")
        assert await observe(clients, endpoints) == repaired, (seed, policies)
        for place in NAMESPACES:
            await plane.admin.delete(policies_in(place))
    assert min(totals[result] for result in ("blocked", "admitted", "no client")) >= ROUNDS, totals
    print(totals)  # noqa: T201 - the size of the comparison, for -s


@pytest.mark.parametrize("probes_anywhere", [True, False], ids=["default", "narrow-egress"])
async def test_under_default_deny_the_charts_policy_admits_only_what_agents_need(
    east, probes_anywhere
):
    node, plane, remote = east
    system = "replicator-system"
    narrow = (
        ()
        if probes_anywhere
        else (
            "--set-json",
            'networkPolicyEgress=[{"to":[{"namespaceSelector":{}}],"ports":[{"port":8080}]}]',
        )
    )
    chart = {one["kind"]: one for one in objects(render("networkPolicy=true", *narrow))}
    template = chart["Deployment"]["spec"]["template"]
    ports = {
        one["name"]: one["containerPort"] for one in template["spec"]["containers"][0]["ports"]
    }
    await deploy(node, plane)
    await plane.create_namespace(system)
    agents = {}
    for role, address in {"leader": "10.1.8.1", "standby": "10.1.8.2"}.items():
        manifest = pod(f"{system}/{role}", address, ports=ports, **template["metadata"]["labels"])
        agents[role] = await node.run_pod(plane, manifest)
    listen(agents["leader"], [7443, 7480, 7481])
    for one in (policy(f"{system}/deny", ingress=[], egress=[]), chart["NetworkPolicy"]):
        await plane.admin.create(policies_in(system), one)
    await node.start_enforcer(plane, "10.1.9.9")
    await node.enforced(plane)

    for caller in (remote, agents["standby"]):
        assert [await connects(caller, "10.1.8.1", port) for port in (7443, 7481)] == [True, True]
    # Between two pods of one node, kube-router lets the policy's egress rules admit any port.
    assert not await connects(remote, "10.1.8.1", 7480)
    for agent in agents.values():
        assert await connects(agent, "10.1.0.10", PORTS["cart"])
        assert await connects(agent, "10.2.0.10", PORTS["cart"]) == probes_anywhere
        assert await connects(agent, "172.18.3.1", NODE_PORTS["cart"]) == probes_anywhere
    assert await blocking(plane, None) == [()], "an agent is no client"
