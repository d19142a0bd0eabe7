"""Version 1 of the operator API. Later releases may add paths and keys but not change them.

The API has no authentication, so it listens only on loopback or an owner-only Unix socket, and
rejects other Host headers. Only two requests change state: ``POST /v1/decisions`` submits a signed
decision, and ``POST /v1/release`` applies deferred withdrawals. ``POST /v1/probe`` changes
nothing but opens connections, so it is guarded like them. All errors share one JSON format.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from ipaddress import ip_address
from math import inf
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Handler as AnyHandler
from aiohttp.typedefs import Middleware

from clusters.model import ServiceKey
from clusters.runtime.problem import Code, Problem
from crdt.stamp import is_label
from replicator.address import Address, TcpAddress, host_header_is_loopback, is_loopback
from replicator.errors import (
    CheckFailedError,
    ConfigError,
    InputError,
    NotFoundError,
    ReplicatorError,
)
from replicator.formats import Json
from replicator.formats.decisions import Released, ReleaseOrder, SignedDecision, TakenDecision
from replicator.formats.endpoints import ChangeEvent
from replicator.formats.explain_probe import ProbeReport, ProbeRequest
from replicator.formats.refusals import BadRequestError, error_document, refused
from replicator.gossip.origins.decisions import ADMITTED, STALE, parse, subject_of
from replicator.gossip.protocol.fields import TEXT_LIMIT
from replicator.reports.api.assets import add_page
from replicator.reports.api.causes import Causes, causes
from replicator.reports.api.listeners import Site
from replicator.reports.api.new_clusters import similar_cluster
from replicator.reports.api.openapi import JSON, Operation, describe, of_query
from replicator.reports.api.queries import AT, CONFIRMED, QUERIES, SELECTION, Queries, encoded, read
from replicator.reports.api.rows import Rows
from replicator.reports.api.views import AgentViews, Selection
from replicator.reports.api.watch import PLACE, EventStream

_BODY_LIMIT = 8192
_BODY_SECONDS = 5.0
_DECISION_CURE = "send a decision signed with an operator key, or use the replicator CLI"
_PATHS = "/v1/status, or /openapi.json for all paths"
_OTHER_SITES = frozenset({"cross-site", "same-site"})
"""Rejected Sec-Fetch-Site values. Another port on this machine counts as same-site."""
_RELEASE_KEYS = ("cluster", "service")
_RELEASE_CURE = 'send {"cluster", "service"}, null for every cluster or service'
_PROBE_CURE = 'send {"namespace", "service", "address"}, with a null address for all endpoints'

Handler = Callable[[web.Request], Awaitable[web.Response]]

_GRACE_SECONDS = 2.0
_HEADERS = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
MOST_PENDING_PROBES = 4
PROBE_PAUSE_SECONDS = 0.5


class ProbeLimiter:
    """Admits one probe request at a time, with a pause between requests and a short queue."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._pending = 0
        self._next_at = -inf

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Wait for the caller's turn, or raise ``probe_busy`` if the queue is full."""
        if self._pending >= MOST_PENDING_PROBES:
            message = f"the agent already has {MOST_PENDING_PROBES} probe requests to serve"
            raise CheckFailedError(message, cure="probe one service at a time", code="probe_busy")
        loop = asyncio.get_running_loop()
        self._pending += 1
        try:
            async with self._lock:
                await asyncio.sleep(max(0.0, self._next_at - loop.time()))
                try:
                    yield
                finally:
                    self._next_at = loop.time() + PROBE_PAUSE_SECONDS
        finally:
            self._pending -= 1


def error_response(
    status: int, code: Code, message: str, cure: str, headers: dict[str, str] | None = None
) -> web.Response:
    """Build a response with the body ``{"error": {"code", "message", "cure"}}``."""
    body = error_document(Problem(code, message, cure))
    return web.Response(body=body, status=status, content_type="application/json", headers=headers)


