"""The real Host, with real sockets, in network namespaces that each test makes."""

import asyncio
import os
import shutil
import socket
import sys
from contextlib import ExitStack, nullcontext, suppress

import aiohttp
import pytest
from aiohttp import web

from replicator.dataplane.node_agent import flows as flows_module
from replicator.dataplane.node_agent import host as host_module
from replicator.dataplane.node_agent.host import Host, HostError
from replicator.dataplane.node_agent.kube_proxy import KubeProxy
from replicator.dataplane.node_agent.liveness import Liveness
from testbed.lone_node import (
    BACKEND_PORT,
    IPV4,
    IPV6,
    NODE_PORT,
    OTHER_PORT,
    PORT,
    LoneNode,
    kube_proxy_chain,
    missing,
)
from tests.e2e.node_connections import is_reset, works

pytestmark = [pytest.mark.e2e, pytest.mark.kernel]

families = pytest.mark.parametrize("ips", [IPV4, IPV6], ids=["ipv4", "ipv6"])
firewalls = pytest.mark.parametrize("gke", [False, True], ids=["open", "gke"])


@pytest.fixture(scope="module", autouse=True)
def _namespaces():
    if reason := missing():
        pytest.skip(reason)


@pytest.fixture
def gke():
    """Whether the node has GKE's firewall; see ``firewalls``."""
    return False


@pytest.fixture
async def start(gke):
    """Return a function that makes a node, moves the test into it and returns it with its Host."""
    async with aiohttp.ClientSession() as http:
        with ExitStack() as stack:

            def make(ips=IPV4, **options):
                net = LoneNode(stack, ips, **options)
                if gke:
                    net.firewall_like_gke()
                stack.enter_context(net.node.entered())
                return net, Host(KubeProxy(http))

            yield make


@pytest.fixture(autouse=True)
def _rule_seconds(request, monkeypatch):
    """Keep rules for longer than a busy machine needs, unless the test sets a time."""
    for module in (flows_module, host_module):
        monkeypatch.setattr(module, "RULE_SECONDS", getattr(request, "param", 600))


def ours(flow):
    return flow.frontend[1] in {PORT, NODE_PORT}


async def survivors(host, ends):
    """Tidy as the closer does until these sockets are reset, and return the keys of the rest."""
    for _ in range(500):
        await host.tidy()  # Also closes the packet log of a connection test.
        if all(map(is_reset, ends.values())):
            break
        await asyncio.sleep(0.02)
    return [name for name, end in ends.items() if not is_reset(end)]


def fill(end):
    """Send until the buffers are full, so that the kernel keeps sending by itself."""
    end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 16)
    end.settimeout(0)
    with suppress(BlockingIOError):
        while True:
            end.send(bytes(1 << 16))


def datagram(net, port=PORT):
    client = net.pod.socket(net.ips.service, socket.SOCK_DGRAM)
    client.connect((net.ips.service, port))
    client.send(b"first")
    return client


def receiver(net, address):
    server = net.backends.socket(address, socket.SOCK_DGRAM)
    server.bind((address, BACKEND_PORT))
    return server


async def listed(host, count):
    """Return our flows, once packets that wait for neighbor discovery have arrived."""
    async with asyncio.timeout(20):
        while len(found := await host.flows(ours)) != count:  # noqa: ASYNC110 - kernel state
            await asyncio.sleep(0.02)
    return found


