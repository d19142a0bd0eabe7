"""Implements :class:`~replicator.api.views.AgentViews` by delegating to an agent's components."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache
from itertools import groupby
from operator import attrgetter
from typing import Any, cast

from clusters.base import Cluster
from clusters.model import ServiceKey
from replicator import __version__
from replicator.agent.leader_election import Leadership
from replicator.agent.local_cluster import LocalCluster
from replicator.agent.views.clusters import ClusterViews
from replicator.agent.views.decisions import Operations
from replicator.agent.views.drains import DrainViews
from replicator.agent.views.explain import Explanations
from replicator.agent.views.explain_probe import probe_service
from replicator.agent.views.gauges import Gauges
from replicator.agent.views.health import Health
from replicator.agent.views.peers import PeerViews, converged
from replicator.agent.views.remote_query import RemoteQueries
from replicator.api.schema.common import ErrorText, Page
from replicator.api.schema.decisions import DecisionRow, FormerDecision, TakenDecision, Withdrawn
from replicator.api.schema.endpoints import ServiceRow, StatedChanges
from replicator.api.schema.explain import Explanation
from replicator.api.schema.explain_probe import ProbeReport
from replicator.api.schema.impact import DrainProgress, Impact, WhatIf
from replicator.api.schema.status import (
    AgentRow,
    ClusterRow,
    Difference,
    PeerRow,
    ResourceRow,
    ShadowRow,
    SideRow,
    Status,
)
from replicator.api.views import Selection
from replicator.api.watch import Feed
from replicator.config import Config
from replicator.controllers.shadow import OURS, ShadowDifference
from replicator.formats.items import EndpointItem
from replicator.formats.snapshot import SnapshotDocument
from replicator.origins.decisions import Decision
from replicator.probing.dialer import dial_tcp
from replicator.replication.replica import Replica
from replicator.routing.withdrawals import described

Json = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Views:
    """The API views of a leading agent."""

    settings: Config
    started_ns: int
    replica: Replica
    leadership: Leadership | None
    local: LocalCluster
    of_clusters: ClusterViews
    of_peers: PeerViews
    explanations: Explanations
    health: Health
    gauges: Gauges
    operations: Operations
    feed: Feed
    remote_queries: RemoteQueries

    def status(self) -> Status:
        peers, local, planning = self.peers(), self.local, self.local.imports.planning
        held = planning.withdrawals.held
        source = _health(self.settings.source.kind, local.source)
        target = _health(self.settings.target.mode or "", local.target)
        if local.target is local.source:  # one report covers both sides, so split it
            resources = source["resources"]
            source["resources"] = [row for row in resources if row["name"] != "target"]
            target["resources"] = [row for row in resources if row["name"] == "target"]
        return {
            "agent": self._agent(),
            "converged": converged(peers),
            "digest": self.replica.announcements.digest().hex(),
            "clusters": self.clusters(),
            "peers": peers,
            "forgotten": self.replica.decisions.all_forgotten(),
            "withdrawals_held": cast("list[Withdrawn]", [described(one) for one in held]),
            "source": source,
            "target": target,
            "shadow": self._shadow(),
            "routing": self.explanations.routing.status(),
            "problems": cast("list[ErrorText]", self.health.problems()),
        }

    def _agent(self) -> AgentRow:
        ready, reasons = self.ready()
        started = datetime.fromtimestamp(self.started_ns / 1e9, tz=UTC)
        return {
            "cluster": self.settings.cluster,
            "clusterset": self.settings.clusterset,
            "region": self.settings.region,
            "instance": self.replica.me.instance,
            "version": __version__,
            "role": "leader",
            "lease_holder": None if self.leadership is None else self.leadership.holder,
            "epoch": str(self.replica.own.epoch),
            "started_at": started.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "ready": ready,
            "reasons": reasons,
        }

    def clusters(self, within: float | None = None) -> list[ClusterRow]:
        return self.of_clusters.clusters(within)

    def peers(self) -> list[PeerRow]:
        return self.of_peers.peers()

    def services(
        self, search: str = "", first: int = 0, most: int | None = None
    ) -> Page[ServiceRow]:
        return self.of_clusters.services(search, first, most)

    def endpoints(self, chosen: Selection) -> Iterator[EndpointItem]:
        return self.of_clusters.endpoints(chosen)

    def routed(self, chosen: Selection) -> Iterator[EndpointItem]:
        return self.of_clusters.routed(chosen, self.local.imports.router)

    def explain(self, key: ServiceKey, address: str | None) -> Explanation:
        return self.explanations.explain(key, address)

    async def probe(self, key: ServiceKey, address: str | None) -> ProbeReport:
        scope = self.health.failover.settings.scope()
        return await probe_service(self.local.imports.router, scope, dial_tcp, key, address)

    def _shadow(self) -> ShadowRow | None:
        shadow = self.local.imports.shadow
        if shadow is None:
            return None
        services, agree = shadow.counts
        return {
            "services": services,
            "agree": agree,
            "canary": [] if shadow.ended else [*self.settings.target.canary],
            "delay_ms": {side: one.summary() for side, one in shadow.delays.items()},
        }

    def shadow(self) -> Iterator[Difference]:
        shadow = self.local.imports.shadow
        removed = cache(self.explanations.feed.removed)
        differences = () if shadow is None else shadow.differences()
        for key, rows in groupby(differences, key=attrgetter("key")):
            found = list(rows)
            absent = {one.way.address for one in found if one.side != OURS and not one.elsewhere}
            absences = self.explanations.absences(key, absent, removed()) if absent else {}
            yield from [_difference(one, absences) for one in found]

    def changes(self, cluster: str, after: int) -> StatedChanges:
        return self.of_clusters.changes(cluster, after)

    async def ask(self, cluster: str, path: str) -> tuple[int, bytes]:
        if cluster == self.settings.cluster:
            return self.remote_queries.answering(path)
        if cluster not in self.of_clusters.others.expected():
            self.replica.decisions.check_known(cluster)
        return await self.remote_queries.ask(cluster, path)

    def impact(self, what: WhatIf, after: str) -> Impact:
        return DrainViews(self.local.imports, self.replica.decisions).impact(what, after)

    def drain_progress(self, cluster: str, service: str, order: int) -> DrainProgress:
        return DrainViews(self.local.imports, self.replica.decisions).progress(
            cluster, service, order
        )

    def snapshot(self) -> SnapshotDocument:
        return self.of_clusters.snapshot()

    def config(self) -> Json:
        reloaded = {"probes": self.health.failover.settings.current}
        return self.settings.model_copy(update=reloaded).model_dump(mode="json")

    def release(self, cluster: str | None, key: ServiceKey | None) -> list[Withdrawn]:
        if cluster is not None:
            self.replica.decisions.check_cluster(cluster)
        planning = self.local.imports.planning
        released = planning.release(cluster, key)
        return cast("list[Withdrawn]", released)

    def decisions(self) -> list[DecisionRow]:
        return self.operations.decisions()

    def history(self) -> list[FormerDecision]:
        return self.operations.history()

    async def decide(self, decision: Decision) -> TakenDecision:
        return await self.operations.decide(decision)

    def news(self) -> Feed:
        return self.feed

    def ready(self) -> tuple[bool, list[str]]:
        return self.health.ready()

    def healthy(self) -> tuple[bool, list[str]]:
        return self.health.healthy()

    def metrics(self) -> bytes:
        return self.gauges.exposition()


def _difference(one: ShadowDifference, absences: Mapping[str, str]) -> Difference:
    key, way = one.key, one.way
    if one.elsewhere:
        reason = f"{'existing' if one.side == OURS else 'planned'} slices list it {one.elsewhere}"
    elif one.side == OURS:
        reason = "no existing slice lists it"
    else:
        reason = absences[way.address]
    return {
        "namespace": key.namespace,
        "service": key.name,
        "name": way.name,
        "address": way.address,
        "port": way.port,
        "side": one.side,
        "seconds": round(one.seconds, 3),
        "reason": reason,
    }


def _health(kind: str, cluster: Cluster | None) -> SideRow:
    if cluster is None:
        return {"kind": kind, "synced": True, "resources": [], "counters": {}}
    health = cluster.health()
    resources: list[ResourceRow] = [
        {
            "name": resource.name,
            "synced": resource.synced,
            "last_event_age_seconds": resource.last_event_age,
            "error": resource.error,
        }
        for resource in health.resources
    ]
    counters = dict(sorted(health.counters.items()))
    return {"kind": kind, "synced": health.synced, "resources": resources, "counters": counters}
