"""Starts a TCP connection that the server's process never sees.

Linux holds the handshake's last ACK back for 200 ms on a socket with ``TCP_DEFER_ACCEPT``, and
closes one with a zero ``SO_LINGER`` by a reset. The server's kernel then discards the half-open
connection. Other systems complete the handshake.

If the agent stalls, its kernel sends that ACK. It has a TTL of 1, and so reaches only a pod with no
router in between or, under Calico, a pod on the agent's own node. Probes that wait a second or
longer keep their normal TTL: those after a verdict or with round trips from 400 ms, and those of
node agents, MTU tests and ``explain --probe``.

Behind a NAT that reuses a port early, the kernel resends the SYN at once. That SYN expires too, so
the agent repeats the probe with the normal TTL.
"""

import asyncio
import errno
import os
import socket
import struct
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_RESEND_SECONDS = 1.0
"""The kernel sends an unanswered SYN again after this long."""
_TCP_INFO_RESENT = struct.Struct("100xI")
"""``tcpi_total_retrans`` of Linux's ``struct tcp_info``."""
_DEFAULT_HOPS = -1


class SynExpiredError(TimeoutError):
    """A probe must be repeated, because its own TTL of 1 kept a resent SYN from the server.

    A server that still has a socket for the source port, as behind a NAT that reuses ports early,
    answers with a bare ACK. Linux resets that socket and resends the SYN within milliseconds, but
    that SYN expires at the first router.
    """


async def connect(
    sock: socket.socket,
    address: str,
    port: int,
    seconds: float,
    *,
    full_handshake: bool,
    confine: bool = True,
) -> None:
    """Start a TCP connection and await the SYN-ACK, or raise OSError, such as TimeoutError.

    Without ``full_handshake``, the connection stays half-open, and the caller must close the socket
    before awaiting anything else. ``confine`` allows a TTL of 1 after the SYN, so that the last ACK
    cannot reach the server. Only then can :class:`SynExpiredError` be raised.
    """
    sock.setblocking(False)  # noqa: FBT003 - positional only
    half_open = not full_handshake and _withhold_ack(sock)
    started = time.monotonic()
    with suppress(BlockingIOError):
        sock.connect((address, port))
    # A longer wait relies on resent SYNs, which must arrive.
    confined = confine and half_open and seconds < _RESEND_SECONDS
    with _confined(sock) if confined else nullcontext():
        await _writable(sock, seconds)
    # The kernel takes the answer even while this process gets no CPU, so the socket decides.
    if _is_connected(sock):
        return
    error = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    # The first router reports a confined SYN as unreachable, unless it limits or drops ICMP.
    if confined and error in {0, errno.EHOSTUNREACH} and _has_resent(sock):
        raise SynExpiredError if time.monotonic() - started < _RESEND_SECONDS else TimeoutError
    if not error:
        raise TimeoutError
    raise OSError(error, os.strerror(error))


def _withhold_ack(sock: socket.socket) -> bool:
    """Make a socket omit the handshake's last ACK and close by a reset; return whether it will.

    Both options are set or neither, because servers log a reset after a complete handshake.
    """
    if sys.platform == "linux":
        with suppress(OSError):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            return True
    return False


@contextmanager
def _confined(sock: socket.socket) -> Iterator[None]:
    """Set the socket's TTL to 1, so that the handshake's last ACK cannot reach the server.

    The ACK expires at the first router, which is usually the sending pod's own node. No socket
    option keeps the kernel from sending that ACK if this process stalls for over 200 ms.
    """
    level = socket.IPPROTO_IP
    option = socket.IP_TTL
    if sock.family == socket.AF_INET6:
        level = socket.IPPROTO_IPV6
        option = socket.IPV6_UNICAST_HOPS
    with suppress(OSError):
        sock.setsockopt(level, option, 1)
    try:
        yield
    finally:
        with suppress(OSError):
            sock.setsockopt(level, option, _DEFAULT_HOPS)


async def _writable(sock: socket.socket, seconds: float) -> None:
    if _is_connected(sock):  # A pod on this node answers at once, and may be behind no router.
        return
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_writer(sock.fileno(), ready.set)
    timer = loop.call_later(seconds, ready.set)
    try:
        await ready.wait()
    finally:
        timer.cancel()
        loop.remove_writer(sock.fileno())


def _is_connected(sock: socket.socket) -> bool:
    try:
        sock.getpeername()
    except OSError:
        return False
    return True


def _has_resent(sock: socket.socket) -> bool:
    with suppress(OSError, struct.error):  # A sandbox may lack the field.
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_RESENT.size)
        return bool(_TCP_INFO_RESENT.unpack(info)[0])
    return False
