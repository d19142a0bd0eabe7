"""Serves one ADS stream within its limits."""

import asyncio
from collections.abc import Iterator
from math import inf

import grpc
from envoy.config.core.v3.base_pb2 import Node
from envoy.service.discovery.v3.discovery_pb2 import DiscoveryRequest, DiscoveryResponse

from clusters.runtime.problem import Code, Problem
from clusters.runtime.threads import ignore_error
from replicator.dataplane.eds import EDS
from replicator.dataplane.xds.cache import ResourceCache
from replicator.dataplane.xds.names import qualified
from replicator.dataplane.xds.repeats import Repeats
from replicator.dataplane.xds.resources import CDS, TYPES
from replicator.dataplane.xds.subscription import Subscription
from replicator.errors import RefusedError

REPLY_SECONDS = 30.0
"""How long a client may take to send its first request or to acknowledge a response."""
MAX_WATCHES = 500_000
"""Subscribed resources of all streams together."""
_MAX_TEXT = 512


class LimitError(RefusedError):
    """A client exceeded a limit, and its stream ends."""

    code: Code = "xds_limit"


class Stream:
    """One client's subscriptions. A single task handles its requests and responses in turn."""

    def __init__(
        self, context: grpc.aio.ServicerContext, cache: ResourceCache, max_resources: int
    ) -> None:
        self._context = context
        self._cache = cache
        self._max_resources = max_resources
        self.client = str(context.peer())
        self._wake = asyncio.Event()
        self._subscriptions = {url: Subscription(url, cache, self._wake.set) for url in TYPES}
        self._clusters: dict[str, bytes] = {}
        self._repeats = Repeats(asyncio.get_running_loop().time)
        self._unsupported: str | None = None
        self._namespace = ""
        self._resumed = False
        """The client has resources from an earlier stream, which incomplete ones would replace."""
        self._may_send = False

    async def run(self) -> None:
        """Serve until the client leaves. Raises :class:`LimitError`."""
        # gRPC cannot abort a call whose headers are attached to a blocked first write.
        await self._context.send_initial_metadata(())
        usable = asyncio.create_task(self._cache.usable())
        current = asyncio.create_task(self._cache.current.wait())
        for gate in (usable, current):
            gate.add_done_callback(lambda _: self._wake.set())
        reading = self._read()
        waiting_since = asyncio.get_running_loop().time()
        heard = False
        try:
            while True:
                deadline = waiting_since + REPLY_SECONDS
                async with asyncio.timeout_at(deadline if deadline < inf else None):
                    await self._wake.wait()
                self._wake.clear()
                if reading.done():
                    if reading.result() is grpc.aio.EOF:
                        return
                    await self._receive(reading.result())
                    reading = self._read()
                    heard = True
                self._may_send |= self._cache.current.is_set() or (usable.done() and self._is_new())
                if self._may_send:
                    await self._send()
                if heard:
                    waiting_since = min(
                        subscription.sent_at for subscription in self._subscriptions.values()
                    )
        except TimeoutError:
            message = f"the client did not respond within {REPLY_SECONDS:g} s"
            raise LimitError(message, cure="check the client's load and network") from None
        finally:
            usable.cancel()
            current.cancel()
            reading.cancel()
            reading.add_done_callback(ignore_error)
            for subscription in self._subscriptions.values():
                subscription.close()

    def _is_new(self) -> bool:
        """Whether the client's requests show that it has nothing to lose."""
        return not self._resumed and any(
            subscription.names for subscription in self._subscriptions.values()
        )

    def _read(self) -> asyncio.Future[DiscoveryRequest]:
        reading: asyncio.Future[DiscoveryRequest] = asyncio.ensure_future(self._context.read())
        reading.add_done_callback(lambda _: self._wake.set())
        return reading

    async def _receive(self, request: DiscoveryRequest) -> None:
        if request.HasField("node"):
            self._identify(request.node)
        self._resumed |= bool(request.version_info)
        subscription = self._subscriptions.get(request.type_url)
        if subscription is None:
            self._unsupported = request.type_url[:_MAX_TEXT]
            return
        if len(request.resource_names) > self._max_resources:
            message = f"the client requested more than {self._max_resources} resources of one type"
            raise LimitError(message, cure="request fewer, or raise xds.max_resources")
        error = request.error_detail.message[:_MAX_TEXT]
        rejected = request.HasField("error_detail")
        is_reply = subscription.awaits(request.response_nonce)
        subscription.acknowledge(request.response_nonce, error if rejected else None)
        names = {qualified(name[:_MAX_TEXT], self._namespace) for name in request.resource_names}
        if request.type_url == EDS and is_reply:
            self._repeats.replied()
        elif request.type_url == EDS and not rejected:
            self._warm_own_clusters(names)
        if names and names == subscription.names:
            return
        growth = len(names) - len(subscription.names)
        if growth > 0 and self._cache.watches + growth > MAX_WATCHES:
            message = f"all clients together requested more than {MAX_WATCHES} resources"
            raise LimitError(message, cure="let each client name only the clusters that it uses")
        await subscription.request(names)

    def _warm_own_clusters(self, names: set[str]) -> None:
        """Answer an Envoy that requests endpoints again, as it does after a cluster was edited.

        Envoy does not use that cluster before the answer, and does not say which one it is. If the
        agent is its source of clusters, its own are static and cannot change.
        """
        endpoints = self._subscriptions[EDS]
        may_edit = endpoints.fails_departures and not self._subscriptions[CDS].names
        if may_edit and names and (names != endpoints.names or self._repeats.admit()):
            endpoints.resend(names)

    def _identify(self, node: Node) -> None:
        self.client = node.id[:_MAX_TEXT] or self.client
        self._subscriptions[EDS].fails_departures = node.user_agent_name == "envoy"
        if "NAMESPACE" in node.metadata.fields:
            self._namespace = node.metadata.fields["NAMESPACE"].string_value[:_MAX_TEXT]

    async def _send(self) -> None:
        for url, subscription in self._subscriptions.items():
            resources = await subscription.next_response()
            if resources is None:
                continue
            if url == CDS:
                # Envoy does not use a changed Cluster until it has received its endpoints again.
                changed = (
                    name
                    for name, resource in resources.items()
                    if resource != self._clusters.get(name)
                )
                self._subscriptions[EDS].resend(changed)
                self._clusters = resources
            response = DiscoveryResponse(
                type_url=url,
                version_info=str(subscription.nonce),
                nonce=str(subscription.nonce),
                resources=[{"type_url": url, "value": body} for body in resources.values()],
            )
            await self._write(response)

    async def _write(self, response: DiscoveryResponse) -> None:
        """Send a response. The write outlives a timeout or the stream, and may fail afterwards."""
        writing = asyncio.ensure_future(self._context.write(response))
        writing.add_done_callback(ignore_error)
        async with asyncio.timeout(REPLY_SECONDS):
            await asyncio.wait([writing])
        writing.result()

    def problems(self) -> Iterator[Problem]:
        """Yield the client's outstanding rejections and unsupported requests."""
        client = f"xDS client {self.client!r}"
        for url, subscription in self._subscriptions.items():
            for name, error in subscription.rejected.items():
                what = f"{url.rpartition('.')[2]} {name or 'resources'}"
                cure = "check the client's log and version; it keeps its previous configuration"
                yield Problem("xds_rejected", f"{client} rejected {what}: {error!r}", cure)
        if self._unsupported is not None:
            message = f"{client} requested the unsupported type {self._unsupported!r}"
            cure = "configure that type elsewhere; the agent serves v3 LDS, CDS and EDS"
            yield Problem("xds_unsupported_type", message, cure)
