"""Serves an object store to the production Kubernetes client, with latency and faults."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import contextmanager
from functools import cache, partial
from random import Random
from typing import NoReturn, Self

import orjson
from multidict import CIMultiDict

from clusters.kubernetes.client import ApiSession, ApiUnreachableError, _Request
from clusters.kubernetes.cluster import KubernetesCluster
from clusters.kubernetes.connection_settings import ConnectionSettings
from clusters.model import ChangeOp, Manifest
from clusters.runtime.clock import Clock
from replicator.agent.clusters import kubernetes_settings
from replicator.config import Config
from testbed.virtual.object_store import KINDS, ObjectStore
from testbed.virtual.write_rules import WriteRejectedError
from testbed.world.loop import LoopClock

ORDERS = "orders"
"""The name of the node agents' ConfigMap."""
_OPERATIONS = {"POST": ChangeOp.CREATE, "PUT": ChangeOp.UPDATE, "DELETE": ChangeOp.DELETE}
_REASONS = {"403": "Forbidden", "422": "Invalid", "429": "TooManyRequests", "500": "InternalError"}
_SLOW_SECONDS, _WEBHOOK_SECONDS = 3, 10
_WATCH_LATENCY = 0.004


class MemorySession(ApiSession):
    """A session with an :class:`ApiServer`. It reuses a connection after a complete response."""

    _idle = _generation = 0

    async def __aenter__(self) -> Self:
        return self

    def reconnect(self) -> None:
        self._idle, self._generation = 0, self._generation + 1

    async def _send(self, route: ConnectionSettings, request: _Request) -> _Response:
        if self._idle:
            self._idle -= 1
        elif request.method == "GET" and self._connection.turns_away("connections"):
            raise ApiUnreachableError("connection refused")
        keep = partial(self._keep_connection, self._generation)
        response = await self._connection.handle(request)
        response.on_complete = keep
        return response

    def _keep_connection(self, generation: int) -> None:
        if generation == self._generation:
            self._idle += 1


class _Response:
    """The part of aiohttp's response that the client uses. A watch has no ``body``."""

    def __init__(self, status: int, body: Manifest | None = None) -> None:
        self.status, self.content, self.closed = status, self, False
        self.headers = CIMultiDict({"Retry-After": "1"} if status == 429 else {})
        self.chunks = asyncio.Queue()
        self.on_complete = lambda: None
        self._in_flight = deque()
        if body is not None:
            self.end(orjson.dumps(body))

    def send_later(self, chunk: bytes) -> None:
        """Keep the order of the chunks, which asyncio's timers for the same instant do not."""
        self._in_flight.append(chunk)
        asyncio.get_running_loop().call_later(
            _WATCH_LATENCY, lambda: self.chunks.put_nowait(self._in_flight.popleft())
        )

    def end(self, chunk: bytes) -> None:
        self.chunks.put_nowait(chunk)
        self.chunks.put_nowait(None)

    async def iter_any(self) -> AsyncIterator[bytes]:
        while chunk := await self.chunks.get():
            yield chunk
        self.on_complete()

    def close(self) -> None:
        self.closed = True

    release = close