@families
@firewalls
@pytest.mark.parametrize("bridged", [False, True], ids=["routed", "bridged"])
@pytest.mark.parametrize("masquerade", [False, True], ids=["plain", "masquerade"])
@pytest.mark.parametrize("dark", [False, True], ids=["live", "dark"])
async def test_a_reset_closes_every_kind_of_client_and_spares_bystanders(
    start, ips, bridged, masquerade, dark
):
    net, host = start(ips, bridged=bridged, masquerade=masquerade)
    ways = {
        "pod": (net.pod, (ips.service, PORT)),
        "host network": (net.node, (ips.service, PORT)),
        "pod to node port": (net.pod, (ips.node, NODE_PORT)),
        "outside to node port": (net.outside, (ips.node, NODE_PORT)),
    }
    habits = "idle", "uploads", "downloads", "sent FIN", "got FIN"
    pairs = {(way, habit): net.connect(*ways[way]) for way in ways for habit in habits}
    others = (ips.service, OTHER_PORT), (ips.backend, BACKEND_PORT)
    bystanders = [net.connect(net.pod, to) for to in others]
    for way in ways:
        fill(pairs[way, "downloads"][1])
        pairs[way, "sent FIN"][0].shutdown(socket.SHUT_WR)
        pairs[way, "got FIN"][1].shutdown(socket.SHUT_WR)
    if dark:
        net.darken()
    for way in ways:
        fill(pairs[way, "uploads"][0])

    found = await host.flows(ours)
    assert {flow.client for flow in found} == {c.getsockname()[:2] for c, _ in pairs.values()}
    assert {flow.source for flow in found} == {s.getpeername()[:2] for _, s in pairs.values()}
    assert {flow.backend for flow in found} == {(ips.backend, BACKEND_PORT)}
    await host.reset(found)

    assert await survivors(host, {name: client for name, (client, _) in pairs.items()}) == []
    if dark:
        net.backends.nft("delete table inet dark")
    else:
        assert await survivors(host, {name: server for name, (_, server) in pairs.items()}) == []
    assert all(works(*pair) for pair in bystanders)
    assert works(*net.connect(*ways["pod"]))


@families
@firewalls
@pytest.mark.parametrize("dark", [False, True], ids=["live", "dark"])
async def test_idle_connections_through_a_bridge_or_a_node_port_can_be_tested(start, ips, dark):
    net, host = start(ips, bridged=True, masquerade=True)
    net.connect(net.pod, (ips.service, PORT))
    for origin in (net.pod, net.outside, net.node):
        net.connect(origin, (ips.node, NODE_PORT))
    if dark:
        net.darken()
    results = await asyncio.gather(*(host.test([flow], 2) for flow in await host.flows(ours)))
    await host.tidy()
    expected = Liveness.SILENT if dark else Liveness.ANSWERS
    assert [result for one in results for result in one.values()] == [expected] * 4


@families
@firewalls
@pytest.mark.parametrize("origin", ["pod", "node"])
async def test_the_entry_of_a_client_that_timed_out_is_silent(start, ips, origin):
    net, host = start(ips, masquerade=True)
    clients = [net.connect(getattr(net, origin), (ips.service, PORT))[0] for _ in range(8)]
    net.darken()
    for client in clients:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 100)
        client.send(b"?")
    for client in clients:
        with pytest.raises(TimeoutError, match="Connection timed out"):
            client.recv(1)
    results = await host.test(await host.flows(ours), 2)
    await host.tidy()
    assert list(results.values()) == [Liveness.SILENT] * 8


@families
@pytest.mark.parametrize("gke", [True])
async def test_tracked_packets_need_no_route_to_the_service_and_create_no_entry(start, ips):
    net, host = start(ips)
    ends = net.connect(net.pod, (ips.service, PORT))
    net.node.ip(f"route delete {ips.service}")
    [flow] = await host.flows(ours)
    assert await host.test([flow], 2) == {flow: Liveness.ANSWERS}
    ended = flow._replace(client=(flow.client[0], 1), source=(flow.client[0], 1))
    await host.reset([ended, flow])
    assert await survivors(host, dict(enumerate(ends))) == []
    assert "sport=1 " not in net.node.run("conntrack", "--dump")


@families
@firewalls
@pytest.mark.parametrize("lossy", ["pod", "backends"])
async def test_an_end_that_misses_its_prompt_is_prompted_again(start, ips, lossy):
    net, host = start(ips, masquerade=True)
    client, server = net.connect(net.pod, (ips.service, PORT))
    loss = "chain in { type filter hook input priority 0; meta l4proto tcp drop; }"
    getattr(net, lossy).nft(f"table inet loss {{ {loss}\n}}")
    await host.reset(await host.flows(ours))
    getattr(net, lossy).nft("delete table inet loss")
    assert not is_reset(client if lossy == "pod" else server)
    assert await survivors(host, {"client": client, "server": server}) == []


