"""An idle agent's indexes, probe targets, routes and objects equal those computed without caches.

Unlike the other oracles, this one uses the agent's own functions, and so judges only its
bookkeeping. No other module of the explorer knows the agent's caches. Each has a ``rule``
marker at its invalidation, which ``make mutants`` skips. The recomputation works on copies, because
a read can repair an index.

One in five of the later schedules has edits that the model does not follow, such as late opt-ins,
new backends and expired watches. From the first edit on, only this check and guarantee 6 apply.
"""

from collections import Counter
from copy import copy, deepcopy
from dataclasses import replace

from clusters.names import reference
from clusters.reading.catalog import KINDS, ServiceCatalog
from replicator.dataplane.xds.resources import render
from replicator.failover.controllers.own_slices import OwnSlices
from replicator.failover.controllers.probe_source import ProbeSource
from replicator.failover.controllers.renderers import ObjectRenderer, RoutedService
from replicator.failover.controllers.router import NodeIndex
from replicator.failover.routing.model import Output
from testbed.world.readers import XdsClient

_INTERVAL_SECONDS = 4
_SIGHTINGS = 3
"""A difference counts if the next observations have it too, because timers fire on a tick."""


class Recomputed:
    def __init__(self, world, name, report):
        self._world, self._name, self._report = world, name, report
        self._differences, self._due_at = Counter(), 0

    def tick(self):
        world, before, self._differences = self._world, self._differences, Counter()
        if not world.agents.leads(self._name) or not (before or world.clock.now >= self._due_at):
            return
        agent, store = world.agents[self._name], world.clusters[self._name].store
        objects = [one for kind in KINDS for one in store.list(kind)]
        if not _is_idle(agent.local.imports, objects):
            return
        self._due_at = world.clock.now + _INTERVAL_SECONDS
        for rule, subject, held, fresh in _Comparison(world, agent, objects).pairs():
            if held != fresh:
                self._differences[rule, subject] = before[rule, subject] + 1
                if self._differences[rule, subject] == _SIGHTINGS:
                    detail = f"in {self._name}, {subject}: {held} != {fresh}"
                    self._report(f"recomputed/{rule}", detail)


def _is_idle(imports, objects):
    """Whether an agent has no queued work, and its watches have delivered every object."""
    if not (imports.started and imports.router.current and imports.queue.idle):
        return False
    catalog = imports.inventory.source._catalog
    return len(objects) == len(catalog._objects) and all(
        catalog.version(reference(one)) == one["metadata"]["resourceVersion"] for one in objects
    )