class ApiServer:
    def __init__(self, store: ObjectStore, clock: LoopClock, rng: Random) -> None:
        self.faults = []
        """Pairs of the requests that fail and how; see ``Actions.api``."""
        self.limits = {}
        """The share of ``connections`` or ``lists`` that is turned away; see ``Actions.limit``."""
        self.rejections = []
        """Pairs of the labels of objects that cannot be stored, and the status code."""
        self.hanging_webhooks = {}
        """The failure policy in each namespace whose webhook for slices never answers."""
        self.broken_kinds = {}
        """Whether reading such a kind ``fails`` or ``hangs`` in a webhook, or ``is throttled``."""
        self.cilium = ""
        """The release of Cilium that API discovery and its DaemonSet show, such as ``1.20.6``."""
        self.events = []
        """The created Events, which are not in the store."""
        self.on_write = []
        """Each is called after a client's change, with the subject and the sending time."""
        self._store, self._clock, self._rng = store, clock, rng
        self._history, self._watches = [], {}
        store.watchers.append(self._changed)

    async def route(self) -> ConnectionSettings:
        return ConnectionSettings("memory")

    def turns_away(self, what: str) -> bool:
        return what in self.limits and self._rng.random() < self.limits[what]

    async def handle(self, request: _Request) -> _Response:
        """Answer a request. A write that was sent is applied even if its client dies."""
        for kind in self.broken_kinds:
            if request.method == "GET" and request.path.endswith(f"/{kind.lower()}s"):
                return await self._unconverted(kind, is_watch="watch" in (request.query or {}))
        return await asyncio.shield(self._handle(request)) or _connection_reset()

    async def _handle(self, request: _Request) -> _Response | None:
        if document := _discovery(self.cilium).get(request.path):
            return _Response(200, document)
        sent_at = self._clock.now
        kind, namespace, name, subresource = _parse(request.path)
        body = orjson.loads(request.data or b"{}")
        subject = _subject(request.method, kind, name or body.get("metadata", {}).get("name"))
        names = {subject} if subject == "reads" else {subject, "writes"}
        modes = {mode for requests, mode in self.faults if requests in names}
        labels = body.get("metadata", {}).get("labels", {}).items()
        modes |= {code for wanted, code in self.rejections if wanted.items() <= labels}
        if "flaky" in modes and self._rng.random() < 0.5:
            modes.add("500")
        if subject == "slices" and (policy := self.hanging_webhooks.get(namespace)):
            await self._clock.sleep(_WEBHOOK_SECONDS)
            if policy == "Fail":
                return _refusal(500, _REASONS["500"], "failed calling webhook: deadline exceeded")
        await self._clock.sleep(_SLOW_SECONDS if "slow" in modes else self._latency())
        if code := min(modes & _REASONS.keys(), default=None):
            message = "a value is invalid" if code == "422" else "a webhook denied the request"
            return _refusal(int(code), _REASONS[code], message)
        if subject == "reads":
            response = self._read(kind, namespace, name, request.query or {})
        elif kind == "Event":
            self.events.append(body)
            response = _Response(201, body)
        else:
            if request.method == "DELETE":
                body = {"metadata": {"name": name, **body.get("preconditions", {})}}
            body["kind"], body["metadata"]["namespace"] = kind, namespace
            version = self._store.version
            response = self._write(_OPERATIONS[request.method], body, subresource)
            for observer in self.on_write if self._store.version != version else ():
                observer(subject, sent_at)
        await self._clock.sleep(self._latency())
        return None if "lost" in modes else response

    async def _unconverted(self, kind: str, *, is_watch: bool) -> _Response:
        """A watch needs the cache, which cannot fill. A paginated list is read from etcd."""
        await self._clock.sleep(self._latency())
        is_throttled = self.broken_kinds[kind] == "is throttled"
        if is_watch or is_throttled:
            message = "too many requests" if is_throttled else "storage is (re)initializing"
            response = _refusal(429, _REASONS["429"], message)
            response.headers["Retry-After"] = "30"
            return response
        if self.broken_kinds[kind] == "hangs":
            await self._clock.sleep(60)
        return _refusal(500, _REASONS["500"], f"conversion webhook for {kind} failed")

    def _latency(self) -> float:
        return self._rng.uniform(0.001, 0.009)

    def _write(self, op: ChangeOp, manifest: Manifest, subresource: str) -> _Response:
        try:
            stored = self._store.write(op, manifest, subresource)
        except WriteRejectedError as error:
            return _refusal(error.code, error.reason, str(error))
        return _Response(200, stored or {"kind": "Status", "status": "Success"})

    def _read(self, kind: str, namespace: str, name: str, query: Mapping[str, str]) -> _Response:
        if name:
            if found := self._store.get(kind, namespace, name):
                return _Response(200, found)
            return _refusal(404, "NotFound", "not found", kind=kind)
        if "watch" in query:
            return self._watch(kind, int(query["resourceVersion"]), int(query["timeoutSeconds"]))
        if self.turns_away("lists"):
            return _refusal(429, _REASONS["429"], "too many requests")
        items = self._store.list(kind)
        if selector := query.get("labelSelector"):
            label = tuple(selector.split("="))
            items = [one for one in items if label in one["metadata"].get("labels", {}).items()]
        if query.get("limit") == "1":
            items = items[:1]
        metadata = {"resourceVersion": str(self._store.version)}
        return _Response(200, {"kind": "List", "metadata": metadata, "items": items})

    def _watch(self, kind: str, since: int, seconds: float) -> _Response:
        response = _Response(200)
        self._watches[response] = kind
        for version, changed, line in self._history:
            if changed == kind and version > since:
                response.chunks.put_nowait(line)
        self._clock.call_later(seconds, lambda: self._end_watch(response))
        return response

    def end_watches(self) -> None:
        for response in list(self._watches):
            self._end_watch(response)

    @contextmanager
    def expiring_watches(self) -> Iterator[None]:
        """Withhold all changes from the open watches, and then make their clients list again."""
        watches, self._watches = self._watches, {}
        yield
        for response in watches:
            response.end(_line("ERROR", {"kind": "Status", "code": 410, "reason": "Expired"}))

    def _end_watch(self, response: _Response) -> None:
        if kind := self._watches.pop(response, None):
            mark = {"kind": kind, "metadata": {"resourceVersion": str(self._store.version)}}
            self._clock.call_later(_WATCH_LATENCY, lambda: response.end(_line("BOOKMARK", mark)))

    def _changed(self, event: str, manifest: Manifest) -> None:
        line = _line(event, manifest)
        self._history.append((self._store.version, manifest["kind"], line))
        for response, kind in self._watches.items():
            if kind == manifest["kind"] and not response.closed:
                response.send_later(line)