@families
async def test_a_later_reset_keeps_the_rules_of_an_earlier_one(start, ips):
    net, host = start(ips)
    for _ in range(2):
        net.connect(net.pod, (ips.service, PORT))
    found = await host.flows(ours)
    for flow in found:
        await host.reset([flow])
    table = net.node.run("nft", "list", "table", "inet", "replicator")
    assert [f" . {flow.client[1]} . " in table for flow in found] == [True, True]


@families
@pytest.mark.parametrize("fault", ["blackhole", "dead neighbor"])
async def test_all_clients_are_reset_although_prompts_cannot_reach_the_backend(
    start, monkeypatch, ips, fault
):
    monkeypatch.setattr(host_module, "_RULES_BATCH", 350)
    monkeypatch.setattr(host_module, "_REPEAT_SECONDS", 600)
    net, host = start(ips)
    clients = [net.connect(net.pod, (ips.service, PORT))[0] for _ in range(400)]
    if fault == "blackhole":
        net.node.ip(f"route add blackhole {ips.backend}")
    else:
        net.backends.ip(f"address delete {ips.backend}/{ips.prefix} dev eth0")
        net.node.set(f"ipv{4 if ips is IPV4 else 6}/neigh/backends/unres_qlen_bytes", 1 << 24)
        net.node.ip("neighbor flush dev backends")
    await host.reset(await host.flows(ours))
    assert await survivors(host, dict(enumerate(clients))) == []


@families
@pytest.mark.parametrize("zone", ["", "ct zone set 7", "ct original zone set 7"])
async def test_forgotten_udp_and_half_open_flows_move_to_the_new_backend(start, ips, zone):
    net, host = start(ips, masquerade=True)
    net.node.set("netfilter/nf_conntrack_acct", 1)
    net.node.set("netfilter/nf_conntrack_timestamp", 1)
    net.node.nft(
        f"table inet zones {{ chain pre {{ type filter hook prerouting priority raw; {zone}\n}}\n}}"
    )
    net.darken()
    spare, udp, bystander = receiver(net, ips.spare), datagram(net), datagram(net, OTHER_PORT)
    half_open = net.pod.socket(ips.service)
    half_open.settimeout(0)
    half_open.connect_ex((ips.service, PORT))
    found = await listed(host, 2)
    assert sorted((f.protocol, f.established) for f in found) == [("TCP", False), ("UDP", False)]
    net.route_to(ips.spare)

    ended = found[0]._replace(client=(found[0].client[0], 1))
    await host.forget([ended, *found])

    assert not set(found) & set(await host.flows(ours))
    bystander.send(b"stays")
    udp.send(b"moves")
    assert spare.recv(16) == b"moves"
    await host.forget(found)  # The same client socket now has an entry with another backend.
    assert ips.spare in [f.backend[0] for f in await host.flows(ours) if f.protocol == "UDP"]


async def test_a_handshake_that_completed_since_the_scan_is_not_forgotten(start):
    net, host = start()
    net.connect(net.pod, (IPV4.service, PORT))
    found = await host.flows(ours)
    await host.forget([found[0]._replace(established=False)])
    assert await host.flows(ours) == found


@pytest.mark.parametrize("_rule_seconds", [1], indirect=True)
async def test_rules_expire_by_themselves_and_tidy_removes_what_is_left(start):
    net, host = start()
    net.connect(net.pod, (IPV4.service, PORT))
    # With both ends gone the entry stays established, as every entry does before Linux 6.3.
    net.darken()
    net.pod.ip("address flush dev eth0")
    [flow] = await host.flows(ours)
    await host.reset([flow])
    assert await host.flows(ours) == [flow]
    await asyncio.sleep(1.1)
    assert "elements" not in net.node.run("nft", "list", "table", "inet", "replicator")
    await host.tidy()
    assert "replicator" not in net.node.run("nft", "list", "tables")
    assert await host.flows(ours) == []


