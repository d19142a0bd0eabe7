"""The base HTTP listener for TCP ports and Unix sockets, and the health server.

A Unix socket gets mode 0600 between ``bind`` and ``listen``, before any client can connect. A stale
socket file is replaced; one that is in use is not. Failures raise
:class:`~replicator.errors.ConfigError`, because the address is a setting.
"""

import asyncio
import contextlib
import os
import socket
import stat
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from pathlib import Path

import structlog
from aiohttp import web
from aiohttp.typedefs import Handler

from clusters.lease.steps import Answer
from clusters.runtime.problem import Problem
from replicator.address import LEADER_PATH, Address, TcpAddress, UnixAddress
from replicator.errors import ConfigError
from replicator.formats.refusals import error_document
from replicator.gossip.transport.log_limiter import LogRateLimiter
from replicator.gossip.transport.overload.connection_limiter import (
    UNHEARD,
    Caller,
    ConnectionLimiter,
    affordable,
    listen,
)
from replicator.metrics import CONTENT_TYPE
from replicator.reports.api.views import HealthViews

_PROBE_SECONDS = 1.0
_MAX_CONNECTIONS = 512
_REQUEST_SECONDS = 10.0

_GRACE_SECONDS = 1.0
_READ_ONLY = ("GET", "HEAD")
_log = structlog.get_logger()


def _unusable(address: Address, error: OSError) -> ConfigError:
    return ConfigError(
        f"cannot listen on {address}: {error.strerror or error}",
        cure="choose another address, or stop the process that holds it",
        code="cannot_listen",
    )


def _is_listening(path: str) -> bool:
    """Whether a process accepts connections on the socket file ``path``."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(_PROBE_SECONDS)
        try:
            probe.connect(path)
        except ConnectionRefusedError, FileNotFoundError:
            return False
        except OSError:  # A full backlog or a permission error suggests a live process.
            return True
    return True


def _remove_stale_socket(address: UnixAddress) -> None:
    """Remove a stale socket file; raise ``ConfigError`` if anything else is at the path."""
    try:
        mode = os.lstat(address.path).st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        raise ConfigError(
            f"{address.path} exists and is not a socket",
            cure="move that file away or choose another path",
            code="cannot_listen",
        )
    if _is_listening(address.path):
        raise ConfigError(
            f"another process is listening on {address}",
            cure="stop it, or give this agent its own path",
            code="cannot_listen",
        )
    Path(address.path).unlink(missing_ok=True)


def _bind_file(listener: socket.socket, address: UnixAddress) -> tuple[int, int]:
    """Bind a socket, and return the device and inode of its file."""
    try:
        _remove_stale_socket(address)
        listener.bind(address.path)
        Path(address.path).chmod(0o600)
        status = os.lstat(address.path)
    except OSError as error:
        raise _unusable(address, error) from error
    return status.st_dev, status.st_ino


async def _unix_socket(address: UnixAddress) -> tuple[socket.socket, tuple[int, int]]:
    """Return a bound socket and its file's identity. A thread binds it, as its disk can hang."""
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.socket(socket.AF_UNIX))
        file = await asyncio.to_thread(_bind_file, listener, address)
        stack.pop_all()
    return listener, file


