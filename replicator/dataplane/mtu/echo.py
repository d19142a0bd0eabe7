"""Sends one packet of a given size to a host, without privileges, and waits for its kernel's reply.

A ping is echoed at full size, so it tests both directions. It needs the agent's group to be in
``net.ipv4.ping_group_range``. A UDP datagram to a closed port needs nothing, but its reply is
small, so it tests only the way out. Only Linux has the socket options that both need.
"""

import asyncio
import errno
import socket
import struct
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

from replicator.failover.probing.handshake import connect

_DISCARD_PORT = 9
"""Reserved for data that is thrown away, and outside the ranges of ephemeral and node ports."""
_HEADER_BYTES = 8
"""The size of both the ICMP and the UDP header."""
_NEVER_FRAGMENT = 2
"""``IP_PMTUDISC_DO``, which follows path MTU discovery as TCP does."""
_TCP_INFO = struct.Struct("=5xB10xI48xI")
"""``tcpi_options``, ``tcpi_snd_mss`` and ``tcpi_rtt`` of Linux's ``struct tcp_info``."""
_TCP_HEADER_BYTES = 20
_TIMESTAMP_BYTES = 12
_HAS_TIMESTAMPS = 1
_ERROR_BYTES = 16
"""The size of ``struct sock_extended_err``, which the sender's address follows."""
_LARGEST = 65535


class _Family(NamedTuple):
    """The constants of one IP version. Python's ``socket`` module lacks most of them."""

    number: socket.AddressFamily
    header_bytes: int
    icmp: int
    echo_request: int
    level: int
    mtu_discover: int
    mtu: int
    receive_errors: int
    fragment_size: int
    sender: slice


_IPV4 = _Family(socket.AF_INET, 20, 1, 8, 0, 10, 14, 11, 25, slice(4, 8))
_IPV6 = _Family(socket.AF_INET6, 40, 58, 128, 41, 23, 24, 25, 77, slice(8, 24))


class Method(Enum):
    """The kind of packet."""

    PING = auto()
    UDP = auto()


class Reply(Enum):
    """The outcome of sending one packet."""

    ANSWERED = auto()
    FRAGMENTED = auto()
    """The echo returned in pieces, so the way back has a smaller MTU."""
    TOO_BIG = auto()
    """Path MTU discovery reported a smaller MTU."""
    LOST = auto()
    FORBIDDEN = auto()
    """The agent cannot open this kind of socket."""


@dataclass(frozen=True, slots=True)
class Negotiated:
    """The properties of a new TCP connection."""

    size: int
    """Its largest IP packet in bytes, after MSS clamping and known path MTUs."""
    rtt: float


@dataclass(frozen=True, slots=True)
class Packets:
    """The network operations of an MTU test."""

    negotiate: Callable[[str, int, float], Awaitable[Negotiated | None]]
    send: Callable[[Method, str, int, float], Coroutine[None, None, Reply]]
    known_mtu: Callable[[str], int]


def _family(address: str) -> _Family:
    return _IPV6 if ":" in address else _IPV4


async def negotiate(
    address: str, port: int, seconds: float, *, full_handshake: bool = False
) -> Negotiated | None:
    """Send a probe and return what its handshake negotiates, or None if it fails."""
    family = _family(address)
    try:
        with socket.socket(family.number) as sock:
            # A server that closes at once resets the connection, which has been negotiated by then.
            with suppress(ConnectionResetError):
                await connect(sock, address, port, seconds, full_handshake=full_handshake)
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        options, segment, rtt = _TCP_INFO.unpack(info)
    except OSError, AttributeError, struct.error:  # Only Linux has TCP_INFO.
        return None
    headers = _TCP_HEADER_BYTES + (_TIMESTAMP_BYTES if options & _HAS_TIMESTAMPS else 0)
    return Negotiated(family.header_bytes + headers + segment, rtt * 1e-6 or seconds)


def known_mtu(address: str) -> int:
    """Return the kernel's current path MTU for an address, without sending anything."""
    family = _family(address)
    try:
        with socket.socket(family.number, socket.SOCK_DGRAM) as sock:
            sock.connect((address, _DISCARD_PORT))
            return sock.getsockopt(family.level, family.mtu)
    except OSError:
        return _LARGEST


async def send(method: Method, address: str, size: int, seconds: float) -> Reply:
    """Send an IP packet of ``size`` bytes, or an empty one for 0, and wait up to ``seconds``."""
    family = _family(address)
    ping = method is Method.PING
    try:
        sock = socket.socket(family.number, socket.SOCK_DGRAM, family.icmp if ping else 0)
    except OSError:
        return Reply.FORBIDDEN
    # The kernel fills in the identifier and the checksum of a ping.
    header = bytes([family.echo_request]).ljust(_HEADER_BYTES, b"\0") if ping else b""
    with sock:
        try:
            sock.setblocking(False)  # noqa: FBT003 - positional only
            sock.setsockopt(family.level, family.mtu_discover, _NEVER_FRAGMENT)
            sock.setsockopt(family.level, family.receive_errors, 1)
            with suppress(OSError):  # Sandboxed kernels lack it.
                sock.setsockopt(family.level, family.fragment_size, 1)
            sock.connect((address, _DISCARD_PORT))
            sock.send(header + bytes(max(0, size - family.header_bytes - _HEADER_BYTES)))
            await _readable(sock, seconds)
            _, notes, _, _ = sock.recvmsg(1, 64)
        except ConnectionRefusedError:
            # A firewall on the way may reject with the same message as the host.
            return Reply.ANSWERED if not ping and _sent_by(sock, address) else Reply.LOST
        except OSError as error:
            return Reply.TOO_BIG if error.errno == errno.EMSGSIZE else Reply.LOST
    if not ping:
        return Reply.LOST  # A server listens on the port, so it must get no larger datagram.
    fragmented = any(kind == family.fragment_size for _, kind, _ in notes)
    return Reply.FRAGMENTED if fragmented else Reply.ANSWERED


async def _readable(sock: socket.socket, seconds: float) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_reader(sock, ready.set)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await ready.wait()
    finally:
        loop.remove_reader(sock)


def _sent_by(sock: socket.socket, address: str) -> bool:
    """Return whether the socket's queued ICMP error came from ``address``."""
    family = _family(address)
    try:
        _, notes, _, _ = sock.recvmsg(1, 512, socket.MSG_ERRQUEUE)
    except OSError:
        return False
    errors = (data for _, kind, data in notes if kind == family.receive_errors)
    wanted = socket.inet_pton(family.number, address)
    return any(data[_ERROR_BYTES:][family.sender] == wanted for data in errors)


SOCKETS = Packets(negotiate, send, known_mtu)


def packets_with_handshake(packets: Packets, *, full: bool) -> Packets:
    """Apply ``probes.full_handshake``. Simulated packets stay as they are."""
    if full and packets is SOCKETS:
        return replace(packets, negotiate=partial(negotiate, full_handshake=True))
    return packets