async def test_tidy_removes_unexpired_rules_only_on_request(start):
    net, host = start()
    net.connect(net.pod, (IPV4.service, PORT))
    await host.reset(await host.flows(ours))
    await host.tidy()
    assert "replicator" in net.node.run("nft", "list", "tables")
    await host.tidy(now=True)
    assert "replicator" not in net.node.run("nft", "list", "tables")


@families
async def test_every_address_of_the_node_is_local_and_no_other(start, ips):
    net, host = start(ips)
    secondary, virtual = ips.at(3, 9), ips.at(50, 1)
    net.node.ip(
        f"address add {secondary}/{ips.prefix} dev outside", f"address add {virtual} dev lo"
    )
    for version in (4, 6):  # Nodes with keepalived can bind any address.
        net.node.set(f"ipv{version}/ip_nonlocal_bind", 1)
    own, foreign = [ips.node, secondary, virtual], [ips.backend, ips.service, ips.at(77, 1)]
    assert list(filter(host.is_local, own + foreign)) == own


@pytest.fixture
async def covered(start, request):
    """A node whose kube-proxy is healthy, and its Host."""
    net, host = start(getattr(request, "param", IPV4))
    net.node.nft(kube_proxy_chain(net.ips))

    async def livez(_):
        return web.json_response({})

    app = web.Application()
    app.add_routes([web.get("/livez", livez)])
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 10256).start()
    yield net, host
    await runner.cleanup()


async def test_check_accepts_kube_router_without_its_proxy_and_removes_old_rules(covered):
    net, host = covered
    net.node.ip("link add kube-bridge type bridge")
    net.node.nft("add table inet replicator; add table inet replicator-test")
    await host.check()
    assert "replicator" not in net.node.run("nft", "list", "tables")


@pytest.mark.parametrize(
    ("interface", "owner"),
    [
        ("kube-ipvs0", "IPVS"),
        ("kube-dummy-if", "kube-router"),
        ("cilium_host", "Cilium"),
        ("antrea-gw0", "Antrea"),
    ],
)
async def test_check_names_another_proxy_beside_a_healthy_kube_proxy(covered, interface, owner):
    net, host = covered
    net.node.ip(f"link add {interface} type bridge")
    with pytest.raises(HostError, match=f"{interface} belongs to .*{owner}"):
        await host.check()


STATEFUL = "ct state new,related,established accept"
OUTPUT_CHAINS = {
    "open": ("accept", True),
    "GKE": (STATEFUL, True),
    "only replies": ("ct state established accept", True),
    "only loopback": ("", False),
    "only its own addresses": ("ip saddr 10.0.0.0/8 accept; ip6 saddr fd00::/8 accept", False),
    # Conntrack before Linux 6.1 takes packets far outside the window as invalid.
    "GKE on an old kernel": (f"tcp window 0 drop; {STATEFUL}", False),
}


@pytest.mark.parametrize("covered", [IPV4, IPV6], ids=["ipv4", "ipv6"], indirect=True)
@pytest.mark.parametrize(("rules", "passes"), OUTPUT_CHAINS.values(), ids=OUTPUT_CHAINS)
async def test_check_names_a_firewall_that_refuses_its_packets_and_sends_none(
    covered, rules, passes
):
    net, host = covered
    net.node.nft(f"""
        table inet host {{
          chain out {{ type filter hook output priority 0; policy drop; oif lo accept; {rules}
          }}
          chain left {{
            type filter hook postrouting priority 500; oif != lo meta l4proto tcp counter
          }}
        }}""")
    with nullcontext() if passes else pytest.raises(HostError, match="its firewall refuses"):
        await host.check()
    assert "replicator" not in net.node.run("nft", "list", "tables")
    assert "packets 0 " in net.node.run("nft", "list chain inet host left")


