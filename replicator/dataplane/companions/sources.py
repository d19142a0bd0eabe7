"""Finds the Services that a companion is made from, and tracks which companions depend on them."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple

from clusters.companion_marks import ANNOTATION_WRITER, Companion, Purpose
from clusters.model import LocalService, Manifest, Remark, ServiceKey, SliceChange
from clusters.names import text_of
from replicator.config import Config
from replicator.dataplane.companions.index import CompanionIndex
from replicator.dataplane.companions.planner import Template


class CompanionPlan(NamedTuple):
    """The writes for one companion, and the warnings for the owner of its Service."""

    changes: Sequence[SliceChange] = ()
    warnings: Sequence[Remark] = ()


class Sources:
    """Reads Services for the planners."""

    def __init__(self, config: Config, local: Callable[[ServiceKey], LocalService]) -> None:
        self.writer = f"{config.clusterset}/{config.cluster}"
        self._shadow = config.target.mode == "shadow"
        self.writes_slices = config.target.mode == "mcs"
        """Whether the chart lets the agent write EndpointSlices in every namespace."""
        self.local = local
        self.index = CompanionIndex()
        self._dependents: dict[ServiceKey, set[Companion]] = {}

    def template(self, local: LocalService, purpose: Purpose) -> Template | None:
        """Return a service's template; None if the Service or its backend does not exist."""
        key = local.key
        backend = local.global_service and local.global_service.backend
        service = pods = self.index.shapes.get(key)
        if backend:
            source = ServiceKey(key.namespace, backend)
            self._dependents.setdefault(source, set()).add(Companion(key, purpose))
            pods = self.index.shapes.get(source)
        if service is None or pods is None:
            return None
        return Template(service, pods, self.writer_of(Companion(key, purpose)))

    def writer_of(self, companion: Companion) -> str:
        """Return the writer to record on a companion.

        A shadow agent keeps the existing one. It may be on trial beside the real agent, and the two
        would otherwise overwrite each other's mark forever.
        """
        existing = self.index.existing(companion).values() if self._shadow else ()
        writers = (text_of(manifest, "annotations", ANNOTATION_WRITER) for manifest in existing)
        return next(filter(None, writers), self.writer)

    def may_delete(self, observed: Manifest) -> bool:
        """Whether to delete an unneeded companion.

        One of another writer is normally from a backup. But an agent that does not import into the
        cluster may be on trial beside the real one.
        """
        if observed["metadata"].get("deletionTimestamp") is not None:
            return False
        return self.writes_slices or self.has_written(observed)

    def has_written(self, observed: Manifest) -> bool:
        """Whether a companion bears the mark of this cluster's agent."""
        return text_of(observed, "annotations", ANNOTATION_WRITER) == self.writer

    def is_taken(self, companion: Companion, name: str) -> bool:
        """Return whether another Service has the name that ``companion`` needs."""
        key = ServiceKey(companion.service.namespace, name)
        if taken := self.index.is_taken(key, companion):
            self._dependents.setdefault(key, set()).add(companion)
        return taken

    def forget(self, key: ServiceKey) -> None:
        """Forget what the companions of a deleted Service have read, which may never change."""
        own = {Companion(key, purpose) for purpose in Purpose}
        for source in [
            service
            for service, dependents in self._dependents.items()
            if not own.isdisjoint(dependents)
        ]:
            self._dependents[source] -= own
            if not self._dependents[source]:
                del self._dependents[source]

    def pop_dependents(self, key: ServiceKey) -> set[Companion]:
        """Return the companions that have read this Service since it last changed."""
        return self._dependents.pop(key, set())


def with_property(local: LocalService, name: str, *, value: bool) -> LocalService:
    """Return an exported service with one more export property."""
    if local.export is None:
        return local
    properties = dict(local.export.properties) | {name: value}
    return replace(
        local, export=replace(local.export, properties=tuple(sorted(properties.items())))
    )
