"""``doctor`` predicts a failover that kube-router blocks, and its rule makes the failover work.

Both API servers, both agents and both kube-proxies are real. The agents are processes on east's
node, so the commands reach them without a port-forward.
"""

import asyncio
import json
import os
import socket
from contextlib import AsyncExitStack, suppress

import pytest

from replicator.cli.console import cluster_access
from testbed.agent_programs import agent_of, change_config, init
from testbed.kube import tools
from testbed.kube.api import Api
from testbed.kube.control_plane import ControlPlane
from testbed.lone_node import Namespace
from testbed.nodes.programs import kubernetes
from testbed.objects import PODS, SERVICES, service
from testbed.policy_node import Node, connects, listen, missing, policies_in
from testbed.policy_objects import pod, policy, to_namespace
from testbed.waiting import eventually
from tests.replicator.cli.command import run

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.kernel,
    pytest.mark.slow,
    pytest.mark.timeout(900, func_only=True),
]

PEER_PORTS = {"east": 7443, "west": 7444}
OPERATOR_PORTS = {"east": 7480, "west": 7490}
CONNECTIONS = 50
NAMED = "NetworkPolicy front/shop-only lets 1 pod (front/web) reach shop/cart in this cluster"


async def relay(stack, host: Namespace, port):
    """Let ``host`` reach a port of this thread's loopback on its own loopback."""

    async def copy(reader, writer):
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)
        writer.close()

    async def serve(reader, writer):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    [listener] = listen(host, [port])
    await stack.enter_async_context(await asyncio.start_server(serve, sock=listener))


async def start_agent(stack, folder, plane, advertise):
    config, port = folder / plane.name / "agent.yaml", OPERATOR_PORTS[plane.name]
    source = {"kind": "kubernetes", "kubeconfig": str(plane.admin_kubeconfig)}
    changes = {
        "operator": f"127.0.0.1:{port}",
        "health": f"127.0.0.1:{port + 1}",
        "source": source | {"advertise": advertise},
        "target": {"mode": "mcs"},
        "probes": {"enabled": plane.name == "east"},
    }
    change_config(config, changes)
    probe = await stack.enter_async_context(Api(f"http://127.0.0.1:{port + 1}"))
    agent = agent_of(plane.name, config, probe)
    stack.push_async_callback(agent.kill)
    await agent.start()


@pytest.fixture(params=["pods", "nodes"])
async def clusters(request, programs, tmp_path, monkeypatch):
    """Yield east's node and control plane, its client, and the listener of cart in each cluster."""
    if reason := missing():
        pytest.skip(reason)
    monkeypatch.setenv("PATH", str(tools.kubectl().parent), prepend=os.pathsep)
    tools.kube_router(), kubernetes()  # A download needs the machine's network.
    async with AsyncExitStack() as stack:
        nodes = {"east": Node(stack, "172.18.1.1"), "west": Node(stack, "172.18.2.1")}
        east = nodes["east"]
        east.link(nodes["west"])
        addresses = {"east": "10.1.0.10", "west": "10.2.0.10"}
        if request.param == "nodes":  # As in kind: one pod CIDR for all, and masquerading.
            addresses["west"] = addresses["east"]
            hook = "type nat hook postrouting priority 110"
            east.net.nft(f"table ip pods {{ chain out {{ {hook}; oifname wan masquerade; }}; }}")
        stack.enter_context(east.net.entered())
        init(tmp_path / "agents", PEER_PORTS)
        planes, listeners = {}, {}
        for index, (name, node) in enumerate(nodes.items()):
            plane = planes[name] = ControlPlane(name, index, programs, tmp_path / name)
            await stack.enter_async_context(plane)
            await node.register(plane)
            await asyncio.gather(*map(plane.create_namespace, ("shop", "replicator-system")))
            await plane.admin.create(SERVICES, service("cart", affinity="local"))
            cart = await node.run_pod(plane, pod("shop/cart", addresses[name], app="cart"))
            [listeners[name]] = listen(cart, [8080])
            if node is not east:
                await relay(stack, node.net, int(plane.server.rpartition(":")[2]))
            await node.start_proxy(plane)
        await asyncio.gather(
            *(start_agent(stack, tmp_path / "agents", p, request.param) for p in planes.values())
        )
        await planes["east"].create_namespace("front")
        client = await east.run_pod(planes["east"], pod("front/web", "10.1.0.2"))
        await east.start_enforcer(planes["east"], "10.1.9.9")
        monkeypatch.setenv("KUBECONFIG", str(planes["east"].admin_kubeconfig))
        monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
        monkeypatch.setattr(cluster_access, "use_agent_of", lambda *_, **__: None)
        yield east, planes["east"], client, listeners


def accepted(listener: socket.socket) -> int:
    """Count the connections that have arrived since the last call."""
    listener.settimeout(0)
    count = 0
    with suppress(BlockingIOError):
        while True:
            listener.accept()[0].close()
            count += 1
    return count


async def test_the_rule_that_doctor_prints_lets_the_clients_fail_over(clusters, capsys):
    node, plane, client, listeners = clusters
    cluster_ip = (await plane.admin.get(f"{SERVICES}/cart"))["spec"]["clusterIP"]

    async def command(*words):
        words = "--context=e2e", *words, f"--agent=127.0.0.1:{OPERATOR_PORTS['east']}"
        return await asyncio.to_thread(run, capsys, *words)

    async def call():
        """Return how many connections each cluster's pod got, and how many failed."""
        results = await asyncio.gather(
            *(connects(client, cluster_ip, 80) for _ in range(CONNECTIONS))
        )
        return {name: accepted(one) for name, one in listeners.items()}, results.count(False)

    async def set_ready(status):
        conditions = [{"type": "Ready", "status": status}]
        await plane.admin.patch(f"{PODS}/cart/status", {"status": {"conditions": conditions}})

    rules = [{"to": [to_namespace("shop")]}]
    await plane.admin.create(policies_in("front"), policy("front/shop-only", egress=rules))
    await node.enforced(plane)
    local, remote = {"east": CONNECTIONS, "west": 0}, {"east": 0, "west": CONNECTIONS}
    await eventually(call, lambda result: result == (local, 0))
    done = await eventually(lambda: command("doctor"), lambda d: NAMED in d.out and not d.status)
    assert "they cannot fail over" in done.out
    assert NAMED in (await command("explain", "shop/cart")).out
    [printed] = (line for line in done.out.splitlines() if "spec.egress of" in line)

    await set_ready("False")  # The warning is true.
    await eventually(call, lambda result: result[1] == CONNECTIONS)
    await eventually(lambda: command("doctor"), lambda d: "shop/cart already fail" in d.out)
    assert await call() == ({"east": 0, "west": 0}, CONNECTIONS)
    await set_ready("True")
    await eventually(call, lambda result: result == (local, 0))

    rules.append(json.loads(printed.partition("front/shop-only: ")[2]))
    await plane.admin.patch(f"{policies_in('front')}/shop-only", {"spec": {"egress": rules}})
    await node.enforced(plane)
    report = (await command("doctor", "-o", "json")).document["network_policies"]
    assert (report["checked"], report["blocking"]) == (True, [])
    await set_ready("False")
    await eventually(call, lambda result: result == (remote, 0))
