"""The privileged operations of a node agent: running nft and conntrack, and sending raw packets."""

import asyncio
import errno
import socket
import struct
from asyncio.subprocess import PIPE

from replicator.dataplane.node_agent.flows import PRIORITY, Flow, family
from replicator.dataplane.node_agent.packets import Segment, encode
from replicator.errors import ReplicatorError

CURE = (
    "run the chart's image as root with NET_ADMIN and NET_RAW on the host's network, "
    "on Linux 5.9 or later with the modules nft_reject_inet, nft_limit, nft_log and nfnetlink_log"
)
_IP_PKTINFO = 8
_IPV6_FREEBIND = 78
_NO_ROUTE = {errno.ENETUNREACH, errno.EHOSTUNREACH, errno.ENETDOWN, errno.EINVAL, errno.EACCES}
"""The last two come from blackhole and prohibit routes."""
_ANY_ROUTE = {
    socket.AF_INET: ("0.0.0.0", "127.0.0.1"),  # noqa: S104 - no socket is bound to it
    socket.AF_INET6: ("::", "fe80::7483"),
}
"""A source and a destination that the kernel routes to whichever interface is given."""
CAN_BYPASS = "connections can bypass"
"""Is part of every obstacle that an unsupported data plane causes, and of no other."""


class HostError(ReplicatorError):
    """The node agent cannot close connections on this node."""

    code = "node_not_covered"


class Sender:
    """Sends packets through raw sockets, and never waits."""

    def __init__(self, interface: int = 0) -> None:
        """With the index of an ``interface``, packets are routed there whatever their addresses."""
        self._interface = interface
        self._sockets: dict[tuple[socket.AddressFamily, int], socket.socket] = {}

    def send(self, segment: Segment) -> bool:
        """Return whether the packet left, or lacks a route as the connection's own packets do."""
        return self._send(segment, segment.receiver[0], PRIORITY)

    def send_tracked(self, flow: Flow, segment: Segment) -> bool:
        """Send a packet for the server as the client would, so that conntrack translates it.

        This is for firewalls that refuse untracked packets, such as GKE's. It is the second choice,
        because before Linux 6.1 conntrack takes a packet far behind the window as invalid. The
        packet is routed to the backend, since the node may have no route to the Service's address.
        """
        untranslated = segment._replace(sender=flow.client, receiver=flow.frontend)
        return self._send(untranslated, flow.backend[0], PRIORITY + 1)

    def _send(self, segment: Segment, towards: str, priority: int) -> bool:
        version = family(towards)
        source = segment.sender[0]
        if self._interface:
            source, towards = _ANY_ROUTE[version]
        packet = encode(segment)
        route = _routed_from(source, self._interface)
        key = version, priority
        for _ in range(2):
            if key not in self._sockets:
                self._sockets[key] = raw_socket(version, priority)
            try:
                self._sockets[key].sendmsg([packet], [route], socket.MSG_DONTWAIT, (towards, 0))
            except OSError as error:
                if error.errno not in {errno.EAGAIN, errno.ENOBUFS}:
                    return error.errno in _NO_ROUTE
                # Packets that wait for a dead neighbor fill the buffer, so take a new socket.
                self._sockets.pop(key).close()
            else:
                return True
        return False

    def close(self) -> None:
        """Close the sockets."""
        for raw in self._sockets.values():
            raw.close()


def _routed_from(address: str, interface: int) -> tuple[int, int, bytes]:
    """Return the control message that routes a packet by its sender, as the AWS VPC CNI needs."""
    packed = socket.inet_pton(family(address), address)
    index = struct.pack("=I", interface)
    if family(address) == socket.AF_INET:
        return socket.IPPROTO_IP, _IP_PKTINFO, index + packed + bytes(4)
    return socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, packed + index


def raw_socket(version: socket.AddressFamily, priority: int = PRIORITY) -> socket.socket:
    """Open a socket that can send from any address, or raise :class:`HostError`."""
    try:
        raw = socket.socket(version, socket.SOCK_RAW, socket.IPPROTO_RAW)
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, priority)
        if version == socket.AF_INET6:
            raw.setsockopt(socket.IPPROTO_IPV6, _IPV6_FREEBIND, 1)
    except OSError as error:
        raise HostError(f"cannot open a raw socket: {error.strerror}", cure=CURE) from error
    return raw


async def start(*command: str) -> asyncio.subprocess.Process:
    """Start a program with pipes, or raise :class:`HostError`."""
    try:
        return await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=PIPE)
    except OSError as error:
        raise HostError(f"cannot run {command[0]}: {error.strerror}", cure=CURE) from error


async def finish(process: asyncio.subprocess.Process, name: str, script: str = "") -> str:
    """Wait for a program and return its output, or raise :class:`HostError`."""
    output, errors = await process.communicate(script.encode())
    if process.returncode:
        raise HostError(f"{name} failed: {errors.decode(errors='replace')[:300]}", cure=CURE)
    return output.decode(errors="replace")


async def nft(script: str) -> str:
    """Apply a script as one transaction and return its output, or raise :class:`HostError`."""
    return await finish(await start("nft", "--file=-"), "nft", script)
