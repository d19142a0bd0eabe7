"""The views of a leading agent, and its ``/v1/status`` document."""

from datetime import UTC, datetime
from typing import cast

from clusters.base import Cluster
from replicator import __version__
from replicator.dataplane.connections.census import NoCensus
from replicator.failover.routing.withdrawals import described
from replicator.formats import Json
from replicator.formats.routing import RoutingStatus
from replicator.formats.status import (
    AgentRow,
    ResourceRow,
    ShadowRow,
    SideRow,
    Status,
    Withdrawn,
)
from replicator.formats.traces import Traces
from replicator.gossip.origins.decisions import EVACUATE
from replicator.reports.api.views import CensusQueries
from replicator.reports.views.clusters import ClusterViews
from replicator.reports.views.decisions import Operations
from replicator.reports.views.drains import DrainViews
from replicator.reports.views.evacuations import staying_services
from replicator.reports.views.explain import Explanations
from replicator.reports.views.gauges import Gauges
from replicator.reports.views.health import Health, problem_rows
from replicator.reports.views.peers import PeerViews, converged
from replicator.reports.views.tls import tls_row
from replicator.reports.views.traces import traces
from replicator.reports.views.view import Components, View


class Views(View):
    """The API views of a leading agent."""

    def __init__(self, parts: Components) -> None:
        super().__init__(parts)
        self.started_ns = self.clock.wall_ns()
        self.health = Health(parts)
        self.state = ClusterViews(parts)
        self.connections = PeerViews(parts)
        self.explanations = Explanations(parts)
        self.operations = Operations(parts)
        self.drains = DrainViews(self.imports, self.replica.decisions, self.families, self.prober)
        no_census = NoCensus(self.router, source_directory=self.config.source.kind == "directory")
        self.census: CensusQueries = parts.connections.census if parts.connections else no_census
        gauges = Gauges(parts, self.state, self.health)
        self.metrics = gauges.exposition
        self.scrape = gauges.scrape

    def status(self) -> Status:
        """Return the status. States are compared at equal versions, so churn is not divergence."""
        peers = self.connections.peers()
        local = self.local
        held = self.planner.withdrawals.held
        source = _health(self.config.source.kind, local.source)
        target = _health(self.config.target.mode or "", local.target)
        if local.target is local.source:  # one report covers both sides, so split it
            resources = source["resources"]
            source["resources"] = [row for row in resources if row["name"] != "target"]
            target["resources"] = [row for row in resources if row["name"] == "target"]
        attempt = self.defects.attempt
        traced = attempt("tracing services", None, lambda: traces(self.facts()))
        mtu = attempt("reporting MTUs", None, self.parts.mtu.rows)
        if routing := attempt("reporting routes", None, self.routing.status):
            routing["probe_visit_seconds"] = round(self.prober.visit_seconds, 1)
            attempt("checking evacuations", None, lambda: self._check_evacuations(routing))
        problems = self.health.problems()
        standby = self.failover.standby
        return {
            "agent": self._agent(),
            "converged": self.publisher.blocked_seconds() is None and converged(peers),
            "digest": self.replica.announcements.digest().hex(),
            "clusters": self.state.clusters(),
            "peers": peers,
            "forgotten": self.replica.decisions.all_forgotten(),
            "withdrawals_held": cast(
                "list[Withdrawn]", [described(withdrawal) for withdrawal in held]
            ),
            "source": source,
            "target": target,
            "shadow": self._shadow(),
            "routing": routing,
            "traces": traced or self._untraced(),
            "tls": tls_row(self.tls),
            "mtu": mtu or [],
            "problems": problem_rows(problems),
            "warnings": problem_rows(problems, warnings=True),
            "node_agents": self.census.has_node_agents,
            "standby": None if standby is None else standby.row(),
        }

    def _check_evacuations(self, routing: RoutingStatus) -> None:
        if not self.local.imports.router.current:
            return  # Routes are still missing, and their clients would count as moved.
        for row in routing["restrictions"]:
            if row["kind"] == EVACUATE:
                row["staying"] = staying_services(self.drains, row)

    def _untraced(self) -> Traces:
        services = len(self.router.summaries)
        return {"unserved": [], "unprotected": [], "untraced": services, "unexported": []}

    def _agent(self) -> AgentRow:
        ready, reasons = self.health.ready()
        started = datetime.fromtimestamp(self.started_ns / 1e9, tz=UTC)
        return {
            "cluster": self.config.cluster,
            "clusterset": self.config.clusterset,
            "region": self.config.region,
            "instance": self.replica.me.instance,
            "version": __version__,
            "role": "leader",
            "lease_holder": None if self.leadership is None else self.leadership.holder,
            "epoch": str(self.replica.own.epoch),
            "started_at": started.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "ready": ready,
            "reasons": reasons,
        }

    def _shadow(self) -> ShadowRow | None:
        shadow = self.imports.shadow
        if shadow is None:
            return None
        services, agree = shadow.counts
        return {
            "services": services,
            "agree": agree,
            "canary": [] if shadow.ended else [*self.config.target.canary],
            "delay_ms": {side: delays.summary() for side, delays in shadow.delays.items()},
        }

    def effective_config(self) -> Json:
        """Return the effective configuration, without secrets."""
        reloaded = {"probes": self.failover.settings.current}
        return self.config.model_copy(update=reloaded).model_dump(mode="json")


def _health(kind: str, cluster: Cluster | None) -> SideRow:
    if cluster is None:
        return {"kind": kind, "synced": True, "resources": [], "counters": {}}
    health = cluster.health()
    resources: list[ResourceRow] = [
        {
            "name": resource.name,
            "synced": resource.synced and resource.outdated_seconds is None,
            "last_event_age_seconds": resource.last_event_age,
            "error": resource.error,
        }
        for resource in health.resources
    ]
    counters = dict(sorted(health.counters.items()))
    synced = health.synced and all(
        resource.outdated_seconds is None for resource in health.resources
    )
    return {"kind": kind, "synced": synced, "resources": resources, "counters": counters}
