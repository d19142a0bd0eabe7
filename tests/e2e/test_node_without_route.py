"""A node without a route, from dropped packets to the output of `doctor`.

The agents run in the namespace of a router, which joins three nodes of fjord and the pods of mesa.
The node agents are real processes, whose API server has only their ConfigMap.
"""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
from aiohttp import web
from structlog.testing import capture_logs

from replicator.dataplane.connections import survey
from replicator.dataplane.connections.nodes import NodeAgents
from testbed.lone_node import Namespace, kube_proxy_chain, missing
from testbed.virtual.agent_harness import AgentHarness
from testbed.waiting import eventually
from tests.replicator.cli.command import run
from tests.support.listed_nodes import ListedNodes
from tests.support.memory_config_map import MemoryConfigMap

pytestmark = [pytest.mark.e2e, pytest.mark.kernel, pytest.mark.slow]

NODES = {"node-a": 1, "node-b": 2, "node-c": 3}
PODS = "10.20.0.2", "10.20.0.3", "10.20.0.4"
ORDERS = "replicator-connections"
OUTSIDE_A_POD = """
import sys
from clusters.kubernetes import connection
from replicator.cli.main import main
connection.read_service_account = lambda *_: connection.Access("http://127.0.0.1:8001")
sys.exit(main(sys.argv[1:]))
"""


def attach(stack, router, network):
    """Return a new namespace, which is host 2 of a network behind the router."""
    made, link = Namespace(stack), f"net{network}"
    router.ip(
        f"link add name {link} up type veth peer name eth0 netns {made.path}",
        f"address add 10.{network}.0.1/24 dev {link}",
    )
    made.ip(
        "link set lo up",
        "link set eth0 up",
        f"address add 10.{network}.0.2/24 dev eth0",
        f"route add default via 10.{network}.0.1",
    )
    return made


async def serve(stack, namespace, port, handler):
    listening = namespace.socket("0.0.0.0")
    listening.bind(("", port))
    runner = web.ServerRunner(web.Server(handler), shutdown_timeout=0.1)
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    await web.SockSite(runner, listening).start()


async def healthy(_):
    return web.json_response({})


def api_server(config_map):
    async def handle(request):
        stored = await config_map.call("GET", "", body=None)
        if "watch" not in request.query:
            return web.json_response({"metadata": stored["metadata"], "items": [stored]})
        response, version = web.StreamResponse(), request.query["resourceVersion"]
        await response.prepare(request)
        while True:
            stored = await config_map.call("GET", "", body=None)
            if stored["metadata"]["resourceVersion"] != version:
                version = stored["metadata"]["resourceVersion"]
                event = {"type": "MODIFIED", "object": {"apiVersion": "v1", **stored}}
                await response.write(json.dumps(event).encode() + b"\n")
            await asyncio.sleep(0.05)

    return handle


def start_node_agent(stack, node, address):
    words = "node-agent", f"--config-map={ORDERS}", f"--address={address}"
    environ = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    with node.entered():
        process = subprocess.Popen([sys.executable, "-c", OUTSIDE_A_POD, *words], env=environ)
    stack.callback(process.wait)
    stack.callback(process.kill)


@pytest.fixture
async def fleet(tmp_path_factory, monkeypatch):
    """The router's namespace, and the running agents."""
    if reason := missing():
        pytest.skip(reason)
    monkeypatch.setattr(survey, "_ROUND_SECONDS", 6)
    folder, config_map = tmp_path_factory.mktemp("w"), MemoryConfigMap(ORDERS)
    config_map.entries = {}
    addresses = {name: (f"10.{network}.0.2", 7483) for name, network in NODES.items()}

    def open_node_agents(config, _, clock):
        nodes = NodeAgents(ListedNodes(addresses), "replicator-system", ORDERS, clock)
        return (config_map.client(), nodes) if config.cluster == "fjord" else None

    async with AsyncExitStack() as stack:
        router = Namespace(stack)
        router.set("ipv4/ip_forward", 1)
        stack.enter_context(router.entered())
        pods = attach(stack, router, 20)
        pods.ip(*(f"address add {address}/24 dev eth0" for address in PODS[1:]))
        await serve(stack, pods, 8080, healthy)
        for name, network in NODES.items():
            node = attach(stack, router, network)
            node.nft(kube_proxy_chain())
            await serve(stack, node, 10256, healthy)
            await serve(stack, node, 8001, api_server(config_map))
            start_node_agent(stack, node, addresses[name][0])
        agents = await stack.enter_async_context(AgentHarness(folder, ("fjord", "mesa")))
        agents.settings = {"probes": {"enabled": True}}
        agents.surroundings = replace(agents.surroundings, open_node_agents=open_node_agents)
        agents.export("mesa", *PODS)
        await agents.start("fjord")
        agents.settings = {}
        await agents.start_all("mesa")
        await agents.wait_replicated("mesa", *PODS)
        yield router, agents


async def test_doctor_names_the_node_whose_packets_are_dropped_and_no_traffic_moves(fleet, capsys):
    router, agents = fleet

    async def doctor():
        await asyncio.sleep(1)
        with capture_logs():  # The agents would log to the command's standard output.
            agent = agents.address("fjord")
            return await asyncio.to_thread(run, capsys, "doctor", "--agent", agent)

    await eventually(doctor, lambda done: done.status == 0)
    slices = agents.contents("fjord")
    router.nft("""
        table ip fault {
          chain forward { type filter hook forward priority 0; ip saddr 10.2.0.2 drop; }
        }""")
    done = await eventually(doctor, lambda done: "node-b cannot reach" in done.out, seconds=120)
    assert done.status == 1
    first = done.out.splitlines()[0]
    assert "node node-b cannot reach cluster mesa, unlike 2 other nodes" in first
    assert ("node-a" in done.out, "node-c" in done.out) == (False, False)
    assert agents.contents("fjord") == slices

    router.nft("delete table ip fault")
    await eventually(doctor, lambda done: done.status == 0 and "node-b" not in done.out)