class _Comparison:
    """Yields a rule, a subject, what the agent holds, and what is computed."""

    def __init__(self, world, agent, objects):
        self._world, self._monitors = world, agent.failover.prober.monitors
        self._held = agent.local.imports.router
        self._fresh = _without_caches(self._held, objects)
        owned = self._fresh.inventory.source.owned_services()
        self._keys = sorted({*self._fresh.services(), *self._held.summaries, *owned})

    def pairs(self):
        yield from self._catalog()
        for key in self._keys:
            yield from self._service(key)
        slices = (one.inventory._slices.services for one in (self._held, self._fresh))
        yield "own-slices", "", *slices
        for cluster, monitor in self._monitors.items():
            if not monitor.has_unread:
                yield from self._probe_targets(cluster, monitor)
        for reader in self._world.readers:
            if isinstance(reader, XdsClient) and reader.cache:
                yield from self._xds(reader.cache)

    def _catalog(self):
        held, fresh = self._held.inventory.source._catalog, self._fresh.inventory.source
        yield "pods", "", held.pods(), fresh.pods()
        for key, local in held._results.items():
            # Comparing an unshared service would parse it, and so hide a fault in opting it in.
            if local.export or fresh.local(key).export:
                yield "catalog", key, local, fresh.local(key)

    def _service(self, key):
        fresh, summaries = self._fresh, self._held.summaries.get(key, {})
        view = fresh.inventory.read(key)
        routes = {output: fresh.preview(view, output).route for output in fresh.outputs(view)}
        for output, route in routes.items():
            yield "route", (key, output.name), *map(_choice, (summaries.get(output), route.summary))
        if summaries:
            index = NodeIndex()
            index.update(view)
            yield "node-index", key, _nodes(self._held.nodes, key), _nodes(index, key)
        settings, others = fresh.inventory.settings, fresh.inventory.remote_view
        renderer = ObjectRenderer(settings.namespaces, self._world.clock.wall_ns, others.member)
        written = {output: routes[output] for output in view.outputs}
        writes = renderer.render(RoutedService(view, written, view.owned, keep_import=True))
        yield "objects", key, [], [(one.op.name, one.kind, one.name) for one in writes]

    def _probe_targets(self, cluster, monitor):
        table, reader = monitor.table, copy(monitor._reader)
        reader._source = ProbeSource(self._fresh)
        for key in sorted({*self._keys, *table.publications}):
            listeners, publication, _ = reader._read(key)
            targets = table.services[key].published if key in table.services else ()
            held = {(t.address, t.zone, t.node, t.pod_name, t.kind.port) for t in targets}
            wanted = {(*one[:4], port) for one in listeners.values() for port in one.ports}
            yield "probe-targets", (cluster, key), held - wanted, wanted - held
            publications = table.publications.get(key), publication
            yield "publication", (cluster, key), *map(_unordered, publications)

    def _xds(self, cache):
        for text, entry in cache._entries.items() if cache._routes is self._held else ():
            for type_url, body in entry.rendered.items():
                view = self._fresh.inventory.read(entry.name.key)
                route = self._fresh.preview(view, Output.XDS).route
                route = replace(route, ports=view.declared_ports)
                yield "xds", text, body, render(type_url, entry.name, route)


def _without_caches(held, objects):
    """Return a router with the same replica, verdicts and history, and nothing else in common."""
    router = copy(held)
    router.inventory = inventory = _inventory_without_caches(held.inventory, objects)
    router.inputs = inputs = copy(held.inputs)
    inputs._inventory, inputs.results = inventory, {}
    inputs.writers = writers = copy(inputs.writers)
    writers._inventory, writers._successions = inventory, deepcopy(writers._successions)
    writers._elected_since = dict(writers._elected_since)
    inputs.policies = reader = copy(inputs.policies)
    reader._inventory, reader._policies = inventory, dict(reader._policies)
    inputs.set_paths(held.paths)
    inputs._name_holders = holders = copy(inputs._name_holders)
    holders._inventory, holders._services = inventory, deepcopy(holders._services)
    return router


def _inventory_without_caches(held, objects):
    lazy, silence = held.source._catalog, held.staleness.silence
    catalog = ServiceCatalog(
        cluster=lazy.cluster, export=lazy._mode, namespaces=lazy._filter, multicluster=True
    )
    for one in objects:
        catalog.upsert(one)
    inventory = copy(held)
    inventory.source = inventory.target = catalog
    inventory.owned, inventory._merges = catalog.owned, {}
    inventory.policies = deepcopy(held.policies)
    inventory._slices = OwnSlices(held.settings.allowed)
    inventory.remote_view = copy(held.remote_view)
    inventory.remote_view._reads = {}
    inventory.withdrawals = deepcopy(held.withdrawals, {id(silence): silence})
    return inventory


def _choice(summary):
    return summary and (summary.outcome, summary.active, dict(summary.causes), summary.standby)


def _nodes(index, key):
    nodes = {name: sorted(one[key]) for name, one in index._nodes.items() if key in one}
    return nodes, index._unknown.get(key)


def _unordered(publication):
    """Which two hosts stand for several depends on the order of the endpoints."""
    if publication is None:
        return None
    hosts = {zone: len(some) > 1 or some for zone, some in publication.hosts.items()}
    return replace(publication, hosts=hosts, terminating=set(publication.terminating))
