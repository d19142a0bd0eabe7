"""Sends one probe: a TCP handshake without data."""

import asyncio
import errno
import socket
import struct
import sys
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from replicator.failover.probing.handshake import SynExpiredError, connect
from replicator.failover.probing.result import Result

type Dial = Callable[[str, int, float], Awaitable[tuple[Result, float]]]
"""Takes an IP address, a port and a timeout; returns the result and the round-trip time."""

PROBE_PRIORITY = 4
"""The socket priority by which a node agent recognizes the probes of the host's network.

It needs no capability, is not sent, and shares its queue with the default priority.
"""
_RESULTS: dict[int | None, Result] = {
    # These two follow a completed handshake; a reset in reply to the SYN is ECONNREFUSED.
    errno.ECONNRESET: Result.ACCEPTED,
    errno.EPIPE: Result.ACCEPTED,
    errno.ECONNREFUSED: Result.REFUSED,
    errno.EACCES: Result.REFUSED,  # ICMPv6 "administratively prohibited"
    errno.EHOSTDOWN: Result.NO_ROUTE,
    errno.EHOSTUNREACH: Result.NO_ROUTE,
    errno.EINVAL: Result.NO_ROUTE,  # A blackhole route
    errno.ENETUNREACH: Result.NO_ROUTE,
}
_TCP_INFO_RTT = struct.Struct("68xI")
"""``tcpi_rtt`` of Linux's ``struct tcp_info``, in microseconds."""
_FIN_WAIT_1 = 4
_POLL_SECONDS = 0.05
_CLOSE_TIMEOUTS = 2
"""How many timeouts a thorough probe waits for its FIN to be acknowledged."""


class RemoteDial(ABC):
    """A probe function that has another process, such as the standby replica, do the connect."""

    @abstractmethod
    async def __call__(
        self, address: str, port: int, seconds: float, *, thoroughly: bool = False
    ) -> tuple[Result, float]:
        """Have the other process probe an address; return the result and the round-trip time."""


def longest_seconds(seconds: float, *, thoroughly: bool) -> float:
    """Return the longest time that a probe with a timeout of ``seconds`` can take.

    ``thoroughly`` adds the wait for the pod to acknowledge a FIN. The repeat after a
    :class:`SynExpiredError`, which takes under a second, is left out.
    """
    return seconds * (1 + _CLOSE_TIMEOUTS) if thoroughly else seconds


def thorough(dial: Dial) -> Dial:
    """Return a probe function that also waits for the pod to acknowledge the connection's FIN.

    A SYN proxy in front of a dead pod cannot pass such a probe. A simulated ``dial`` is returned
    unchanged.
    """
    if isinstance(dial, RemoteDial):
        return partial(dial, thoroughly=True)
    return partial(dial_tcp, thoroughly=True) if dial is dial_tcp else dial


def with_handshake(dial: Dial, *, full: bool) -> Dial:
    """Return a probe function that completes the TCP handshake if ``full`` is set.

    ``full`` is the setting ``probes.full_handshake``. A ``dial`` that probes from another process
    is returned unchanged, because that process follows its own settings.
    """
    return partial(dial_tcp, full_handshake=True) if full and dial is dial_tcp else dial


async def dial_tcp(
    address: str,
    port: int,
    seconds: float,
    *,
    thoroughly: bool = False,
    full_handshake: bool = False,
) -> tuple[Result, float]:
    """Probe an address and port with a TCP connect; return the result and the round-trip time.

    By default the connection stays half-open, so the server's process never sees it.
    ``full_handshake`` completes it. ``thoroughly`` also waits for a FIN to be acknowledged.
    """
    dial = partial(_dial, address, port, seconds, thoroughly=thoroughly, full=full_handshake)
    try:
        return await dial(confine=True)
    except SynExpiredError:
        return await dial(confine=False)


async def _dial(
    address: str, port: int, seconds: float, *, thoroughly: bool, full: bool, confine: bool
) -> tuple[Result, float]:
    loop = asyncio.get_running_loop()
    started = loop.time()
    full = full or thoroughly
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as sock:
            if sys.platform == "linux":
                with suppress(OSError):
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, PROBE_PRIORITY)
            await connect(sock, address, port, seconds, full_handshake=full, confine=confine)
            rtt = _kernel_rtt(sock) or loop.time() - started
            deadline = loop.time() + _CLOSE_TIMEOUTS * seconds
            if thoroughly and not await _acknowledges_close(sock, deadline):
                return Result.TIMEOUT, seconds
            return Result.ACCEPTED, rtt
    except SynExpiredError:
        raise
    except TimeoutError:
        return Result.TIMEOUT, seconds
    except OSError as error:
        return _RESULTS.get(error.errno, Result.LOCAL_ERROR), loop.time() - started


async def _acknowledges_close(sock: socket.socket, deadline: float) -> bool:
    """Send a FIN, and return whether the peer acknowledges it by ``deadline``.

    A SYN proxy leaves that to the pod behind it, so the acknowledgement shows a live pod.
    """
    if sys.platform == "linux":
        with suppress(OSError):  # The peer has reset the connection.
            sock.shutdown(socket.SHUT_WR)
            while sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == _FIN_WAIT_1:
                if asyncio.get_running_loop().time() >= deadline:
                    return False
                await asyncio.sleep(_POLL_SECONDS)
    return True


def _kernel_rtt(sock: socket.socket) -> float:
    """Return the handshake's duration without event-loop delay, or 0 if it is unavailable."""
    if sys.platform == "linux" and hasattr(socket, "TCP_INFO"):
        with suppress(OSError, struct.error):
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_RTT.size)
            return float(_TCP_INFO_RTT.unpack(info)[0]) * 1e-6
    return 0.0