class Site:
    """Serves one application on one address. It cannot be restarted.

    Each connection serves one request, unless ``keep_alive`` is set.
    """

    def __init__(
        self, app: web.Application, address: Address, *, grace: float, keep_alive: bool = False
    ) -> None:
        """Serve ``app`` on ``address``; on stop, wait up to ``grace`` seconds for open requests.

        A client has ten seconds to send its request and, without ``keep_alive``, to read the
        response or the next part of a long one.
        """
        self.address = address
        """The listen address. After :meth:`start`, port 0 is replaced by the assigned port."""
        self._keep_alive = keep_alive
        self._log_limiter = LogRateLimiter()
        limit = self.max_connections = affordable(_MAX_CONNECTIONS, 16)
        self._connections = ConnectionLimiter(limit, limit // 2 + 1, _REQUEST_SECONDS, limit)
        self._listening: socket.socket | None = None
        self._accepting: asyncio.Task[None] | None = None
        app.middlewares.insert(0, self._one_request)
        self._runner = web.AppRunner(
            app,
            access_log=None,
            logger=UNHEARD,
            handler_cancellation=True,
            shutdown_timeout=grace,
            keepalive_timeout=_REQUEST_SECONDS,
        )
        self._socket_file: tuple[int, int] | None = None

    def progressed(self, request: web.Request) -> None:
        """Give a client that is reading a long response another ten seconds."""
        self._connections.extend(request.transport)

    async def start(self) -> None:
        """Listen; raises :class:`~replicator.errors.ConfigError` when the address is not usable."""
        await self._runner.setup()
        try:
            await self._listen()
        except BaseException:
            await self._runner.cleanup()
            raise

    async def _listen(self) -> None:
        if isinstance(self.address, UnixAddress):
            self._listening, self._socket_file = await _unix_socket(self.address)
            self._listening.listen(_MAX_CONNECTIONS)
            self._listening.setblocking(False)  # noqa: FBT003 - positional-only
        else:
            host, port = self.address.host, self.address.port
            try:
                self._listening = await listen(host, port)
            except OSError as error:
                raise _unusable(self.address, error) from error
            self.address = TcpAddress(host, int(self._listening.getsockname()[1]))
        self._accepting = asyncio.create_task(
            self._connections.accept(self._listening, self._serve_connection)
        )

    async def _serve_connection(self, caller: Caller) -> None:
        server = self._runner.server
        assert server is not None  # noqa: S101 - start() has set up the runner
        loop = asyncio.get_running_loop()
        caller.transport, _ = await loop.connect_accepted_socket(server, caller.connection)

    @web.middleware
    async def _one_request(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        if self._keep_alive:
            self._connections.let_in(request.transport)
        try:
            response = await handler(request)
        except web.HTTPException as error:
            if not self._keep_alive:
                error.force_close()
            raise
        except Exception as error:  # noqa: BLE001 - any handler failure becomes a 500
            log_key: tuple[object, object] = type(error), request.match_info.handler
            if self._log_limiter.due(log_key, asyncio.get_running_loop().time()):
                _log.exception("request_failed", path=request.path)
            cure = "report this bug and attach the agent's log"
            body = error_document(Problem("internal", "internal error in the agent", cure))
            response = web.Response(status=500, body=body, content_type="application/json")
        if not self._keep_alive:
            response.force_close()
        return response

    async def stop(self) -> None:
        """Stop listening, end open requests, and remove the socket file unless it was replaced."""
        if self._accepting is not None and self._listening is not None:
            self._accepting.cancel()
            await asyncio.gather(self._accepting, return_exceptions=True)
            self._listening.close()
        await self._runner.cleanup()
        self._connections.close()
        if isinstance(self.address, UnixAddress):
            with contextlib.suppress(TimeoutError):  # The next start replaces a stale file.
                async with asyncio.timeout(_GRACE_SECONDS):
                    await asyncio.to_thread(self._remove_socket_file, self.address.path)

    def _remove_socket_file(self, path: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            file_status = os.lstat(path)
            if (file_status.st_dev, file_status.st_ino) == self._socket_file:
                Path(path).unlink()


@web.middleware
async def _read_only(request: web.Request, handler: Handler) -> web.StreamResponse:
    if request.method not in _READ_ONLY:
        raise web.HTTPMethodNotAllowed(request.method, _READ_ONLY)
    return await handler(request)


def _verdict(good: bool, reasons: list[str], bad_status: int) -> web.Response:  # noqa: FBT001 - the outcome to render
    lines = ["ok"] if good else reasons or ["not ok, without a reason"]
    return web.Response(
        text="\n".join(lines) + "\n",
        status=200 if good else bad_status,
        headers={"Cache-Control": "no-store"},
    )


async def _leaderz(answer: Callable[[], Answer], _: web.Request) -> web.Response:
    return web.json_response(asdict(answer()), headers={"Cache-Control": "no-store"})


class HealthServer(Site):
    """Serves ``/healthz``, ``/readyz`` and ``/metrics`` to kubelets and Prometheus.

    These paths are read-only and expose no secrets, so they may be served on all interfaces. An
    unhealthy agent returns 500 and an unready one 503, with one reason per line.

    With ``answer``, it also serves ``/leaderz`` to standbys.
    """

    def __init__(
        self, views: HealthViews, address: Address, answer: Callable[[], Answer] | None = None
    ) -> None:
        self.views = views
        """Replaced when a standby becomes the leader."""
        app = web.Application(middlewares=[_read_only])
        app.router.add_get("/healthz", self._healthz)
        app.router.add_get("/readyz", self._readyz)
        app.router.add_get("/metrics", self._metrics)
        if answer is not None:
            app.router.add_get(LEADER_PATH, partial(_leaderz, answer))
        super().__init__(app, address, grace=_GRACE_SECONDS)

    async def _healthz(self, _: web.Request) -> web.Response:
        return _verdict(*self.views.health.healthy(), bad_status=500)

    async def _readyz(self, _: web.Request) -> web.Response:
        return _verdict(*self.views.health.ready(), bad_status=503)

    async def _metrics(self, _: web.Request) -> web.Response:
        body = await self.views.scrape()
        return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE})
