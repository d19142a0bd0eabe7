"""A level-based controller that exports local services to the replica.

Each reconcile makes the local origin match the service's current state in the cluster. An unchanged
service consumes no timestamp. Nothing may be published before :attr:`Exporter.synced` is set, so a
restarted agent never announces a partially listed cluster.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Protocol

import structlog

from clusters.base import Cluster
from clusters.errors import ClusterError
from clusters.model import Endpoints, ExportValidity, LocalService, ServiceKey
from clusters.runtime.clock import Clock, give_way
from clusters.runtime.defects import Defects, Uncontained, fatal
from clusters.runtime.work_queue import WorkQueue
from replicator.failover.controllers.unknown_exports import UnknownExports
from replicator.gossip.origins.elements import (
    MOST_UNREADABLE,
    elements_of,
    endpoint_element,
    endpoint_value,
    export_entry,
    kind_of,
    unreadable_in,
    with_unreadable,
)
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.schema import EXPORT

_SLICE_SECONDS = 0.005
_PARTIAL_SECONDS = 1.0
_log = structlog.get_logger()


@dataclass(slots=True)
class _KeptService:
    unseen: dict[bytes, bytes]
    """The journal's elements that no readable file has had."""
    export: dict[bytes, bytes]
    """The journal's export element, without which peers would not use the endpoints."""
    was_exported: bool = False
    """Whether the readable files have exported the service."""


class KeptElements:
    """The kept elements by service. Iteration yields the services that have some.

    A service can be spread over several files, so any element that the readable files lack may be
    in an unreadable one. An element that a readable file has had since the start follows that file.
    """

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._services: dict[ServiceKey, _KeptService] = {}

    def __iter__(self) -> Iterator[ServiceKey]:
        return iter(self._services)

    def __len__(self) -> int:
        return len(self._services)

    def __contains__(self, key: object) -> bool:
        return key in self._services

    def add(self, key: ServiceKey, elements: Mapping[bytes, bytes]) -> None:
        """Keep the journal's ``elements`` of a service."""
        export = {element: elements[element] for element in elements if kind_of(element) == EXPORT}
        self._services[key] = _KeptService(dict(elements), export)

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


class Statements:
    """Updates services in the local origin, incrementally for those that are fully exported."""

    def __init__(self, own: OwnOrigin) -> None:
        """This object must be the only writer of services in ``own``."""
        self._own = own
        self._whole: dict[ServiceKey, LocalService] = {}
        """The last state of each fully exported service. Without it, one changed pod of 5,000
        takes 6 times the exporter's CPU time (``bench.write_path``).
        """

    def state(
        self, local: LocalService, wall_ns: int, kept: Mapping[bytes, bytes] | None = None
    ) -> int:
        """Make the origin match ``local``, plus the ``kept`` elements. Count the changed ones."""
        own = self._own
        key = local.key
        before = self._whole.pop(key, None)
        if kept:
            write = partial(own.state, key, {**kept, **elements_of(own.origin, local)})
        elif local.export is None:
            write = partial(own.state, key, {})
        elif before is None:
            write = partial(own.state, key, elements_of(own.origin, local))
        else:
            old, new = Endpoints.of(before.endpoints), Endpoints.of(local.endpoints)
            removed, added = new.changes_since(old)
            element_of = partial(endpoint_element, own.origin, key)
            stated = {element_of(endpoint): endpoint_value(endpoint) for endpoint in added}
            if local.export != before.export:
                stated.update([export_entry(own.origin, key, local.export)])
            gone = set(map(element_of, removed)) - stated.keys()
            write = partial(own.amend, key, gone, stated)
        with fatal("updating the local origin"):
            changed = write(wall_ns)
        is_whole = not kept and key not in own.left_out and key not in own.unfit
        if local.export is not None and is_whole:
            self._whole[key] = local
        return changed


class Advertiser(Protocol):
    """Changes how services appear to other clusters, for example as node ports."""

    def published(self, local: LocalService) -> LocalService:
        """Return a service as other clusters should see it."""
        ...

    async def prepared(self) -> None:
        """Wait until :meth:`published` is ready for the first state."""
        ...