@pytest.mark.parametrize("covered", [IPV6], indirect=True)
@pytest.mark.parametrize(
    ("blocked", "forwards_ipv6", "passes"),
    [("IPv4", 1, False), ("IPv6", 1, False), ("IPv6", 0, True)],
)
async def test_check_names_a_firewall_that_refuses_one_family_in_use(
    covered, blocked, forwards_ipv6, passes
):
    net, host = covered
    net.node.ip(f"address add {IPV4.node}/24 dev outside")
    net.node.set("ipv6/conf/all/forwarding", forwards_ipv6)
    net.node.nft(f"""
        table inet host {{
          chain out {{
            type filter hook output priority 0; oif != lo meta nfproto {blocked.lower()} drop
          }}
        }}""")
    with nullcontext() if passes else pytest.raises(HostError, match=f"packets over {blocked}"):
        await host.check()


async def test_the_metrics_of_kube_proxy_are_also_read_on_the_ipv6_loopback_address(covered):
    async def metrics(_):
        return web.Response(text="\nkubeproxy_sync_proxy_rules_last_timestamp_seconds 20")

    app = web.Application()
    app.add_routes([web.get("/metrics", metrics)])
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "::1", 10249).start()
    sync = await covered[1].proxy_sync()
    await runner.cleanup()
    assert sync == ("20.0", 0)


async def test_check_names_a_missing_kube_proxy(start):
    with pytest.raises(HostError, match="kube-proxy is not healthy"):
        await start()[1].check()


@pytest.mark.parametrize(("absent", "present"), [("nft", "conntrack"), ("conntrack", "nft")])
async def test_check_names_a_missing_program(covered, monkeypatch, tmp_path, absent, present):
    (tmp_path / present).symlink_to(shutil.which(present))
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(HostError, match=f"cannot run {absent}"):
        await covered[1].check()


async def test_check_names_the_oldest_kernel_if_it_refuses_the_rules(covered, monkeypatch):
    # Masquerading is unsupported in prerouting, as rejecting was before Linux 5.9.
    refused = flows_module._RULES.replace("reject with tcp reset", "masquerade")
    monkeypatch.setattr(flows_module, "_RULES", refused)
    with pytest.raises(HostError) as failure:
        await covered[1].check()
    assert "Linux 5.9" in failure.value.message


CHECK = """
import asyncio, aiohttp
from replicator.dataplane.node_agent.host import Host, HostError
from replicator.dataplane.node_agent.kube_proxy import KubeProxy
async def main():
    async with aiohttp.ClientSession() as http:
        try:
            await Host(KubeProxy(http)).check()
            print("covered")
        except HostError as error:
            print(error.message)
asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("capabilities", "outcome"),
    [
        ("+net_admin,+net_raw", "covered"),
        ("+net_admin", "cannot open a raw socket"),
        ("+net_raw", "conntrack failed"),
    ],
)
async def test_check_needs_exactly_the_two_capabilities_of_the_chart(
    covered, capabilities, outcome
):
    if shutil.which("setpriv") is None:
        pytest.skip("setpriv is not installed")
    process = await asyncio.create_subprocess_exec(
        *("setpriv", f"--bounding-set=-all,{capabilities}", sys.executable, "-c", CHECK),
        stdout=asyncio.subprocess.PIPE,
        env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
    )
    assert (await process.communicate())[0].decode().startswith(outcome)


async def test_check_reads_iptables_legacy_with_the_capabilities_and_programs_of_the_image(
    covered, tmp_path
):
    if not (shutil.which("setpriv") and shutil.which("iptables-legacy")):
        pytest.skip("setpriv or iptables-legacy is not installed")
    covered[0].node.nft("delete table ip kube-proxy")
    covered[0].node.run("iptables-legacy", "-N", "KUBE-SERVICES")
    for name in ("nft", "conntrack", "setpriv"):
        (tmp_path / name).symlink_to(shutil.which(name))
    process = await asyncio.create_subprocess_exec(
        *("setpriv", "--bounding-set=-all,+net_admin,+net_raw", sys.executable, "-c", CHECK),
        stdout=asyncio.subprocess.PIPE,
        env={"PATH": str(tmp_path), "PYTHONPATH": os.pathsep.join(sys.path)},
    )
    assert (await process.communicate())[0] == b"covered\n"
