"""Connects the local cluster's watches to the exporter and the import pipeline."""

from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from clusters.base import Cluster, discard
from clusters.model import ServiceKey
from clusters.runtime.clock import Clock
from clusters.runtime.work_queue import WorkQueue
from crdt import Change
from replicator import __version__
from replicator.agent.import_pipeline import ImportPipeline
from replicator.agent.leader.election import Leadership
from replicator.config import Config
from replicator.failover.checkpoint.keeper import Store
from replicator.failover.controllers.exporter import Exporter
from replicator.failover.controllers.own_slices import OwnSlices
from replicator.failover.controllers.remote_view import RemoteView
from replicator.gossip.origins.elements import ClusterInfo, cluster_element
from replicator.gossip.replication.replica import Replica
from replicator.late import Late
from replicator.metrics import Metrics

if TYPE_CHECKING:
    from clusters.kubernetes.cluster import KubernetesCluster

type Works = list[Coroutine[Any, Any, None]]


class LocalCluster:
    """An agent's source and target, with their controllers."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        config: Config,
        clusters: tuple[Cluster, Cluster | None],
        replica: Replica,
        remote_view: RemoteView,
        clock: Clock,
        metrics: Metrics,
        *,
        changed: Callable[[], None],
        leadership: Leadership | None,
        slices: OwnSlices,
        restored: Callable[[], bool],
        port_store: Store | None,
    ) -> None:
        """``changed`` is called when the local origin changes; ``leadership`` fences writes.

        ``restored()`` says whether the checkpoint is applied. ``port_store`` keeps node ports.
        """
        self.source, self.target = clusters
        self._remote_view = remote_view
        self._metrics = metrics
        self.exports: WorkQueue[ServiceKey] = WorkQueue(clock)
        # The companions and the exporter call each other.
        exporter = Late[Exporter]("exporter")
        self.imports = ImportPipeline(
            config=config,
            clusters=clusters,
            replica=replica,
            remote_view=remote_view,
            clock=clock,
            metrics=metrics,
            leadership=leadership,
            slices=slices,
            restored=restored,
            exporter=exporter,
            port_store=port_store,
        )
        info = ClusterInfo(config.region, replica.me.uid, __version__)
        self.exporter = Exporter(
            self.source,
            replica.own,
            self.exports,
            clock,
            changed,
            dict([cluster_element(config.cluster, info)]),
            metrics.reconcile_seconds.labels("export").observe,
            advertiser=self.imports.companions,
            defects=self.imports.defects,
            unknown_exports=self.imports.unknown_exports,
        )
        exporter.bind(self.exporter)
        if self.imports.companions is not None:
            cast("KubernetesCluster", self.source).observe(self.imports.companions)

    def controllers(self, restored: Callable[[], Awaitable[None]]) -> Works:
        """Return the export and import tasks. The import task first waits for ``restored``."""

        async def run_imports() -> None:
            await restored()
            await self.imports.run()

        return [self.exporter.run(), run_imports()]

    def watches(self) -> Works:
        """Return the watch coroutines that notify the controllers of cluster changes."""
        writer = self.imports.writer
        owned = self.imports.owned_changed
        usable = discard if writer is None else writer.usable
        if self.target is self.source:
            return [self.source.run(self._local_changed, owned, usable)]
        works: Works = [self.source.run(self._local_changed, discard)]
        return works if self.target is None else [*works, self.target.run(discard, owned, usable)]

    def _local_changed(self, key: ServiceKey) -> None:
        self.exports.add(key)
        self.imports.defects.attempt("rerouting", key, partial(self.imports.local_changed, key))

    def retry_now(self) -> None:
        """End the backoff of watches and writes, because the API server responds again."""
        self.source.retry_now()
        self.imports.queue.retry_now()

    @property
    def waiting(self) -> int:
        """The number of services queued for export or import."""
        return len(self.exports) + len(self.imports.queue)

    def published(self, changes: tuple[Change, ...]) -> None:
        """Count new local endpoints that another cluster publishes too, which suggests a loop."""
        added = (element for element, before, _, _ in changes if before is None)
        if shared := self._remote_view.count_shared(added):
            self._metrics.encode_suspect_loop.inc(shared)
