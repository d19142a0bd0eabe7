"""Assembles the views of a leading agent from its components."""

from collections.abc import Collection
from functools import partial
from typing import TYPE_CHECKING

from clusters.model import ServiceKey
from clusters.runtime.clock import Clock
from replicator.agent.agent import Agent
from replicator.agent.failover import Failover
from replicator.agent.local_cluster import LocalCluster
from replicator.agent.mtu_tests import MtuTests
from replicator.agent.open_connections import OpenConnections
from replicator.agent.views.clusters import ClusterViews
from replicator.agent.views.decisions import Operations
from replicator.agent.views.directory_overlaps import DirectoryOverlaps
from replicator.agent.views.drains import DrainViews
from replicator.agent.views.explain import Explanations
from replicator.agent.views.gauges import Gauges
from replicator.agent.views.health import Health
from replicator.agent.views.ignored_inputs import IgnoredInputs
from replicator.agent.views.ignored_manifests import IgnoredManifests
from replicator.agent.views.peers import PeerViews
from replicator.agent.views.service_facts import FactReader
from replicator.agent.views.service_states import ScrapeMemory, ServiceStates
from replicator.agent.views.status import Views
from replicator.agent.views.unverified_families import UnverifiedFamilies
from replicator.config import Config
from replicator.connections.census import NoCensus
from replicator.controllers.client_routes import routes_with_clients
from replicator.controllers.remote_view import RemoteView
from replicator.metrics import Metrics
from replicator.probing.dialer import Dial
from replicator.probing.source_address import CanSend
from replicator.routing.model import Summary
from replicator.transport.tls import LiveTls

if TYPE_CHECKING:
    from replicator.xds.server import XdsServer


def build_views(  # noqa: PLR0913 - one argument per collaborator
    config: Config,
    agent: Agent,
    local: LocalCluster,
    remote_view: RemoteView,
    metrics: Metrics,
    tls: LiveTls,
    clock: Clock,
    *,
    failover: Failover,
    connections: OpenConnections | None,
    xds: XdsServer | None,
    mtu: MtuTests,
    dial: Dial,
    can_send: CanSend,
) -> Views:
    """Create the views that back the operator API and health checks."""
    replica = agent.replica
    links = agent.links
    publisher = agent.publisher
    sessions = replica.sessions
    leadership = agent.leadership
    imports = local.imports

    def routes_of(key: ServiceKey) -> Collection[Summary]:
        waiting = imports.writer.waiting if imports.writer else {}
        return routes_with_clients(imports.planner, waiting, key).values()

    clusters = ClusterViews(
        config,
        replica.own,
        replica.remotes,
        sessions,
        remote_view,
        imports.router,
        clock,
        agent.publisher.blocked_seconds,
        routes_of,
    )
    manifests = IgnoredManifests(config, local.source)
    ignored = IgnoredInputs(config, local, replica, tls, failover.settings, manifests)
    overlaps = DirectoryOverlaps(imports.inventory) if config.source.kind == "directory" else None
    optional = imports.companions, connections, xds, overlaps
    health = Health(
        gates=agent.gates,
        local=local,
        replica=replica,
        publisher=publisher,
        recorder=agent.recorder,
        links=links,
        leadership=leadership,
        tls=tls,
        clock=clock,
        failover=failover,
        ignored=ignored,
        reporters=tuple(reporter for reporter in optional if reporter is not None),
    )
    facts = partial(FactReader, config, local, failover.prober)
    scrape_memory = ScrapeMemory()
    gauges = Gauges(
        metrics,
        clusters.clusters,
        replica,
        remote_view,
        links,
        local,
        health,
        tls,
        clock,
        service_states=lambda: ServiceStates(facts(), scrape_memory),
    )
    families = partial(UnverifiedFamilies, failover.prober, imports.router, can_send)
    return Views(
        settings=config,
        started_ns=clock.wall_ns(),
        replica=replica,
        leadership=leadership,
        local=local,
        health=health,
        state=clusters,
        connections=PeerViews(
            replica, links, agent.remote_queries, agent.agreement, remote_view, clock, tls
        ),
        explanations=Explanations(
            config,
            replica,
            local,
            clock,
            agent.feed,
            failover.settings,
            dial,
            mtu,
            facts,
            failover.prober,
            families,
        ),
        drains=DrainViews(imports, replica.decisions, families, failover.prober),
        census=NoCensus(local.imports.router, source_directory=config.source.kind == "directory")
        if connections is None
        else connections.census,
        operations=Operations(
            replica,
            remote_view,
            links,
            publisher,
            agent.learn,
            failover.save,
            clock,
            imports.planner,
            leadership=leadership,
        ),
        feed=agent.feed,
        metrics=gauges.exposition,
        scrape=gauges.scrape,
        xds=xds,
        mtu=mtu,
    )