class Exporter:
    """Reconciles the local cluster's services into the local origin."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        cluster: Cluster,
        own: OwnOrigin,
        queue: WorkQueue[ServiceKey],
        clock: Clock,
        on_change: Callable[[], None],
        about: Mapping[bytes, bytes] | None = None,
        timed: Callable[[float], None] = lambda _: None,
        *,
        advertiser: Advertiser | None,
        defects: Defects | None = None,
        unknown_exports: UnknownExports | None = None,
    ) -> None:
        """``on_change`` is called after a reconcile that changed the origin; it must not block.

        ``about`` holds the elements that describe the cluster itself. ``timed`` receives each
        reconcile's duration in seconds. Without an ``advertiser``, services are exported as read.
        """
        self._cluster = cluster
        self._own = own
        self.queue = queue
        self._clock = clock
        self._on_change = on_change
        self._cluster_info = about or {}
        self._timed = timed
        self._statements = Statements(own)
        self._skipped: dict[ServiceKey, LocalService] = {}
        self._advertiser = advertiser
        self._defects = defects or Uncontained(clock)
        self._unreadable: set[ServiceKey] = set()
        """The services that a bug keeps out of the first state. Peers keep their last endpoints."""
        self.kept = KeptElements(own.origin)
        """What stays published from the journal while part of the source is unreadable."""
        self._awaits_repair = False
        self._unexported_gaps: frozenset[ServiceKey] = frozenset()
        """The services that the journal lacks, and that were partly unreadable at startup."""
        self.is_journal_outdated = False
        """Set once a peer has shown a later state, whose removals the journal would undo."""
        self._unknown_exports = unknown_exports
        self._frozen: set[ServiceKey] = set()
        """The journal's services that stay as they are until the ServiceExports are listed."""
        self.synced = asyncio.Event()
        """Set once every service has been reconciled."""
        self.changes = 0
        """Elements added, changed or removed since startup."""

    @property
    def is_incomplete(self) -> bool:
        """Whether publishing needs a current journal to stand in for part of the source."""
        return bool(self._awaits_repair or self.kept or self._frozen)

    async def run(self) -> None:
        """Reconcile all services after the initial list, then follow changes until cancelled."""
        await self._cluster.wait_synced()
        if self._unknown_exports is not None:
            await self._freeze(self._unknown_exports)
        if self._advertiser is not None:
            await self._advertiser.prepared()
        self._keep_unread()
        await self._reconcile_all()
        # Peers would take the services that cannot be named for deleted.
        while len(self._unreadable) > MOST_UNREADABLE:
            await self._clock.sleep(_PARTIAL_SECONDS)
        self._state_unreadable()
        self.synced.set()
        self._on_change()
        if self.kept or self._awaits_repair:
            await self._keep_while_partial()
        elif self._frozen and self._unknown_exports is not None:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow())
                await self._thaw(self._unknown_exports)
        else:
            await self._follow()

    async def _freeze(self, unknown_exports: UnknownExports) -> None:
        """Wait until the journal has every service that may be exported, and keep those."""
        stated = set(self._own.stated_services)
        has_journal = bool(stated)
        while not stated >= (candidates := unknown_exports.candidates(has_journal=has_journal)):
            await self._clock.sleep(_PARTIAL_SECONDS)
        if unknown_exports.pending:
            unexported = {key for key in stated if self._cluster.local(key).export is None}
            self._frozen = candidates | unexported

    async def _thaw(self, unknown_exports: UnknownExports) -> None:
        await unknown_exports.resolved()
        # Publishing may be waiting for this, and must not resume with the journal's elements.
        for key in sorted(self._frozen):
            await give_way()
            self._frozen.remove(key)
            self.reconcile(key)
        self._on_change()

    def _keep_unread(self) -> None:
        """Keep the journal's elements that may be in a part of the source that is unreadable."""
        gaps = self._cluster.health().gaps
        self._awaits_repair = bool(gaps.paths)
        self._unexported_gaps = frozenset(gaps.services - self._own.stated_services)
        for key in self._own.stated_services & gaps.services:
            self.kept.add(key, self._own.stated(key))

    async def _keep_while_partial(self) -> None:
        """Follow changes, and reconcile ``kept`` as the rest of the source is read."""
        if self.kept:
            _log.warning("services_kept", count=len(self.kept), first=str(min(self.kept)))
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow())
            while self.kept or self._awaits_repair:
                await self._clock.sleep(_PARTIAL_SECONDS)
                gaps = self._cluster.health().gaps
                held = frozenset() if self.is_journal_outdated else gaps.services
                for key in sorted(set(self.kept) - held):
                    self.kept.release(key)
                    self.reconcile(key)
                if self._awaits_repair and not gaps.paths:
                    # Publishing may be waiting, and must not resume ahead of the queue.
                    for key in sorted(self._cluster.services() | self._own.stated_services):
                        await give_way()
                        self.reconcile(key)
                    self._awaits_repair = False
                self._on_change()

    async def _reconcile_all(self) -> None:
        began = self._clock.monotonic()
        self._own.state(None, self._cluster_info, self._clock.wall_ns())
        stated = self._own.stated_services
        self.queue.clear()  # The initial list queued the same services.
        for key in sorted(self._cluster.services() | stated):
            if key not in stated:
                self._unreadable.add(key)  # Until it is reconciled.
            self.reconcile(key)
            if self._clock.monotonic() - began > _SLICE_SECONDS:
                await give_way()
                began = self._clock.monotonic()

    async def _follow(self) -> None:
        began = self._clock.monotonic()
        while True:
            idle = len(self.queue) == 0
            key = await self.queue.get()
            if idle:  # Waiting for a change is not work.
                began = self._clock.monotonic()
            self.reconcile(key)
            self.queue.done(key)
            if self._clock.monotonic() - began > _SLICE_SECONDS:
                await give_way()
                began = self._clock.monotonic()

    def reconcile(self, key: ServiceKey) -> None:
        """Make the local origin match the cluster's current state of ``key``."""
        began = self._clock.monotonic()
        with self._defects.guard("exporting", key, partial(self.reconcile, key)) as guard:
            self._reconcile(key)
        was_read = guard.error is None
        if key in self._unreadable and (was_read or key not in self._cluster.services()):
            self._unreadable.remove(key)
            if self.synced.is_set():
                self._state_unreadable(replace=True)
                self._on_change()
        self._timed(self._clock.monotonic() - began)

    def _state_unreadable(self, *, replace: bool = False) -> None:
        """Publish the unreadable services, or an empty list if an earlier one must be replaced."""
        for element, info in self._cluster_info.items():
            stored = self._own.elements.get(element)
            if replace or self._unreadable or (stored and unreadable_in(stored[1])):
                stated = {element: with_unreadable(info, self._unreadable)}
                with fatal("updating the local origin"):
                    self._own.state(None, stated, self._clock.wall_ns())

    def _reconcile(self, key: ServiceKey) -> None:
        if key in self._frozen:
            return
        try:
            local = self._cluster.local(key)
        except ClusterError as error:
            _log.warning("service_unreadable", service=str(key), code=error.code, detail=str(error))
            return
        if local.defect is not None:
            self._cluster.reread(key)
            local = self._cluster.local(key).checked()
        if self._may_opt_out(local):
            return
        if local.skipped:
            self._skipped[key] = local
        else:
            self._skipped.pop(key, None)
        if self._advertiser is not None:
            local = self._advertiser.published(local)
        changed = self._statements.state(local, self._clock.wall_ns(), self.kept.beside(local))
        if key in self._own.left_out:
            self.queue.retry(key)
        else:
            self.queue.forget(key)
        self.changes += changed
        if changed:
            self._on_change()

    def _may_opt_out(self, local: LocalService) -> bool:
        """Whether a damaged file may hold the Service that has kept these endpoints unexported."""
        if local.key not in self._unexported_gaps:
            return False
        has_service = local.export_validity is not ExportValidity.NO_SERVICE
        return not has_service and local.key in self._cluster.health().gaps.services

    def with_skipped(self) -> list[LocalService]:
        """Return the services that have skipped objects or addresses, in order."""
        return [self._skipped[key] for key in sorted(self._skipped)]

    def skipped_by_reason(self) -> dict[str, int]:
        """Count the currently skipped objects and endpoints by reason."""
        counts: dict[str, int] = {}
        for local in self._skipped.values():
            for skipped in local.skipped:
                counts[skipped.reason] = counts.get(skipped.reason, 0) + 1
        return counts
