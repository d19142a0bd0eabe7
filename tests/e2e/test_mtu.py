"""MTU black holes and slow paths, with real packets in network namespaces that each test makes."""

import socket
from contextlib import ExitStack
from random import Random

import pytest

from replicator.dataplane.mtu.echo import SOCKETS
from replicator.dataplane.mtu.path_test import Outcome, measure
from testbed.lone_node import IPV4, IPV6, missing
from testbed.tunnel import Tunnel
from testbed.tunnel_agents import PORT, Clusterset, serve
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.kernel]

families = pytest.mark.parametrize("ips", [IPV4, IPV6], ids=["ipv4", "ipv6"])
NO_PINGS = "forward", "meta l4proto { icmp, icmpv6 } drop"
NO_TOO_BIG = ("icmp type destination-unreachable drop", "icmpv6 type packet-too-big drop")


@pytest.fixture
def stack():
    if reason := missing():
        pytest.skip(reason)
    with ExitStack() as made:
        yield made


def above(limit, directions=(True, False)):
    return lambda size, outbound: size > limit and outbound in directions


async def measured(net):
    serve(net)
    with net.near.entered():
        found = await measure(SOCKETS, net.far_address, PORT)
    return found.outcome, found.size, found.passes


@families
@pytest.mark.parametrize(
    ("mtu", "limit", "directions", "pings"),
    [
        (1500, 1280, [True], True),
        (1500, 1380, [False], True),
        (9000, 1500, [True, False], True),
        (1500, 1400, [True, False], False),
    ],
    ids=["outbound", "inbound", "jumbo", "no-ping-socket"],
)
async def test_a_black_hole_is_found_with_its_size(stack, ips, mtu, limit, directions, pings):
    net = Tunnel(stack, ips, mtu)
    net.drops = above(limit, directions)
    if pings:
        net.allow_pings()
    assert await measured(net) == (Outcome.BLACK_HOLE, mtu, limit)


@families
@pytest.mark.parametrize("pings", [True, False], ids=["ping", "udp"])
@pytest.mark.parametrize("cure", ["discovery", "clamping", "none"])
async def test_a_narrow_tunnel_is_a_black_hole_only_without_discovery_and_clamping(
    stack, ips, cure, pings
):
    net = Tunnel(stack, ips)
    if pings:
        net.allow_pings()
    for gateway in net.gateways:
        gateway.ip("link set wan mtu 1380")
    for rule in NO_TOO_BIG if cure != "discovery" else ():
        net.filter("output", rule)
    if cure == "clamping":
        net.filter("forward", "tcp flags syn / syn,rst tcp option maxseg size set rt mtu")
    passed = Outcome.OK if pings else Outcome.OUTBOUND_OK, 1380, None
    assert await measured(net) == ((Outcome.BLACK_HOLE, 1500, 1380) if cure == "none" else passed)


@families
@pytest.mark.parametrize("verdict", ["drop", "reject"])
async def test_a_firewall_that_admits_only_tcp_leaves_the_result_unknown(stack, ips, verdict):
    net = Tunnel(stack, ips)
    net.allow_pings()
    net.filter("forward", f"meta l4proto != tcp {verdict}")
    assert await measured(net) == (Outcome.UNKNOWN, 1500, None)


async def test_a_firewall_that_drops_long_pings_is_no_black_hole(stack):
    net = Tunnel(stack, IPV4)
    net.allow_pings()
    net.filter("forward", "icmp type echo-request meta length > 1052 drop")
    assert await measured(net) == (Outcome.OUTBOUND_OK, 1500, None)


async def test_a_fragmented_echo_does_not_vouch_for_the_way_back(stack):
    net = Tunnel(stack, IPV4)
    net.allow_pings()
    net.gateways[1].ip("link set wan mtu 1380")
    assert await measured(net) == (Outcome.OUTBOUND_OK, 1500, None)


async def test_a_server_on_the_discard_port_receives_no_payload(stack):
    net = Tunnel(stack, IPV4)
    server = net.far.socket(net.far_address, socket.SOCK_DGRAM)
    server.bind(("", 9))
    assert await measured(net) == (Outcome.UNKNOWN, 1500, None)
    server.settimeout(0)
    assert [server.recv(1) for _ in range(3)] == [b""] * 3
    with pytest.raises(BlockingIOError):
        server.recv(1)


@pytest.mark.slow
def test_a_black_hole_on_an_established_link_is_survived_and_named_until_repaired(stack, tmp_path):
    net = Tunnel(stack, IPV4)
    net.allow_pings()
    clusters = Clusterset(stack, net, tmp_path)
    clusters.publish("cart")
    net.drops = above(1400)
    names = Random(0)  # Random names do not compress, so the change fills several segments.
    clusters.publish(*(f"s{names.randbytes(20).hex()}" for _ in range(150)))
    explain = clusters.run("explain", "shop/cart", "--probe")  # It ends the tests' rest.
    doctor = clusters.wait_for_doctor({"path_mtu", "link_mtu"})
    assert doctor.returncode == 1
    assert "MTU" in doctor.stdout.splitlines()[0]
    assert "URL" not in doctor.stdout
    assert (explain.returncode, "those of 1400 bytes pass" in explain.stdout) == (1, True)
    assert "link_closed" not in (tmp_path / "fjord.log").read_text()
    net.drops = above(1500)
    assert clusters.wait_for_doctor(()).returncode == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ips", "mtu", "drops"),
    [(IPV6, 1500, above(1280, [False])), (IPV4, 9000, above(8000)), (IPV4, 1500, above(600))],
    ids=["ipv6-inbound", "jumbo", "below-the-link-segment"],
)
def test_without_icmp_the_link_starts_in_a_black_hole_and_names_it(
    stack, tmp_path, ips, mtu, drops
):
    net = Tunnel(stack, ips, mtu)
    net.filter(*NO_PINGS)
    net.drops = drops
    clusters = Clusterset(stack, net, tmp_path)
    clusters.publish("cart")
    doctor = clusters.wait_for_doctor({"link_mtu"})
    assert (doctor.returncode, "MTU" in doctor.stdout.splitlines()[0]) == (1, True)
    net.drops = above(mtu)
    doctor = clusters.wait_for_doctor((), {"path_mtu_unknown"})
    assert (doctor.returncode, "cannot tell" in doctor.stdout) == (0, True)


@pytest.mark.slow
@pytest.mark.parametrize("round_trip", [0.7, 2.0, 3.0])
def test_a_link_over_a_slow_path_opens_and_returns_after_an_outage(stack, tmp_path, round_trip):
    net = Tunnel(stack, IPV4)
    net.round_trip = round_trip
    clusters = Clusterset(stack, net, tmp_path)
    clusters.publish("cart")
    net.drops = above(0)
    log = tmp_path / "fjord.log"
    before = len(log.read_text())
    wait_for(lambda: "peer_unreachable" in log.read_text()[before:], "a failed dial", 60)
    net.drops = above(1500)

    clusters.publish("other")
    assert "link_mtu" not in log.read_text()