def _not_allowed(request: web.Request, error: web.HTTPMethodNotAllowed) -> web.Response:
    message = f"{request.path[:200]} does not support {request.method[:20]}"
    allow = {"Allow": ", ".join(sorted(error.allowed_methods))}
    cure = "use POST" if error.allowed_methods == {"POST"} else "use GET"
    return error_response(405, "method_not_allowed", message, cure, allow)


def json_errors(paths: str) -> Middleware:
    """Return middleware that renders errors as JSON; a 404 response suggests ``paths``.

    :class:`~replicator.reports.api.listeners.Site` handles unexpected exceptions.
    """

    @web.middleware
    async def answer(request: web.Request, handler: AnyHandler) -> web.StreamResponse:
        try:
            return await handler(request)
        except web.HTTPMethodNotAllowed as error:
            return _not_allowed(request, error)
        except web.HTTPNotFound:
            message = f"path {request.path[:200]!r} not found"
            return error_response(404, "not_found", message, f"request {paths}")
        except ReplicatorError as error:
            return _json_response(*refused(error))
        except web.RequestPayloadError, web.HTTPRequestEntityTooLarge:
            message = "the body is too large or does not match its encoding headers"
            return error_response(400, "bad_body", message, "send a smaller, uncompressed body")

    return answer


@web.middleware
async def loopback_host_only(request: web.Request, handler: AnyHandler) -> web.StreamResponse:
    """Reject non-loopback Host headers (DNS rebinding) and cross-site browser requests.

    A cross-site page cannot read the response, but could still make the agent compute it.
    """
    if not host_header_is_loopback(request.headers.get("Host")):
        message = "the Host header does not name this machine"
        return error_response(403, "bad_host", message, "use 127.0.0.1 or localhost")
    if request.path != "/" and request.headers.get("Sec-Fetch-Site") in _OTHER_SITES:
        message = "cross-site requests are not allowed"
        return error_response(403, "cross_site", message, "open the agent's status page directly")
    return await handler(request)


async def _object_of(request: web.Request, keys: frozenset[str] | None, cure: str) -> Json:
    """Parse the body as an object with exactly ``keys``, if given, or raise ``BadRequestError``."""
    length = request.content_length
    if length is None or length > _BODY_LIMIT:
        message = f"Content-Length is missing or exceeds {_BODY_LIMIT} bytes"
        raise BadRequestError(message, cure=cure, code="bad_body")
    try:
        async with asyncio.timeout(_BODY_SECONDS):
            document: Any = json.loads(await request.read())
    except (ValueError, RecursionError, TimeoutError) as error:
        raise BadRequestError("the body is not valid JSON", cure=cure, code="bad_body") from error
    if not isinstance(document, dict) or (keys is not None and set(document) != keys):
        names = f" with exactly the keys {', '.join(sorted(keys))}" if keys else ""
        message = f"the body is not an object{names}"
        raise BadRequestError(message, cure=cure, code="bad_body")
    return document


def _guarded(answer: Callable[[web.Request], Awaitable[object]]) -> Handler:
    """Protect a state-changing handler against cross-site request forgery.

    The Content-Type must be JSON, which a browser cannot send cross-site without a preflight. Any
    request with an Origin header is rejected.
    """

    async def handler(request: web.Request) -> web.Response:
        if "Origin" in request.headers:
            message = "browsers may not send this request"
            return error_response(403, "cross_site", message, "use the replicator CLI")
        if request.content_type != "application/json":
            cure = "send Content-Type: application/json"
            return error_response(415, "bad_content_type", "the Content-Type is not JSON", cure)
        return web.json_response(await answer(request), headers={"Cache-Control": "no-store"})

    return handler


