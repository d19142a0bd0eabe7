"""Tests whether the node's firewall lets out the packets that test and close connections.

Firewalls exempt the loopback interface, so the test packets are routed to a real one. They belong
to a connection of the node to itself, and a rule counts and drops them before they leave.
"""

import asyncio
import fcntl
import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path

from replicator.dataplane.node_agent import packets
from replicator.dataplane.node_agent.flows import TRACKED, TRACKED_RULES, UNTRACKED, Flow, family
from replicator.dataplane.node_agent.system import HostError, Sender, nft

_TABLE = "inet replicator-check"
_REMOVE = f"add table {_TABLE}\ndelete table {_TABLE}\n"
_OURS = f"meta priority {{ {UNTRACKED}, {TRACKED} }}"
_RULES = f"""{_REMOVE}
add table {_TABLE}
add chain {_TABLE} own {{ type filter hook output priority raw; }}
add chain {_TABLE} out {{ type filter hook output priority -150; }}
add chain {_TABLE} exit {{ type filter hook postrouting priority raw; }}
add rule {_TABLE} own meta priority {UNTRACKED} tcp flags == ack notrack
{TRACKED_RULES.format(f"{_TABLE} out")}
add rule {_TABLE} exit {_OURS} ip saddr 127.0.0.1 counter drop
add rule {_TABLE} exit {_OURS} ip6 saddr ::1 counter drop
"""
_MAX_INTERFACES = 8
_CONNECT_SECONDS = 1.0
_SIOCGIFADDR = 0x8915
_GLOBAL_SCOPE = "00"


class FirewallError(HostError):
    """The node's firewall refuses the node agent's packets."""


async def check() -> None:
    """Raise :class:`FirewallError` if, in one IP family, every interface refuses the packets."""
    ipv4 = list(islice(_ipv4_addresses(), _MAX_INTERFACES))
    ipv6 = list(islice(_ipv6_addresses(), _MAX_INTERFACES))
    if ipv4:
        await _check_family("IPv4", ipv4)
    # The nodes of an IPv4 cluster may have IPv6 addresses too, and block that family on purpose.
    if ipv6 and (not ipv4 or _forwards_ipv6()):
        await _check_family("IPv6", ipv6)


def _forwards_ipv6() -> bool:
    return Path("/proc/sys/net/ipv6/conf/all/forwarding").read_text("ascii").strip() != "0"


async def _check_family(name: str, interfaces: list[tuple[int, str]]) -> None:
    await nft(_RULES)
    try:
        tested = [await _try(index, address) for index, address in interfaces]
        counters = await nft(f"list chain {_TABLE} exit\n")
    finally:
        await nft(_REMOVE)
    passed = counters.count("counter packets") > counters.count("counter packets 0 ")
    if any(tested) and not passed:
        message = (
            f"its firewall refuses the node agent's packets over {name}; "
            "accept the conntrack state UNTRACKED in its OUTPUT chain"
        )
        raise FirewallError(message)


async def _try(index: int, address: str) -> bool:
    """Send both kinds of packets towards an interface. Return False if that was impossible."""
    loopback = "::1" if ":" in address else "127.0.0.1"
    try:
        with (
            socket.create_server((address, 0), family=family(address)) as server,
            socket.socket(family(address)) as client,
            closing(Sender(interface=index)) as sender,
        ):
            client.bind((loopback, 0))
            client.setblocking(False)  # noqa: FBT003 - positional only
            near = client.getsockname()[:2]
            far = server.getsockname()[:2]
            async with asyncio.timeout(_CONNECT_SECONDS):
                await asyncio.get_running_loop().sock_connect(client, far)
            flow = Flow("TCP", near, far, far, near, established=True)
            # Our own rule refuses what the firewall admits, so only a missing route gives True.
            prompts = packets.blind_acks(flow)
            return not any(
                sender.send(prompt) or sender.send_tracked(flow, prompt) for prompt in prompts
            )
    except OSError:
        return False


def _ipv4_addresses() -> Iterator[tuple[int, str]]:
    """Yield the index and the address of each interface, except loopback."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as link:
        for index, name in socket.if_nameindex():
            if name != "lo":
                with suppress(OSError):  # The interface has no address.
                    answer = fcntl.ioctl(link, _SIOCGIFADDR, name.encode().ljust(40, b"\0"))
                    yield index, socket.inet_ntoa(answer[20:24])


def _ipv6_addresses() -> Iterator[tuple[int, str]]:
    with suppress(FileNotFoundError):
        for line in Path("/proc/thread-self/net/if_inet6").read_text("utf-8").splitlines():
            address, index, _, scope, _, name = line.split()
            if scope == _GLOBAL_SCOPE and name != "lo":
                yield int(index, 16), socket.inet_ntop(socket.AF_INET6, bytes.fromhex(address))
