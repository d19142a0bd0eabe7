"""What an importer writes of one service: slices alone, or all that the Multi-Cluster API asks for.

A planner decides from what is visible and what exists, and writes nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from clusters.model import (
    ChangeOp,
    ExportedService,
    LocalService,
    Manifest,
    ServiceKey,
    SliceChange,
)
from clusters.multicluster.conditions import export_change, instant
from clusters.multicluster.merge import merge
from clusters.multicluster.plan import Circumstances, observed_of
from clusters.multicluster.plan import full_plan as import_plan
from clusters.names import NOWHERE, Belonging, exporters_since
from clusters.settings import NamespaceFilter
from clusters.slices.memory import Memories
from clusters.slices.plan import full_plan
from replicator.controllers.visibility import Seen


@dataclass(frozen=True, slots=True)
class Case:
    """What the writes of one service are decided from."""

    key: ServiceKey
    seen: Seen
    owned: Sequence[Manifest]
    """Objects of ours that are there for it."""
    deletable: Callable[[str], bool]
    """Whether what came from a cluster may be taken away."""
    refusal: str = ""
    """Why its last write failed."""
    again: Callable[[], None] | None = None
    """Asks for another plan after this one, which may then leave slices to that."""


class Planner(Protocol):
    """Decides the writes of one service."""

    def plan(self, case: Case) -> Sequence[SliceChange]:
        """The writes, in order."""
        ...


class SlicePlanner:
    """Other clusters' endpoints as EndpointSlices.

    Of a service that has several, what its last plan found is kept, so that a change costs no more
    than the slices it is about.
    """

    def __init__(self, belonging: Callable[[ServiceKey], Belonging] = lambda _: NOWHERE) -> None:
        """``belonging(key)`` is what the slices of a service shall belong to."""
        self._belonging = belonging
        self._memories = Memories()

    def plan(self, case: Case) -> Sequence[SliceChange]:
        """See :class:`Planner`."""
        return full_plan(
            case.key,
            case.seen.endpoints,
            case.owned,
            deletable=case.deletable,
            belonging=self._belonging(case.key),
            memory=self._memories.of(case.key, case.owned, case.again),
        ).changes


class AdmittingPlanner:
    """What another planner says of services that may be written; of others nothing is left.

    What was written there before goes, whatever is known of the clusters it came from.
    """

    def __init__(self, inner: Planner, namespaces: NamespaceFilter) -> None:
        """``namespaces`` tell which services may be written."""
        self._inner = inner
        self._namespaces = namespaces

    def plan(self, case: Case) -> Sequence[SliceChange]:
        """See :class:`Planner`."""
        if self._namespaces.admits_service(case.key):
            return self._inner.plan(case)
        written = (manifest for manifest in case.owned if manifest["kind"] != "ServiceExport")
        return [SliceChange(ChangeOp.DELETE, manifest) for manifest in written]


class MulticlusterPlanner:
    """The merged import of all exporting clusters, ours among them (KEP-1645)."""

    def __init__(
        self,
        cluster: str,
        local: Callable[[ServiceKey], LocalService],
        exports: Callable[[ServiceKey], Mapping[str, ExportedService]],
        wall_ns: Callable[[], int],
        member: Callable[[str], bool],
    ) -> None:
        """``cluster`` is our own id, ``exports`` are what the other clusters export.

        ``member(cluster)`` says whether there may be such a cluster, as far as is known.
        """
        self._cluster = cluster
        self._local = local
        self._exports = exports
        self._wall_ns = wall_ns
        self._member = member
        self._memories = Memories()

    def plan(self, case: Case) -> Sequence[SliceChange]:
        """See :class:`Planner`."""
        key, seen, owned = case.key, case.seen, case.owned
        local = self._local(key)
        stated, endpoints = self._exports(key), dict(seen.endpoints)
        exports = {name: stated[name] for name in stated if name not in seen.unconfirmed}
        if local.export is not None:
            exports[self._cluster] = local.export
            endpoints[self._cluster] = local.endpoints
        observed, now = observed_of(key, owned), instant(self._wall_ns())
        merged = merge(exports, exporters_since(observed.service_import), now)
        given = Circumstances(
            deletable=lambda cluster: cluster == self._cluster or case.deletable(cluster),
            now=now,
            member=self._member,
            refusal=case.refusal,
            memory=self._memories.of(key, observed.slices, case.again),
        )
        writes = list(import_plan(key, merged, endpoints, observed, given).changes)
        for manifest in owned:
            if manifest["kind"] == "ServiceExport" and seen.unconfirmed.isdisjoint(stated):
                told = export_change(
                    manifest, local.standing, merged, cluster=self._cluster, now=now
                )
                writes += [] if told is None else [told]
        return writes
