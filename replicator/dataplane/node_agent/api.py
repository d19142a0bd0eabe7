"""The node agent's reads from the API server: one ConfigMap, and slices on demand."""

import asyncio
from base64 import b64decode
from collections.abc import Callable, Iterable
from dataclasses import replace
from random import Random

import structlog

from clusters.kubernetes.back_off import BackOff
from clusters.kubernetes.client import ApiSession
from clusters.kubernetes.list_steps import Listing, ListPage, OpenWatch, Wait
from clusters.kubernetes.list_watch import ListWatch
from clusters.kubernetes.objects import ENDPOINT_SLICES, Resource, WatchSettings, object_path
from clusters.kubernetes.reflector import Reflector
from clusters.kubernetes.watch_decoder import ObjectEvent, Op
from clusters.model import Manifest
from clusters.names import LABEL_PROXIED
from clusters.runtime.clock import Clock
from replicator.dataplane.node_agent import connects
from replicator.dataplane.node_agent.closer import ReadyEndpoints
from replicator.dataplane.node_agent.flows import Socket
from replicator.dataplane.node_agent.orders import Document, decode
from replicator.dataplane.node_agent.report import TOKEN_KEY

_CONFIG_MAPS = Resource("configmaps", "ConfigMap", "", ("v1",))
_SETTINGS = WatchSettings(back_off_max=10.0)
_MAX_RESPONSE_BYTES = 16 << 20
_log = structlog.get_logger()


class _OneObject(ListWatch):
    """Lists and watches a single ConfigMap."""

    def __init__(self, namespace: str, name: str, rng: Random) -> None:
        super().__init__(_CONFIG_MAPS, settings=_SETTINGS, server=BackOff(_SETTINGS, rng), rng=rng)
        self._path = object_path(_CONFIG_MAPS, namespace)
        self._selector = {"fieldSelector": f"metadata.name={name}"}
        self.check_query = self.check_query | self._selector

    def needs_check(self, now: float) -> bool:
        """Check only after an error, when the server may have been restored."""
        return self._trouble is not None and super().needs_check(now)

    def check_failed(self, cause: str, now: float) -> None:  # noqa: ARG002 - overrides
        """Orders expire unless they are renewed, so an outdated view closes no connection."""
        self._freshness.postpone(now, 0.0)

    def step(self, now: float) -> Wait | ListPage | OpenWatch:
        step = super().step(now)
        if isinstance(step, Wait):
            return step
        return replace(step, path=self._path, query=step.query | self._selector)


class OrderWatch:
    """Passes on the agent's orders, and none while the watch fails."""

    def __init__(
        self, namespace: str, name: str, update: Callable[[Document], None], clock: Clock
    ) -> None:
        self._machine = _OneObject(namespace, name, Random())  # noqa: S311 - jitter
        self._update = update
        self._clock = clock
        self._unreadable = ""
        self.token = b""
        """The secret with which the agent asks for reports; empty until it is known."""
        self.permitted: dict[str, Socket] = {}
        """The endpoints to which the agent may ask this node to connect, by their names."""

    @property
    def obstacle(self) -> str:
        """Why orders do not arrive; empty if they do."""
        if self._machine.trouble(self._clock.monotonic()) is not None:
            return "its node agent cannot watch the API server"
        return self._unreadable

    async def run(self, session: ApiSession) -> None:
        """Watch until cancelled."""

        async def confirm() -> None:
            """A pod cannot move to another cluster."""

        await Reflector(
            self._machine,
            clock=self._clock,
            settings=_SETTINGS,
            lists=asyncio.Lock(),
            sink=self,
            confirm=confirm,
        ).run(session)

    async def listed(self, resource: Resource, listing: Listing) -> bool:  # noqa: ARG002 - Sink
        self._take(listing.items[0] if listing.items else {})
        return False

    def on_event(self, resource: Resource, event: ObjectEvent) -> None:  # noqa: ARG002 - Sink
        self._take({} if event.op is Op.DELETED else event.manifest)

    def progressed(self) -> None:
        if self._machine.trouble(self._clock.monotonic()) is not None:
            self._update(Document())  # The agent's next renewal restores the orders.

    def _take(self, manifest: Manifest) -> None:
        entries = manifest.get("binaryData") or {}
        document = Document()
        self._unreadable = ""
        try:
            self.token = b64decode(entries.get(TOKEN_KEY) or "")
            document = decode({key: b64decode(text or "") for key, text in entries.items()})
        except ValueError as error:
            self._unreadable = f"its node agent cannot read its orders: {error}"
            _log.warning("orders_unreadable", why=str(error))
        self._update(document)
        try:
            self.permitted = connects.decode(b64decode(entries.get(connects.KEY) or ""))
        except ValueError as error:
            self.permitted = {}
            _log.warning("connects_unreadable", why=str(error)[:200])


async def ready_endpoints(session: ApiSession, namespace: str, service: str) -> ReadyEndpoints:
    """Read the endpoints to which kube-proxy sends a Service's new connections."""
    path = object_path(ENDPOINT_SLICES, namespace)
    query = {"labelSelector": f"{LABEL_PROXIED}={service}"}
    listed = await session.call("GET", path, query=query, limit=_MAX_RESPONSE_BYTES)
    return ready_in(listed.get("items") or ())


def ready_in(slices: Iterable[Manifest]) -> ReadyEndpoints:
    """Return the ready endpoints of these EndpointSlices."""
    ready: ReadyEndpoints = {}
    for manifest in slices:
        for port in manifest.get("ports") or ():
            key = port.get("name") or "", port.get("protocol", "TCP")
            ready.setdefault(key, set()).update(
                (endpoint["addresses"][0], port["port"])
                for endpoint in manifest.get("endpoints") or ()
                if port.get("port") and (endpoint.get("conditions") or {}).get("ready") is not False
            )
    return ready
