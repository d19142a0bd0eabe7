"""Presents the input of ``replicator plan`` as the replicated state of an agent."""

from collections import Counter
from collections.abc import Iterable, Mapping
from types import SimpleNamespace
from typing import Any

from clusters.addresses import opt_in_range
from clusters.model import ExportedService, LocalService, ServiceKey
from clusters.names import can_exist
from clusters.runtime.clock import Clock
from clusters.slices.manifest import refusal
from crdt import CrdtError, OriginSet, Version
from crdt.entries import ADD
from replicator.errors import InputError
from replicator.failover.controllers.inventory import InventorySettings
from replicator.failover.controllers.remote_view import RemoteView
from replicator.formats.plan_input import PlanInput
from replicator.gossip.origins.decisions import (
    MEMBER,
    Rules,
    Subject,
    counting,
    holding,
    is_forgotten,
)
from replicator.gossip.origins.elements import endpoint_element, endpoint_value, export_entry
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.origins.service_index import Read, ServiceIndex
from replicator.units import plural


class FileView(RemoteView):
    """The clusters and operator decisions in the input files. No cluster is stale."""

    def __init__(
        self,
        settings: InventorySettings,
        inputs: PlanInput,
        assumed: Mapping[ServiceKey, ExportedService],
        clock: Clock,
    ) -> None:
        """``assumed`` holds the exports of services for which ``inputs`` has only endpoints."""
        self._knows = inputs.knows
        self.warnings = list[str]()
        table = holding(counting(inputs.decisions), clock.wall_ns())
        decisions = SimpleNamespace(
            rules=Rules(table),
            wiped=(),
            forgotten=lambda name: is_forgotten(table.get((MEMBER, Subject(name)))),
        )
        origins = {
            name: self._origin(name, elements, settings)
            for name, elements in sorted(self._elements(inputs, assumed).items())
            if not decisions.forgotten(name)
        }
        own = (origins.get(settings.cluster) or RemoteOrigin(settings.cluster)).index
        self.local = {
            key: LocalService(key, own.recall(key, Read()), own.export(key))
            for key in own.services()
        }
        """The services that the local cluster publishes, according to the input."""
        replica: Any = SimpleNamespace(
            own=SimpleNamespace(origin=settings.cluster),
            remotes=origins,
            decisions=decisions,
            announcements=SimpleNamespace(relaying=True),
        )
        super().__init__(replica, (), clock.monotonic)

    def deletable(self, cluster: str) -> bool:
        """Return whether the input describes ``cluster`` completely."""
        return self._knows(cluster) or self.dropped(cluster)

    def heard_at(self) -> dict[str, float | None]:
        """Return no cluster, so that none waits for a heartbeat."""
        return {}

    def member(self, cluster: str) -> bool:
        """Return True, because the input need not describe every member."""
        del cluster
        return True

    def _elements(
        self, inputs: PlanInput, assumed: Mapping[ServiceKey, ExportedService]
    ) -> dict[str, dict[bytes, bytes]]:
        """Encode the input by cluster. The newest stamp wins, then the greatest value."""
        keys = {item.key for item in inputs.items} | {stated.key for stated in inputs.exports}
        invalid = {key for key in keys if not can_exist(key)}
        self.warnings += (f"{key}: not written: bad_service_name" for key in sorted(invalid))
        items = [item for item in inputs.items if item.key not in invalid]
        exports = [stated for stated in inputs.exports if stated.key not in invalid]
        rows: list[tuple[int, bytes, bytes, str]] = []
        # A cluster without an export in the input is assumed to export like the others.
        alike = {stated.key: ExportedService(None, stated.export.properties) for stated in exports}
        assumed = {**alike, **assumed}
        try:
            for item in items:
                name = item.stamp.cluster
                element = endpoint_element(name, item.key, item.endpoint)
                rows.append((item.stamp.nanotime, element, endpoint_value(item.endpoint), name))
            for name, key in {(item.stamp.cluster, item.key) for item in items}:
                export = assumed.get(key, ExportedService())
                rows.append((-1, *export_entry(name, key, export), name))
            for stated in exports:
                name = stated.stamp.cluster
                element, value = export_entry(name, stated.key, stated.export)
                rows.append((stated.stamp.nanotime, element, value, name))
        except (CrdtError, TypeError, ValueError, OverflowError) as error:
            message = f"the input has a value that no agent could publish: {error}"
            raise InputError(
                message, cure="pass the output of `encode` or `snapshot export`"
            ) from error
        elements_by_cluster: dict[str, dict[bytes, bytes]] = {}
        for _, element, value, name in sorted(rows):
            elements_by_cluster.setdefault(name, {})[element] = value
        return elements_by_cluster

    def _origin(
        self, name: str, elements: Mapping[bytes, bytes], settings: InventorySettings
    ) -> RemoteOrigin:
        entries = [
            (element, at, ADD, value) for at, (element, value) in enumerate(elements.items(), 1)
        ]
        origin = RemoteOrigin(name)
        origin.elements = OriginSet.restored(Version(1, len(entries)), 0, entries)
        origin.index = ServiceIndex(origin.elements, settings.allowed.of(name))
        if settings.mcs or name != settings.cluster:
            for key in origin.index.services():
                reasons = _omissions(key, origin.index, settings)
                self.warnings += (f"{key} of {name}: {reason}" for reason in reasons)
        return origin


def _omissions(key: ServiceKey, index: ServiceIndex, settings: InventorySettings) -> Iterable[str]:
    """Say which endpoints of a service are not written, and why."""
    if not settings.namespaces.admits_service(key):
        yield "not written: excluded by `target.namespaces`"
        return
    for address in index.rejected(key):
        network = opt_in_range(address)
        where = f"is imported only where `networks` lists {network}"
        yield f"{address!a} {where if network else 'is not an importable address'}"
    reasons = Counter(refusal(endpoint.ports) for _, endpoint in index.visible(key))
    for reason in sorted(filter(None, reasons)):
        yield f"{plural(reasons[reason], 'endpoint')} not written: {reason}"
