"""The journal's elements that stay published while part of the source is unreadable.

A service can be spread over several files, so any element that the readable files lack may be in an
unreadable one. An element that a readable file has had since the start follows that file.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from clusters.model import ExportValidity, LocalService, ServiceKey
from replicator.gossip.origins.elements import elements_of, kind_of
from replicator.gossip.origins.schema import EXPORT


@dataclass(slots=True)
class _Service:
    unseen: dict[bytes, bytes]
    """The journal's elements that no readable file has had."""
    export: dict[bytes, bytes]
    """The journal's export element, without which peers would not use the endpoints."""
    was_exported: bool = False
    """Whether the readable files have exported the service."""


class KeptElements:
    """The kept elements by service. Iteration yields the services that have some."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._services: dict[ServiceKey, _Service] = {}

    def __iter__(self) -> Iterator[ServiceKey]:
        return iter(self._services)

    def __len__(self) -> int:
        return len(self._services)

    def __contains__(self, key: object) -> bool:
        return key in self._services

    def add(self, key: ServiceKey, elements: Mapping[bytes, bytes]) -> None:
        """Keep the journal's ``elements`` of a service."""
        export = {element: elements[element] for element in elements if kind_of(element) == EXPORT}
        self._services[key] = _Service(dict(elements), export)

    def release(self, key: ServiceKey) -> None:
        """Keep nothing of a service any longer."""
        self._services.pop(key, None)

    def beside(self, local: LocalService) -> dict[bytes, bytes]:
        """Return the elements to publish in addition to those of ``local``."""
        service = self._services.get(local.key)
        if service is None:
            return {}
        for element in elements_of(self._cluster, local):
            service.unseen.pop(element, None)
        is_exported = local.export is not None
        has_service = local.export_validity is not ExportValidity.NO_SERVICE
        is_unexported = service.was_exported and not is_exported and has_service
        service.was_exported |= is_exported
        if is_unexported or not service.unseen:
            self.release(local.key)
            return {}
        return service.export | service.unseen