async def _decide(views: AgentViews, request: web.Request) -> object:
    """Handle ``POST /v1/decisions``."""
    body = await _object_of(request, None, _DECISION_CURE)
    try:
        decision = parse(body)
    except InputError as error:
        raise BadRequestError(error.message, cure=error.cure, code="bad_body") from error
    if decision.setting == ADMITTED and request.query.get(CONFIRMED.name) != "1":
        _check_spelling(views, decision.subject.cluster)
    return await views.operations.decide(decision)


def _check_spelling(views: AgentViews, name: str) -> None:
    """Refuse to admit a probable typo."""
    if similar := similar_cluster(name, views.state.clusters(None), views.operations.decisions()):
        cure = f"did you mean {similar}? To admit {name} as a new cluster, run "
        cure += f"`replicator admit {name} --yes`"
        raise NotFoundError(f"no cluster {name} is known", cure=cure)


async def _release(views: AgentViews, request: web.Request) -> object:
    """Handle ``POST /v1/release``."""
    body = await _object_of(request, frozenset(_RELEASE_KEYS), _RELEASE_CURE)
    try:
        cluster, key = released(body["cluster"], body["service"])
    except InputError as error:
        raise BadRequestError(error.message, cure=error.cure, code="bad_body") from error
    return {"released": views.operations.release(cluster, key)}


async def _probe(views: AgentViews, limiter: ProbeLimiter, request: web.Request) -> object:
    """Handle ``POST /v1/probe``. Other clusters cannot send this request."""
    body = await _object_of(request, frozenset(ProbeRequest.__annotations__), _PROBE_CURE)
    given = {name: value for name, value in body.items() if value is not None}
    if not all(isinstance(value, str) for value in given.values()):
        raise BadRequestError("a value is not a string", cure=_PROBE_CURE, code="bad_body")
    params = read(QUERIES["explain"].parameters, given.items())
    address = str(ip_address(params["address"])) if "address" in params else None
    key = ServiceKey(params["namespace"], params["service"])
    async with limiter.turn():
        return await views.explanations.probe(key, address)


def released(cluster: object, service: object) -> tuple[str | None, ServiceKey | None]:
    """Validate the cluster and service of a release request, or raise :class:`InputError`."""
    if cluster is not None and not (isinstance(cluster, str) and is_label(cluster)):
        raise InputError(
            f"{str(cluster)[:80]!r} is not a cluster id", cure="use a-z, 0-9 and inner hyphens"
        )
    return cluster, subject_of(STALE, None, service).key


def _json_response(status: int, body: bytes) -> web.Response:
    return web.Response(status=status, body=body, content_type=JSON, headers=_HEADERS)


