"""Whole agents report and avoid a dead node, and say how long probes need for all endpoints."""

import asyncio
import re
from contextlib import asynccontextmanager

import pytest
import yaml

from replicator.daemon.surroundings import Surroundings
from replicator.failover.probing.result import Result
from testbed.virtual.agent_harness import AgentHarness, manifest
from testbed.virtual.probe_dialer import ProbeDialer
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.agent_pair import run_cli

AGENTS = ("fjord-a", "mesa-a")
PORTS = {"cart": 8080, "pay": 8080, "orders": 3306}
"""Probes skip the MySQL port."""


def export(agents, nodes):
    """Give mesa one pod of each service on each node. An address's third byte is its node."""
    for number, (service, port) in enumerate(PORTS.items(), 1):
        document = yaml.safe_load(manifest(name=service, service=service))
        document["ports"][0]["port"] = port
        document["endpoints"] = [
            {"addresses": [f"10.40.{node}.{number}"], "nodeName": f"node-{node}"}
            for node in range(nodes)
        ]
        (agents.folder / "mesa" / "source" / f"{service}.yaml").write_text(yaml.safe_dump(document))


@asynccontextmanager
async def running(folder, dead, nodes=3, **probes):
    async with AgentHarness(folder, AGENTS) as agents:
        agents.simulate_probes(0.02).fail(lambda one: one.address.split(".")[2] in dead)
        agents.settings = {"probes": {"enabled": True, "exclude": ["fjord"], **probes}}
        export(agents, nodes)
        await agents.start_all(*AGENTS)
        await asyncio.sleep(10)
        yield agents


def turned_off(agents):
    entries = (one for document in agents.target_slices("fjord") for one in document["endpoints"])
    return {one["addresses"][0] for one in entries if not one["conditions"]["ready"]}


@in_virtual_time
async def test_all_pods_of_a_dead_node_are_off_and_reported_until_it_recovers(tmp_path, capsys):
    dead = set()
    async with running(tmp_path, dead) as agents:
        views = agents["fjord-a"].views
        dead.add("1")
        await asyncio.sleep(12)
        assert turned_off(agents) == {"10.40.1.1", "10.40.1.2", "10.40.1.3"}
        nodes = views.status()["routing"]["paths"][0]["unreachable_nodes"]
        assert (nodes["names"], nodes["services"]["count"]) == (["node-1"], 3)
        assert "reachable except 1 node" in (await run_cli(agents, capsys, "status")).out
        explain = await run_cli(agents, capsys, "explain", "shop/orders")
        assert "node node-1 of mesa is unreachable" in explain.out
        assert b'unreachable_nodes{cluster="mesa"} 1.0' in views.metrics()
        dead.clear()
        await asyncio.sleep(30)
        assert turned_off(agents) == set()
        assert b'unreachable_nodes{cluster="mesa"} 0.0' in views.metrics()


@in_virtual_time
async def test_status_and_the_metric_give_the_visit_time_at_the_rate_limit(tmp_path, capsys):
    async with running(tmp_path, set(), nodes=50, max_rate=5) as agents:
        views = agents["fjord-a"].views
        seconds = views.status()["routing"]["probe_visit_seconds"]
        [metric] = re.findall(rb"(?m)^replicator_probe_visit_seconds (.*)", views.metrics())
        assert seconds == round(float(metric), 1)
        assert seconds >= 100 / 5
        status = await run_cli(agents, capsys, "status")
        assert "PROBES     visit every endpoint in use within " in status.out


@pytest.mark.parametrize(
    ("fault", "code"),
    [(Result.NO_ROUTE, "leader_node_impaired"), (Result.LOCAL_ERROR, "probes_not_sent")],
)
@in_virtual_time
async def test_leader_whose_probes_alone_fail_reports_its_own_node(tmp_path, capsys, fault, code):
    async with AgentHarness(tmp_path, AGENTS) as agents:
        agents.surroundings = Surroundings(
            dial=ProbeDialer(0.001).fail(result=fault),
            second_dial=ProbeDialer(0.02),
        )
        agents.settings = {"probes": {"enabled": True, "exclude": ["fjord"]}}
        export(agents, 3)
        await agents.start_all(*AGENTS)
        await asyncio.sleep(40)
        assert turned_off(agents) == set()
        assert "the leader's node" in (await run_cli(agents, capsys, "doctor")).out
        views = agents["fjord-a"].views
        assert [problem["code"] for problem in views.status()["problems"]] == [code]
        assert f"replicator_{code} 1.0".encode() in views.metrics()
