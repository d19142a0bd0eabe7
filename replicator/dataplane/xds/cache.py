"""Renders each subscribed resource once per route change, however many streams want it."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial

from clusters.model import ServiceKey
from clusters.runtime.clock import SystemClock
from clusters.runtime.defects import Defects, Guard
from clusters.runtime.problem import Problem
from replicator.dataplane.xds.names import Name, names_of, parse_name, selected, suggestions
from replicator.dataplane.xds.resources import CDS, render
from replicator.failover.routing.model import Output
from replicator.failover.routing.source import RouteSource

WILDCARD = "*"
PATIENCE_SECONDS = 10.0
"""How long after startup a new client waits for missing clusters. After 15 s of silence, a gRPC
client concludes that its resource does not exist (gRFC A57)."""
_POLL_SECONDS = 0.1
type Watcher = Callable[[str], None]
"""Takes the name of a resource that may have changed."""


@dataclass(slots=True)
class _Entry:
    name: Name | None
    watchers: set[Watcher] = field(default_factory=set)
    rendered: dict[str, bytes | None] = field(default_factory=dict)


class ResourceCache:
    """The resources that streams subscribe to. An entry lives as long as it has a watcher."""

    def __init__(self, routes: RouteSource, defects: Defects | None = None) -> None:
        self._routes = routes
        self._defects = defects or Defects(SystemClock())
        self.current = asyncio.Event()
        self._patient_until = asyncio.get_running_loop().time() + PATIENCE_SECONDS
        self.watches = 0
        self._entries: dict[str, _Entry] = {}
        self._names: dict[ServiceKey, set[str]] = {}
        self._problems: dict[str, Problem] = {}
        self._index: _ClusterIndex | None = None
        routes.subscribe(self._changed)
        self._changed(())

    def watch(self, text: str, watcher: Watcher) -> None:
        """Notify ``watcher`` about one name."""
        if text not in self._entries:
            name = parse_name(text)
            self._entries[text] = _Entry(name)
            if name is not None:
                for key in filter(None, (name.key, name.literal)):
                    self._names.setdefault(key, set()).add(text)
            elif text != WILDCARD:
                self._unknown(text, "use SERVICE.NAMESPACE:PORT, such as cart.shop:50051")
        self._entries[text].watchers.add(watcher)
        self.watches += 1

    def unwatch(self, text: str, watcher: Watcher) -> None:
        """Undo :meth:`watch`."""
        entry = self._entries[text]
        entry.watchers.remove(watcher)
        self.watches -= 1
        if entry.watchers:
            return
        del self._entries[text]
        self._problems.pop(text, None)
        if text == WILDCARD:
            self._index = None
        elif entry.name is not None:
            for key in filter(None, (entry.name.key, entry.name.literal)):
                self._names[key].remove(text)
                if not self._names[key]:
                    del self._names[key]

    async def usable(self) -> None:
        """Wait until a client without endpoints is better served by incomplete routes."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(self._patient_until):
                await self.current.wait()
        while not self.current.is_set() and not self._routes.loaded:  # noqa: ASYNC110 - no event
            await asyncio.sleep(_POLL_SECONDS)

    def _changed(self, keys: Collection[ServiceKey]) -> None:
        if self._routes.current and not self.current.is_set():
            self.current.set()
            # Whatever new clients received early came from incomplete routes.
            keys = {*keys, *self._names, *(self._routes.services() if self._index else ())}
        texts = [text for key in keys for text in self._names.get(key, ())]
        if self._index is not None and keys:
            self._index.outdated.update(keys)
            texts.append(WILDCARD)
        for text in texts:
            entry = self._entries[text]
            entry.rendered.clear()  # rule xds resource
            for watcher in entry.watchers:
                watcher(text)

    def get(self, type_url: str, text: str) -> bytes | None:
        """Return a watched resource, or None if it cannot be rendered."""
        entry = self._entries.get(text)
        if entry is None or entry.name is None:
            return None
        if type_url not in entry.rendered:
            entry.rendered[type_url] = self._render(type_url, text, entry.name)
        return entry.rendered[type_url]

    def _render(self, type_url: str, text: str, name: Name) -> bytes | None:
        self._problems.pop(text, None)
        with self._guard(f"serving xDS {type_url.rpartition('.')[2]}s", name.key):
            route = self._routes.route(name.literal or name.key, Output.XDS)
            if name.literal and not route.clusters:
                route = self._routes.route(name.key, Output.XDS)
            ports = selected(name, route)
            if not route.clusters:
                self._unknown(text, f"see `replicator explain {name.key}`")
            elif not ports:
                choices = ", ".join(suggestions(route))
                self._unknown(text, f"use {choices or 'a service that has a TCP port'}")
            if ports:
                self._entries[text].name = name._replace(meant=frozenset(ports))
            return render(type_url, name, route)
        self._problems[text] = _render_failure(name.key)
        return None

    def _guard(self, task: str, key: ServiceKey) -> Guard:
        def retry() -> None:
            self._changed((key,))
            self._defects.resumed(task, key)  # Its clients may have gone.

        return self._defects.guard(task, key, retry)

    def _unknown(self, text: str, cure: str) -> None:
        message = f"an xDS client requested {text[:200]!r}, which matches no endpoints"
        self._problems[text] = Problem("xds_unknown_resource", message, cure)

    async def all_clusters(self) -> Mapping[str, bytes]:
        """Return every Cluster to a wildcard watcher; the same object until one changes."""
        if self._index is None:
            self._index = _ClusterIndex(self._routes, partial(self._guard, "listing xDS clusters"))
        return await self._index.read()

    def problems(self) -> Iterator[Problem]:
        """Yield the subscribed resources that cannot be served."""
        yield from self._problems.values()
        if self._index is not None:
            yield from self._index.problems.values()


class _ClusterIndex:
    """The Clusters of all services, updated incrementally."""

    def __init__(self, routes: RouteSource, guard: Callable[[ServiceKey], Guard]) -> None:
        self._routes = routes
        self._guard = guard
        self.outdated = set(routes.services())
        self.problems: dict[ServiceKey, Problem] = {}
        self._services: dict[ServiceKey, dict[str, bytes]] = {}
        self._merged: dict[str, bytes] | None = None
        self._lock = asyncio.Lock()

    async def read(self) -> Mapping[str, bytes]:
        async with self._lock:
            for position, key in enumerate(list(self.outdated)):
                if position:
                    await asyncio.sleep(0)
                self._update(key)
        if self._merged is None:
            self._merged = {
                name: resource
                for resources in self._services.values()
                for name, resource in resources.items()
            }
        return self._merged

    def _update(self, key: ServiceKey) -> None:
        self.outdated.remove(key)
        self.problems.pop(key, None)
        with self._guard(key) as guard:
            route = self._routes.route(key, Output.XDS)
            clusters = {name.text: render(CDS, name, route) for name in names_of(route)}
        if guard.error is not None:
            self.problems[key] = _render_failure(key)
            return
        if clusters != self._services.pop(key, {}):
            self._merged = None
        if clusters:
            self._services[key] = clusters


def _render_failure(key: ServiceKey) -> Problem:
    message = f"xDS rendering failed for {key}; clients keep its previous endpoints"
    return Problem("xds_render_failed", message, "report this bug with the agent's log")
