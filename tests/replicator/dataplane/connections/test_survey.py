"""Nodes without a route, from real routing, the real ConfigMap entry and a modelled network."""

import asyncio
from dataclasses import replace
from random import Random

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from replicator.dataplane.connections.survey import Probes, Survey
from replicator.dataplane.node_agent import connects
from replicator.dataplane.node_agent.connects import Connects, RefusedError
from replicator.failover.probing.prober import Scope
from replicator.failover.probing.result import Result
from replicator.failover.routing.model import DataPath, Loss, Reachability, Verdict, VerdictScope
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time
from tests.clusters.makers import CART
from tests.replicator.dataplane.connections.dispatching import Region
from tests.support.routing_harness import WEB

ACCEPTED, TIMEOUT = Result.ACCEPTED, Result.TIMEOUT
WEST, NORTH = "10.2.", "10.3."


class Fleet:
    """East's nodes. ``network`` gives the result for a node and an address."""

    def __init__(self, nodes=3, **values):
        self.region, self.clock = Region(**values), VirtualClock()
        self.network = lambda *_: ACCEPTED
        self.excluded, self.paths, self.dials, self.old = set(), {}, [], set()
        self.nodes = {f"n{number}": self._node(f"n{number}") for number in range(nodes)}
        self.region.dispatcher.nodes = nodes
        probes = Probes(
            self.region.probe_source, lambda: Scope(exclude=self.excluded), lambda: self.paths
        )
        self.survey = Survey(probes, self.region.dispatcher, self, self.clock)
        self._tasks = []

    def _node(self, name):
        async def dial(address, port, seconds):
            self.dials.append((name, address, port))
            result = self.network(name, address)
            await self.clock.sleep(seconds if result is TIMEOUT else 0.04)
            return result, 0.04

        return Connects(self.permitted, dial, self.clock)

    def permitted(self):
        return connects.decode(self.region.config_map.entries.get(connects.KEY, b""))

    async def connect(self, token, endpoint, *, full_handshake):
        async def ask(name):
            try:
                if name not in self.old:
                    return await self.nodes[name].connect(connects.name(endpoint), full_handshake)
            except RefusedError:
                return None

        return dict(zip(self.nodes, await asyncio.gather(*map(ask, self.nodes)), strict=True))

    def block(self, nodes, prefix, result=TIMEOUT):
        self.network = lambda node, address: (
            result if node in nodes and address.startswith(prefix) else ACCEPTED
        )

    async def findings(self, seconds):
        """Let time pass, and return every message that was shown meanwhile."""
        self.region.settle(0)
        self._tasks = self._tasks or [asyncio.create_task(self.survey.run())]
        seen = {}
        for _ in range(seconds):
            await self.clock.sleep(1)
            await self.region.dispatcher.step()
            seen |= dict.fromkeys(self.now())
        assert not self._tasks[0].done(), self._tasks[0].exception()
        return list(seen)

    def now(self):
        return [one.message.partition(":")[0] for one in self.survey.problems()]


@pytest.mark.parametrize(
    ("result", "symptom"),
    [(TIMEOUT, "time out"), (Result.NO_ROUTE, "find no route"), (Result.REFUSED, "are refused")],
)
@in_virtual_time
async def test_a_node_that_alone_fails_is_named_until_it_connects_again(result, symptom):
    east = Fleet()
    east.block({"n1"}, WEST, result)
    assert await east.findings(70) == ["node n1 cannot reach cluster west, unlike 2 other nodes"]
    [problem] = east.survey.problems()
    assert (problem.code, f" port 8080 {symptom} (since" in problem.message) == (
        "node_without_route",
        True,
    )
    east.block({}, WEST)
    await east.findings(30)
    assert east.now() == []


@in_virtual_time
async def test_a_node_is_named_although_the_leader_cannot_reach_the_cluster_either():
    east = Fleet()
    east.paths = {"west": DataPath(Reachability.UNREACHABLE)}
    east.block({"n0", "n1"}, WEST)
    assert await east.findings(70) == [
        "nodes n0, n1 cannot reach cluster west, unlike 1 other node"
    ]


@in_virtual_time
async def test_dozens_of_nodes_without_any_route_are_one_short_finding():
    east = Fleet(60)
    east.block({f"n{number}" for number in range(10, 50)}, "10.")
    await east.findings(120)
    nodes = "nodes n10, n11, n12, n13, n14 and 35 more"
    assert east.now() == [f"{nodes} cannot reach clusters north, west, unlike 20 other nodes"]


NO_FAULT_OF_A_NODE = {
    "a firewall blocks all nodes": lambda _, address: address.startswith(WEST),
    "a pod is dead": lambda _, address: address == "10.2.0.1",
    "one node misses one pod": lambda node, address: (node, address) == ("n1", "10.2.0.1"),
    "one node reaches one pod": lambda node, address: node == "n1" and address[-3:] != "0.2",
}


@pytest.mark.parametrize("fails", NO_FAULT_OF_A_NODE.values(), ids=NO_FAULT_OF_A_NODE)
@in_virtual_time
async def test_a_fault_that_cuts_no_single_node_off_is_no_finding(fails):
    east = Fleet()
    east.region.publish(west=4)
    east.network = lambda node, address: TIMEOUT if fails(node, address) else ACCEPTED
    assert await east.findings(600) == []
    assert any(fails(node, address) for node, address, _ in east.dials)