async def open_clusters(
    api: ApiServer, config: Config, clock: Clock, rng: Random, environ: Mapping[str, str]
) -> tuple[KubernetesCluster, KubernetesCluster]:
    """Return the source and the target of an agent that uses a modelled API server."""
    cluster = KubernetesCluster(
        cluster=config.cluster,
        connection=api,
        export=config.source.export,
        namespaces=config.source.namespaces,
        clock=clock,
        rng=rng,
        settings=kubernetes_settings(config),
        session_class=MemorySession,
    )
    return cluster, cluster


@cache
def _discovery(cilium: str) -> dict[str, Manifest]:
    """Return the documents, by path, from which an agent learns the release of Cilium."""
    if not cilium:
        return {"/apis": {"groups": []}}
    containers = [{"name": "cilium-agent", "image": f"cilium:v{cilium}"}]
    daemon_set = {"metadata": {}, "spec": {"template": {"spec": {"containers": containers}}}}
    return {
        "/apis": {"groups": [{"versions": [{"groupVersion": "cilium.io/v2"}]}]},
        "/apis/cilium.io/v2": {"resources": [{"name": "ciliumnodes"}]},
        "/apis/apps/v1/daemonsets": {"items": [daemon_set]},
    }


def _parse(path: str) -> tuple[str, str, str, str]:
    """Return the kind, namespace, name and subresource in a URL path."""
    parts, namespace = path.split("/")[4 if path.startswith("/apis/") else 3 :], ""
    if parts[0] == "namespaces" and len(parts) > 2:
        _, namespace, *parts = parts
    plural, name, subresource, *_ = *parts, "", ""
    return KINDS[plural], namespace, name, subresource


def _subject(method: str, kind: str, name: str | None) -> str:
    if method == "GET":
        return "reads"
    if kind == "ConfigMap":
        return "orders" if name == ORDERS else "checkpoint"
    return "slices" if kind == "EndpointSlice" else kind


def _line(event: str, manifest: Manifest) -> bytes:
    return orjson.dumps({"type": event, "object": manifest}) + b"\n"


def _refusal(code: int, reason: str, message: str, **details: str) -> _Response:
    status = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "details": details}
    return _Response(code, status | {"code": code, "reason": reason, "message": message})


def _connection_reset() -> NoReturn:
    raise ApiUnreachableError("connection reset")
