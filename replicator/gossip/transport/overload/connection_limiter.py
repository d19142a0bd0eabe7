"""Limit a listener's pending and established connections.

A connection is pending until its request has been accepted. Pending connections have a deadline and
are limited in total and per source address. At a limit the oldest is evicted, because legitimate
clients are pending only briefly. Idle, slow and half-open connections therefore cannot lock clients
out. Established connections are limited only by number.
"""

import asyncio
import errno
import logging
import resource
import socket
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from ipaddress import IPv6Address, ip_address
from weakref import WeakSet

import structlog

from clusters.runtime.lookups import listening_addresses
from replicator.gossip.transport.log_limiter import LogRateLimiter

_PREFIX = 64
"""IPv6 clients are grouped by this prefix length, because one client often controls a whole /64."""
_NO_DESCRIPTORS = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
_PAUSE_SECONDS = 1.0
_BACKLOG = 512
_UNLIMITED_DESCRIPTORS = 10240
"""Stands for an infinite hard limit, which macOS reports but does not grant."""
_log = structlog.get_logger()

UNHEARD = logging.getLogger("replicator.http")
"""A silent logger for aiohttp, which otherwise logs a traceback for every malformed request."""
UNHEARD.propagate = False
UNHEARD.setLevel(logging.CRITICAL + 1)


