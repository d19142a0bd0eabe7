"""Counts of open connections between this version and the code of release 1.7."""

import runpy
import sys
from types import ModuleType

import aiohttp
import pytest
from aiohttp.test_utils import TestServer as Server
from pydantic import TypeAdapter

from replicator.node_agent.metrics import NodeMetrics
from tests.replicator.connections import census_fixtures
from tests.replicator.connections.census_fixtures import WEST, flow

cluster_of, east = census_fixtures.cluster_of, census_fixtures.east


@pytest.fixture
def old(source_of, monkeypatch):
    """The report and the server of a 1.7 node agent, as one module."""
    module = ModuleType("node_agent_1_7")
    for name in ("report", "server"):
        path = source_of("9fc5b7bc") / f"replicator/node_agent/{name}.py"
        vars(module).update(runpy.run_path(str(path), run_name=module.__name__))
    monkeypatch.setitem(sys.modules, module.__name__, module)
    return module


async def test_a_count_with_a_1_7_node_agent_names_its_node_as_partly_counted(east, old):
    async def report(_):
        return old.Report(east.region.clock.wall_ns(), "")

    node = east.nodes["b"]
    node.server = Server(old.application(NodeMetrics(), lambda: node.token, report, None))
    async with node.server:
        [gap] = (await east.count())["uncounted"]
        assert (gap["nodes"]["names"], "older than 1.8" in gap["reason"]) == (["b"], True)
        assert await east.problems(11) == []


async def test_a_1_7_leader_parses_a_report_and_gets_no_direct_connection(east, old):
    node = east.nodes["a"]
    node.table = [flow(), flow(WEST)]
    headers = {"Authorization": f"Bearer {node.token.decode()}"}
    url = node.server.make_url(f"{old.PATH}?count=1")
    async with aiohttp.request("GET", url, headers=headers) as response:
        report = TypeAdapter(old.Report).validate_json(await response.read())
    assert [row.address for row in report.open] == ["10.96.0.5"]
