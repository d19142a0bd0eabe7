"""Probes through the kernel's SYN proxy, which answers for pods whether or not they are alive."""

import asyncio
import socket
from contextlib import ExitStack

import pytest

from clusters.model import Endpoint, Port
from clusters.runtime.clock import SystemClock
from replicator.failover.probing.dialer import dial_tcp, thorough
from replicator.failover.probing.prober import Prober, Scope
from replicator.failover.probing.result import Result
from testbed.lone_node import BACKEND_PORT, IPV4, IPV6, LoneNode, missing
from tests.support.probing import CART, FakeProbeTargets

pytestmark = [pytest.mark.e2e, pytest.mark.kernel]
PROXY = "synproxy mss 1400 wscale 7 timestamp sack-perm"


@pytest.fixture(params=[IPV4, IPV6], ids=["IPv4", "IPv6"])
def node(request):
    """A node that proxies the handshakes between its pod and the backends."""
    if reason := missing():
        pytest.skip(reason)
    with ExitStack() as stack:
        made = LoneNode(stack, request.param)
        made.node.set("netfilter/nf_conntrack_tcp_loose", 0)
        made.node.nft(f"""
            table inet gateway {{
              chain raw {{
                type filter hook prerouting priority raw;
                tcp dport {BACKEND_PORT} tcp flags == syn notrack
              }}
              chain admit {{
                type filter hook forward priority 0;
                tcp dport {BACKEND_PORT} ct state invalid,untracked {PROXY}
                ct state invalid drop
              }}
            }}""")
        yield made


def go_dark(node):
    node.backends.nft("""
        table inet dark {
          chain pods { type filter hook input priority 0; meta l4proto tcp drop; }
        }""")


def dial(node, dialer, seconds):
    with node.pod.entered():
        return asyncio.run(dialer(node.ips.backend, BACKEND_PORT, seconds))[0]


@pytest.mark.parametrize("defers_accept", [False, True])
def test_live_pod_passes_a_thorough_probe_and_receives_no_data(node, defers_accept):
    node.listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 30 * defers_accept)
    assert dial(node, thorough(dial_tcp), 5) is Result.ACCEPTED
    with node.listener.accept()[0] as connection:
        assert connection.recv(1) == b""


def test_dead_pod_passes_a_plain_probe_and_fails_a_thorough_one(node):
    go_dark(node)
    assert dial(node, dial_tcp, 5) is Result.ACCEPTED
    assert dial(node, thorough(dial_tcp), 0.2) is Result.TIMEOUT


@pytest.mark.parametrize("node", [IPV4], indirect=True)
def test_region_behind_the_proxy_becomes_unreachable_once_its_agent_is_silent_too(node):
    source = FakeProbeTargets(west={CART: [Endpoint(node.ips.backend, (Port("", BACKEND_PORT),))]})
    prober = Prober(source, SystemClock(), dial_tcp, Scope)

    async def until(state):
        async with asyncio.timeout(60):
            while "west" not in prober.paths or prober.paths["west"].state != state:
                await SystemClock().sleep(0.1)

    async def scenario():
        task = asyncio.create_task(prober.run())
        await until("reachable")
        go_dark(node)
        await until("unreachable")
        assert task.cancel()

    with node.pod.entered():
        asyncio.run(scenario())
