"""The gRPC listener of the Aggregated Discovery Service."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from functools import partial

import grpc
import structlog
from envoy.service.discovery.v3.discovery_pb2 import DiscoveryRequest, DiscoveryResponse

from clusters.runtime.defects import Defects
from clusters.runtime.problem import Problem
from replicator.address import TcpAddress
from replicator.config.settings import Xds
from replicator.dataplane.xds.cache import ResourceCache
from replicator.dataplane.xds.stream import LimitError, Stream
from replicator.dataplane.xds.tls import ServerTls
from replicator.errors import ConfigError
from replicator.failover.routing.source import RouteSource
from replicator.gossip.transport.log_limiter import LogRateLimiter
from replicator.gossip.transport.overload.connection_limiter import affordable

_SERVICE = "envoy.service.discovery.v3.AggregatedDiscoveryService"
_REPORT_SECONDS = 300.0
"""How long ``doctor`` shows that a stream was closed for exceeding a limit."""
_SPARE = 64
"""Connections and calls beyond ``max_streams``, so that excess clients learn the reason."""
_OPTIONS = {
    "grpc.so_reuseport": 0,
    "grpc.max_receive_message_length": 4 << 20,
    "grpc.server_handshake_timeout_ms": 10_000,
    "grpc.max_connection_idle_ms": 30_000,
    "grpc.keepalive_time_ms": 30_000,
    "grpc.keepalive_timeout_ms": 20_000,
    "grpc.keepalive_permit_without_calls": 1,
    "grpc.http2.max_pings_without_data": 0,
    "grpc.http2.min_ping_interval_without_data_ms": 1000,
}
_log = structlog.get_logger()


class XdsServer:
    """Accepts ADS streams. The constructor validates the TLS files."""

    def __init__(self, settings: Xds) -> None:
        self._settings = settings
        tls = settings.tls
        self._tls = None
        if tls.certificate is not None and tls.key is not None:
            self._tls = ServerTls(tls.certificate, tls.key, tls.client_ca)
        self._cache: ResourceCache | None = None
        self._streams: dict[Stream, asyncio.Event] = {}
        """Each open stream, with an event that is set when it has ended."""
        self._limits: dict[str, tuple[float, Problem]] = {}
        self._log_limiter = LogRateLimiter()

    @contextlib.asynccontextmanager
    async def serving(
        self, address: TcpAddress, routes: RouteSource, defects: Defects | None = None
    ) -> AsyncIterator[TcpAddress]:
        """Serve ``routes`` for the duration of the block, and yield the bound address."""
        # The listener can be restarted.
        self._cache = self._cache or ResourceCache(routes, defects)
        method = grpc.stream_stream_rpc_method_handler(
            partial(self._serve, self._cache),
            DiscoveryRequest.FromString,
            DiscoveryResponse.SerializeToString,
        )
        handler = grpc.method_handlers_generic_handler(
            _SERVICE, {"StreamAggregatedResources": method}
        )
        most = self._settings.max_streams + _SPARE
        options = _OPTIONS | {"grpc.max_allowed_incoming_connections": affordable(most, 2)}
        server = grpc.aio.server(
            handlers=[handler], options=[*options.items()], maximum_concurrent_rpcs=most
        )
        try:
            bound = TcpAddress(address.host, self._bind(server, address))
            await server.start()
            _log.info("xds_listening", address=str(bound), tls=self._tls is not None)
            yield bound
        finally:
            await server.stop(None)
            await asyncio.gather(*(ended.wait() for ended in self._streams.values()))

    def _bind(self, server: grpc.aio.Server, address: TcpAddress) -> int:
        try:
            if self._tls is None:
                return int(server.add_insecure_port(str(address)))
            return int(server.add_secure_port(str(address), self._tls.credentials))
        except RuntimeError as error:
            raise ConfigError(
                f"cannot listen on {address}: the port is in use or the address is not local",
                cure="change xds.listen, or stop the process that uses the port",
                code="cannot_listen",
            ) from error

    async def _serve(
        self, cache: ResourceCache, _requests: object, context: grpc.aio.ServicerContext
    ) -> None:
        stream = Stream(context, cache, self._settings.max_resources)
        try:
            await self._run(stream)
        except grpc.aio.InternalError:
            _log.debug("xds_client_disconnected", client=stream.client)
        except LimitError as error:
            now = time.monotonic()
            message = f"the xDS stream of {stream.client!r} was closed: {error.message}"
            self._limits[error.message] = now, Problem(error.code, message, error.cure)
            if self._log_limiter.due(error.message, now):
                _log.warning("xds_stream_closed", client=stream.client, reason=error.message)
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, str(error))

    async def _run(self, stream: Stream) -> None:
        if len(self._streams) >= self._settings.max_streams:
            message = f"the limit of {self._settings.max_streams} streams is reached"
            raise LimitError(message, cure="raise xds.max_streams")
        self._streams[stream] = asyncio.Event()
        try:
            await stream.run()
        finally:
            self._streams.pop(stream).set()

    def problems(self) -> list[Problem]:
        """Return what ``status`` and ``doctor`` report about xDS."""
        since = time.monotonic() - _REPORT_SECONDS
        return [
            *(self._tls.problems if self._tls else ()),
            *(self._cache.problems() if self._cache else ()),
            *(problem for stream in self._streams for problem in stream.problems()),
            *(problem for at, problem in self._limits.values() if at > since),
        ]
