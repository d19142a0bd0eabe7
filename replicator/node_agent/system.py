"""The privileged operations of a node agent: running nft and conntrack, and sending raw packets."""

from __future__ import annotations

import asyncio
import errno
import socket
from asyncio.subprocess import PIPE

from replicator.errors import ReplicatorError
from replicator.node_agent.flows import family
from replicator.node_agent.packets import Segment, encode

CURE = (
    "run the chart's image as root with NET_ADMIN and NET_RAW on the host's network, "
    "on Linux 5.9 or later with the modules nft_reject_inet, nft_limit, nft_log and nfnetlink_log"
)
PRIORITY = 0x74830000
"""The socket priority by which the rules recognize our packets. A mark could change their route."""
_IP_PKTINFO, _IPV6_FREEBIND = 8, 78
_NO_ROUTE = {errno.ENETUNREACH, errno.EHOSTUNREACH, errno.ENETDOWN, errno.EINVAL, errno.EACCES}
"""The last two come from blackhole and prohibit routes."""


class HostError(ReplicatorError):
    """The node agent cannot close connections on this node."""

    code = "node_not_covered"


class Sender:
    """Sends packets through one raw socket per family, and never waits."""

    def __init__(self) -> None:
        self._sockets: dict[socket.AddressFamily, socket.socket] = {}

    def send(self, segment: Segment) -> bool:
        """Return whether the packet left, or lacks a route as the connection's own packets do."""
        version, to = family(segment.sender[0]), (segment.receiver[0], 0)
        packet, source = encode(segment), _routed_from(segment.sender[0])
        for _ in range(2):
            if version not in self._sockets:
                self._sockets[version] = raw_socket(version)
            try:
                self._sockets[version].sendmsg([packet], [source], socket.MSG_DONTWAIT, to)
            except OSError as error:
                if error.errno not in {errno.EAGAIN, errno.ENOBUFS}:
                    return error.errno in _NO_ROUTE
                # Packets that wait for a dead neighbor fill the buffer, so take a new socket.
                self._sockets.pop(version).close()
            else:
                return True
        return False

    def close(self) -> None:
        """Close the sockets."""
        for raw in self._sockets.values():
            raw.close()


def _routed_from(address: str) -> tuple[int, int, bytes]:
    """Return the control message that routes a packet by its sender, as the AWS VPC CNI needs."""
    packed = socket.inet_pton(family(address), address)
    if family(address) == socket.AF_INET:
        return socket.IPPROTO_IP, _IP_PKTINFO, bytes(4) + packed + bytes(4)
    return socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, packed + bytes(4)


def raw_socket(version: socket.AddressFamily) -> socket.socket:
    """Open a socket that can send from any address, or raise :class:`HostError`."""
    try:
        raw = socket.socket(version, socket.SOCK_RAW, socket.IPPROTO_RAW)
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, PRIORITY)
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


async def finish(process: asyncio.subprocess.Process, name: str, script: str = "") -> None:
    """Wait for a program, and raise :class:`HostError` if it fails."""
    _, errors = await process.communicate(script.encode())
    if process.returncode:
        raise HostError(f"{name} failed: {errors.decode(errors='replace')[:300]}", cure=CURE)


async def nft(script: str) -> None:
    """Apply a script as one transaction, or raise :class:`HostError`."""
    await finish(await start("nft", "--file=-"), "nft", script)