@pytest.mark.extended
@pytest.mark.parametrize(("share", "reported"), [(0.02, 0), (0.2, 30)])
@in_virtual_time
async def test_random_failures_on_all_nodes_are_no_finding(share, reported):
    east, rng = Fleet(20), Random(1)
    east.paths = dict.fromkeys(("west", "north"), DataPath(loss=Loss(reported)))
    east.network = lambda *_: TIMEOUT if rng.random() < share else ACCEPTED
    assert await east.findings(1800) == []
    assert {address[:5] for _, address, _ in east.dials} == {WEST, NORTH}


@pytest.mark.parametrize("result", [None, Result.LOCAL_ERROR])
@in_virtual_time
async def test_a_node_that_does_not_try_is_not_named_and_hides_no_other(result):
    east = Fleet()
    east.old = {"n0"} if result is None else set()
    east.network = lambda node, _: {"n0": result, "n1": TIMEOUT, "n2": ACCEPTED}[node]
    await east.findings(120)
    assert east.now() == ["node n1 cannot reach clusters north, west, unlike 1 other node"]


@in_virtual_time
async def test_a_node_is_named_although_most_pods_admit_no_node():
    east = Fleet()
    east.region.publish(west=12, north=0)
    east.network = lambda node, to: ACCEPTED if to == "10.2.0.7" and node != "n1" else TIMEOUT
    await east.findings(360)
    for _ in range(10):
        await east.findings(20)
        assert east.now() == ["node n1 cannot reach cluster west, unlike 2 other nodes"]


@in_virtual_time
async def test_endpoints_that_fail_the_leaders_probes_are_sampled_last():
    east = Fleet()
    east.region.publish_zones("west", *"aaabbbbbbb")
    east.region.remote["west"][3] = replace(east.region.remote["west"][3], node="w1")
    scopes = VerdictScope(zone="a"), VerdictScope(service=CART, address="10.2.0.5")
    scopes += (VerdictScope(node="w1"),)
    east.paths = {"west": DataPath(verdicts=dict.fromkeys(scopes, Verdict()))}
    await east.findings(120)
    dialed = {address for _, address, _ in east.dials if address.startswith(WEST)}
    assert dialed == {f"10.2.0.{host}" for host in range(6, 10)}


@in_virtual_time
async def test_a_missing_route_of_one_address_family_is_named():
    east = Fleet()
    east.region.service({"ipFamilies": ["IPv4", "IPv6"]}, affinity="none")
    east.region.remote["west"].append(Endpoint("fd00:2::1", WEB))
    east.block({"n1"}, "fd00:")
    assert await east.findings(100) == [
        "node n1 cannot reach cluster west over IPv6, unlike 2 other nodes"
    ]


ENDINGS = {
    "the node is deleted": lambda east: east.nodes.pop("n1"),
    "its node agent stops": lambda east: east.old.add("n1"),
    "the cluster goes dark": lambda east: east.block(east.nodes, WEST),
    "the cluster is excluded": lambda east: east.excluded.add("west"),
    "the cluster has no pods": lambda east: east.region.publish(west=0),
}


@pytest.mark.parametrize("end", ENDINGS.values(), ids=ENDINGS)
@in_virtual_time
async def test_a_finding_ends_with_its_evidence(end):
    east = Fleet()
    east.block({"n1"}, WEST)
    assert await east.findings(70)
    end(east)
    await east.findings(240)
    assert east.now() == []


def _change_west(**fields):
    def change(east):
        east.region.remote["west"] = [replace(e, **fields) for e in east.region.remote["west"]]

    return change


PROHIBITIONS = {
    "excluded": lambda east: east.excluded.add("west"),
    "not ready": _change_west(ready=False),
    "MySQL": _change_west(ports=(Port("http", 3306),)),
    "UDP": _change_west(ports=(Port("http", 8080, "UDP"),)),
    "SSH Service port": lambda east: east.region.service({"ports": [{"name": "http", "port": 22}]}),
    "opt-out": lambda east: east.region.service(probe="false"),
}


@pytest.mark.parametrize("prohibit", PROHIBITIONS.values(), ids=PROHIBITIONS)
@in_virtual_time
async def test_an_endpoint_that_may_not_be_probed_is_neither_dialed_nor_listed(prohibit):
    east = Fleet()
    await east.findings(30)
    assert any(address.startswith(WEST) for _, address, _ in east.dials)
    east.dials.clear()
    prohibit(east)
    await east.findings(120)
    assert [dial for dial in east.dials if not dial[1].startswith(NORTH)] == []
    assert [name for name in east.permitted() if not name.startswith(NORTH)] == []


@pytest.mark.extended
@in_virtual_time
async def test_a_healthy_node_makes_five_connects_a_minute_and_causes_no_write():
    east = Fleet()
    await east.findings(60)
    writes, east.dials = east.region.config_map.writes, []
    await east.findings(600)
    assert sum(node == "n0" for node, _, _ in east.dials) == 50
    assert east.region.config_map.writes == writes


@in_virtual_time
async def test_a_single_node_makes_no_connect():
    east = Fleet(1)
    assert (await east.findings(60), east.dials, east.permitted()) == ([], [], {})


@in_virtual_time
async def test_loss_at_another_service_does_not_delay_the_naming_of_a_node():
    east = Fleet()
    east.paths = {"west": DataPath(loss=Loss(60, services=(ServiceKey("ci", "runner"),)))}
    east.block({"n1"}, WEST)
    assert await east.findings(70) == ["node n1 cannot reach cluster west, unlike 2 other nodes"]