def raise_descriptor_limit() -> None:
    """Raise the soft descriptor limit, which is 1,024 under containerd 2, to the hard one."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _UNLIMITED_DESCRIPTORS if hard == resource.RLIM_INFINITY else hard
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, wanted), hard))
    except (OSError, ValueError) as error:
        _log.warning("descriptor_limit_not_raised", limit=soft, why=str(error))


def affordable(wanted: int, share: int) -> int:
    """Cap ``wanted`` connections at 1/``share`` of the file descriptor limit."""
    return max(1, min(wanted, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // share))


def sender(address: str) -> str:
    """Return the key for per-address limits. All Unix socket clients share one key."""
    if not address:
        return ""
    parsed = ip_address(address.partition("%")[0])
    if not isinstance(parsed, IPv6Address):
        return str(parsed)
    if parsed.ipv4_mapped is not None:
        return str(parsed.ipv4_mapped)
    return f"{int(parsed) >> (128 - _PREFIX):x}/{_PREFIX}"


async def listen(host: str, port: int) -> socket.socket:
    """Create a non-blocking listening socket. Raises :class:`OSError` on failure."""
    if host == "::" and not socket.has_dualstack_ipv6():
        host = "0.0.0.0"  # noqa: S104 - all interfaces were requested, and the kernel has no IPv6
    resolved = await listening_addresses(host, port)
    family, _, _, _, address = resolved[0]
    dual = family == socket.AF_INET6 and host == "::"
    made = socket.create_server(address[:2], family=family, backlog=_BACKLOG, dualstack_ipv6=dual)
    made.setblocking(False)  # noqa: FBT003 - positional-only argument
    return made


async def _readable(listening: socket.socket) -> None:
    """Wait until the socket is readable, always yielding to other tasks.

    ``loop.sock_accept`` is avoided because it loses a connection that arrives during cancellation.
    """
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_reader(listening, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(listening)


async def sends_data(connection: socket.socket) -> bool:
    """Wait for the first byte without consuming it; False if the client disconnects first."""
    await _readable(connection)
    try:
        return bool(connection.recv(1, socket.MSG_PEEK))
    except ConnectionError:
        return False


@dataclass(eq=False, slots=True)
class Caller:
    """A pending client connection."""

    connection: socket.socket
    address: str
    end: Callable[[], object]
    """Closes the connection or cancels its handshake."""
    transport: asyncio.Transport | None = None
    timer: asyncio.TimerHandle | None = field(default=None, repr=False)


class ConnectionLimiter:
    """Accepts connections on one listening socket and enforces the connection limits."""

    def __init__(self, most: int, most_of_one: int, seconds: float, inside: int) -> None:
        """Allow ``most`` pending connections, ``most_of_one`` per address, for ``seconds`` each.

        New connections are closed immediately while ``inside`` connections are established.
        """
        self._max_pending = most
        self._max_per_address = most_of_one
        self._seconds = seconds
        self._max_established = inside
        self._waiting: dict[Caller, str] = {}
        """Pending connections and their address keys, oldest first."""
        self._established = WeakSet[asyncio.BaseTransport]()
        self.turned_away = 0
        """Number of connections evicted or rejected because a limit was reached."""
        self._log_limiter = LogRateLimiter()

    async def accept(
        self, listening: socket.socket, handler: Callable[[Caller], Awaitable[None]]
    ) -> None:
        """Accept connections until cancelled, and run ``handler`` for each.

        ``handler`` must set ``Caller.transport``. It is cancelled if its connection is evicted.
        """
        async with asyncio.TaskGroup() as group:
            while True:
                await _readable(listening)
                try:
                    connection, address = listening.accept()
                except BlockingIOError:
                    continue
                except OSError as error:
                    if error.errno in _NO_DESCRIPTORS:
                        _log.warning("listener_out_of_resources", why=str(error))
                        await asyncio.sleep(_PAUSE_SECONDS)
                    continue
                connection.setblocking(False)  # noqa: FBT003 - positional-only argument
                if self._is_full():
                    self._count_rejection(str(address))
                    connection.close()
                    continue
                caller = Caller(connection, str(address[0]) if address else "", connection.close)
                task = group.create_task(self._receive(caller, handler))
                task.add_done_callback(partial(self._received, caller))
                caller.end = task.cancel
                self.enter(caller)

    @staticmethod
    async def _receive(caller: Caller, handler: Callable[[Caller], Awaitable[None]]) -> None:
        try:
            await handler(caller)
        except Exception as error:  # noqa: BLE001 - one connection must not stop the listener
            _log.warning("caller_failed", remote=caller.address, why=repr(error)[:200])

    def _received(self, caller: Caller, _: asyncio.Task[None]) -> None:
        if caller.transport is None:
            self.leave(caller)
            caller.connection.close()
        else:
            caller.end = caller.transport.abort

    def _is_full(self) -> bool:
        if len(self._established) >= self._max_established:
            self._established = WeakSet(
                connection for connection in self._established if not connection.is_closing()
            )
        return len(self._established) >= self._max_established

    def enter(self, caller: Caller) -> None:
        """Register a pending connection, evicting the oldest if a limit is reached."""
        key = sender(caller.address)
        same_address = [connection for connection, by in self._waiting.items() if by == key]
        if len(same_address) >= self._max_per_address or len(self._waiting) >= self._max_pending:
            oldest = (
                same_address[0]
                if len(same_address) >= self._max_per_address
                else next(iter(self._waiting))
            )
            self._count_rejection(oldest.address)
            self._evict(oldest)
        self._waiting[caller] = key
        loop = asyncio.get_running_loop()
        caller.timer = loop.call_later(self._seconds, self._evict, caller)

    def leave(self, caller: Caller) -> None:
        """Stop tracking a connection as pending and cancel its deadline."""
        self._waiting.pop(caller, None)
        if caller.timer is not None:
            caller.timer.cancel()

    def extend(self, transport: asyncio.BaseTransport | None) -> None:
        """Restart the deadline of a pending connection, which can still be evicted."""
        for caller in self._waiting:
            if caller.transport is transport and transport is not None:
                self.leave(caller)
                self.enter(caller)
                return

    def let_in(self, transport: asyncio.BaseTransport | None) -> None:
        """Mark a connection as established, which exempts it from the deadline and eviction."""
        for caller in self._waiting:
            if caller.transport is transport and transport is not None:
                self.leave(caller)
                self._established.add(transport)
                return

    def _count_rejection(self, address: str) -> None:
        self.turned_away += 1
        if self._log_limiter.due("door_crowded", asyncio.get_running_loop().time()):
            _log.warning(
                "door_crowded",
                remote=address,
                cure="find the client that opens connections without sending a request",
            )

    def _evict(self, caller: Caller) -> None:
        self.leave(caller)
        caller.end()

    def close(self) -> None:
        """Close all pending connections."""
        for caller in list(self._waiting):
            self._evict(caller)