class OperatorServer(Site):
    """Serves an agent's views on its operator address."""

    def __init__(
        self,
        views: AgentViews,
        address: Address,
        *,
        heartbeat_seconds: float = 10.0,
        write_seconds: float = 10.0,
    ) -> None:
        """Configure the server without starting it.

        A watch client receives data at least every ``heartbeat_seconds`` and is disconnected if it
        reads nothing for ``write_seconds``. A non-loopback TCP address raises
        :class:`~replicator.errors.ConfigError`.
        """
        if isinstance(address, TcpAddress) and not is_loopback(address.host):
            raise ConfigError(
                f"the operator API may not listen on {address}: it has no authentication",
                cure="use 127.0.0.1, [::1] or unix:/path",
            )
        self._views = views
        self._queries = Queries(views)
        self._described: bytes | None = None
        self._heartbeat = heartbeat_seconds
        self._write = write_seconds
        self._rows = Rows(write_seconds)
        self._watches = 0
        self._closing = asyncio.Event()
        app = web.Application(middlewares=[json_errors(_PATHS), loopback_host_only])
        app.on_shutdown.append(self._on_shutdown)
        self._route(app)
        super().__init__(app, address, grace=_GRACE_SECONDS, keep_alive=True)

    def _operations(self) -> Iterator[Operation]:
        for name, query in QUERIES.items():
            yield of_query(f"/v1/{name}", query, self._document)
            if query.remote_allowed:
                yield of_query(f"/v1/at/{{{AT.name}}}/{name}", query, self._forward)
        decide = _guarded(partial(_decide, self._views))
        release = _guarded(partial(_release, self._views))
        summary = "Stream committed endpoint changes as server-sent events."
        follow = Operation("/v1/watch", self._watch, summary, ChangeEvent, SELECTION)
        yield replace(follow, media="text/event-stream", headers=(PLACE,))
        summary = "Submit a signed operator decision."
        yield Operation(
            "/v1/decisions", decide, summary, TakenDecision, (CONFIRMED,), body=SignedDecision
        )
        summary = "Apply deferred withdrawals."
        yield Operation("/v1/release", release, summary, Released, body=ReleaseOrder)
        summary = "Connect once to up to 16 imported endpoints of a service in each remote cluster."
        probe = _guarded(partial(_probe, self._views, ProbeLimiter()))
        yield Operation("/v1/probe", probe, summary, ProbeReport, body=ProbeRequest)
        yield Operation("/v1/causes", self._causes, str(causes.__doc__), Causes)
        yield Operation("/openapi.json", self._openapi, "Get the OpenAPI document.", Json)

    def _route(self, app: web.Application) -> None:
        add_page(app)
        for operation in self._operations():
            if operation.method == "GET":
                app.router.add_get(
                    operation.path, operation.handler, allow_head=operation.media == JSON
                )
            else:
                app.router.add_post(operation.path, operation.handler)
        # Forward other queries too, so that the remote agent explains why it rejects them.
        app.router.add_get("/v1/at/{cluster}/{name}", self._forward)

    async def _openapi(self, _: web.Request) -> web.Response:
        """Serve the OpenAPI document, which is slow to generate and so is built on first use."""
        if self._described is None:
            self._described = encoded(describe(self._operations()))
        return _json_response(200, self._described)

    async def _on_shutdown(self, _: web.Application) -> None:
        self._closing.set()

    async def _document(self, request: web.Request) -> web.StreamResponse:
        name = request.path.rpartition("/")[2]
        document = self._queries.answer(name, request.query.items())
        if isinstance(document, Iterator):
            # A watch that resumes from this event ID misses no change after the list.
            headers = {**_HEADERS, PLACE: self._views.feed.place}
            return await self._rows.send(request, document, headers)
        if name == "snapshot":
            return await self._rows.send_object(request, await document, _HEADERS)
        return _json_response(200, encoded(document))

    async def _causes(self, request: web.Request) -> web.Response:
        read((), request.query.items())
        return _json_response(200, encoded(await causes(self._views)))

    async def _forward(self, request: web.Request) -> web.Response:
        """Forward a query to another cluster's agent."""
        cluster = request.match_info["cluster"]
        read((AT,), [(AT.name, cluster)])
        path = f"{request.path.rpartition('/')[2]}?{request.query_string}"
        if len(path) > TEXT_LIMIT:  # The peer would close the link.
            message = f"a query for another cluster is longer than {TEXT_LIMIT} characters"
            raise BadRequestError(message, cure="shorten it")
        return _json_response(*await self._views.connections.ask(cluster, path))

    async def _watch(self, request: web.Request) -> web.StreamResponse:
        chosen = Selection(**read(SELECTION, request.query.items()))
        most = self.max_connections * 3 // 4  # The rest is for commands, such as a drain.
        if self._watches >= most:
            message = f"the agent already serves {most} watches"
            return error_response(503, "busy", message, "end a watch, or share one between readers")
        feed = self._views.feed
        stream = EventStream(
            feed,
            request.headers.get(PLACE, feed.place),
            chosen,
            heartbeat=self._heartbeat,
            write=self._write,
            closing=self._closing,
        )
        self._watches += 1
        try:
            return await stream.serve(request)
        finally:
            self._watches -= 1
