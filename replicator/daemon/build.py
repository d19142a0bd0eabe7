"""Assembles an agent from its configuration and journal."""

import asyncio
import random
import uuid
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import cached_property, partial

from clusters.runtime.clock import Clock, race
from clusters.runtime.defects import CURE, Defects
from clusters.runtime.problem import Problem
from replicator.agent.agent import Agent
from replicator.agent.clusters import open_node_ports
from replicator.agent.components import Components
from replicator.agent.expiry_notices import ExpiryNotices, event_recorder
from replicator.agent.failover import Failover, ProbeSettings
from replicator.agent.feed import Feed
from replicator.agent.leader.election import Leadership
from replicator.agent.leader.fence import FencedStore
from replicator.agent.local_cluster import LocalCluster
from replicator.agent.mtu_tests import MtuTests
from replicator.agent.open_connections import OpenConnections
from replicator.agent.publisher import Publisher
from replicator.agent.standby_probes.leader import StandbyDial
from replicator.agent.standby_probes.presence import StandbyPresence
from replicator.agent.start_steps import start_step
from replicator.agent.storage.journal import Journal
from replicator.agent.storage.restore import restore
from replicator.config import Config
from replicator.daemon.servers import xds_server
from replicator.daemon.surroundings import PRODUCTION, Surroundings
from replicator.dataplane.connections.survey import Probes
from replicator.failover.checkpoint.file_store import FileStore
from replicator.failover.checkpoint.keeper import Store
from replicator.failover.controllers.inventory import routed_services
from replicator.failover.controllers.own_slices import OwnSlices
from replicator.failover.controllers.probe_source import ReportingSource
from replicator.failover.controllers.remote_view import RemoteView
from replicator.formats.refusals import error_document
from replicator.gossip.transport.tls import LiveTls
from replicator.late import Late
from replicator.metrics import Metrics
from replicator.reports.api.queries import Queries
from replicator.reports.views.status import Views

_CREDENTIALS = "the kubeconfig, the service account's directory or a file of xds.tls"


@dataclass(frozen=True, kw_only=True)
class Parts(Components):
    """The components of one agent, with its views and what only starts and stops it."""

    journal: Journal
    surroundings: Surroundings
    standby_dial: StandbyDial
    expiry_notices: ExpiryNotices

    @cached_property
    def views(self) -> Views:
        return Views(self)


def new_instance(rng: random.Random) -> str:
    """Return a unique instance ID for this process."""
    return str(uuid.UUID(int=rng.getrandbits(128), version=4))


async def build(  # noqa: PLR0913 - injected dependencies
    config: Config,
    clock: Clock,
    rng: random.Random,
    tls: LiveTls,
    environ: Mapping[str, str],
    term: tuple[Leadership, int] | None = None,
    reload: Callable[[], Config] | None = None,
    *,
    surroundings: Surroundings = PRODUCTION,
) -> Parts:
    """Restore state from the journal and create the components, propagating their errors.

    ``term`` is the election and term number when leader election is enabled. ``reload`` rereads the
    configuration file.
    """
    leadership, number = (None, None) if term is None else term
    async with start_step(_CREDENTIALS, clock, lambda: term is not None):
        xds = None if config.xds.listen is None else await xds_server(config)
        clusters = await surroundings.open_clusters(config, clock, rng, environ)
    instance = new_instance(rng) if leadership is None else leadership.me
    source = clusters[0]
    slices = OwnSlices(config.allowed)
    written = partial(routed_services, config.cluster, source, slices)
    journal, replica, empty = await restore(
        config, source, tls.credentials, clock, instance, number, written=written
    )
    peers = (peer.cluster for peer in config.peers)
    remote_view = RemoteView(replica, peers, clock.monotonic, lambda: tls.refused)
    metrics = Metrics(config.cluster, sorted(remote_view.expected()))
    metrics.cluster_info.labels(config.clusterset, config.cluster).set(1)
    restored = asyncio.Event()
    # Two cycles: the exporter wakes the agent's publisher, and the agent's links query its views.
    publisher = Late[Publisher]("publisher")
    queries = Late[Queries]("query handler")
    local = LocalCluster(
        config,
        clusters,
        replica,
        remote_view,
        clock,
        metrics,
        changed=lambda: publisher.get().wake(),
        leadership=leadership,
        slices=slices,
        restored=restored.is_set,
        port_store=_fenced(open_node_ports(config, source), leadership),
    )
    agent = Agent(
        replica,
        local,
        journal,
        clock,
        rng,
        metrics,
        feed=Feed(clock, config.allowed),
        expected=remote_view.expected,
        leadership=leadership,
        empty=empty,
        answering=lambda path: _answer(queries.get(), path, local.imports.defects),
        cpu_seconds=surroundings.cpu_seconds,
    )
    publisher.bind(agent.publisher)
    tls.on_change(agent.use)
    standby_dial = StandbyDial(
        clock,
        tls,
        environ.get("NODE_NAME", ""),
        cluster_of=lambda address, port: _cluster_of(failover, address, port),
    )
    probes = ProbeSettings(config, environ, reload)
    companions = local.imports.companions
    failover: Failover = Failover(
        agent,
        local.imports.router,
        clock,
        metrics,
        settings=probes,
        store=_fenced(surroundings.open_checkpoint(config, source), leadership),
        restored=restored,
        dial=surroundings.dial,
        second_dial=surroundings.second_dial or (None if leadership is None else standby_dial),
        standby=None if leadership is None else StandbyPresence(standby_dial, source, probes.scope),
        is_failing_over=lambda: local.imports.queue.is_failing_over,
        annotations=None if companions is None else companions.annotations,
    )
    connections = None
    if (node_agents := surroundings.open_node_agents(config, source, clock)) is not None:
        orders, nodes = node_agents
        orders = orders if leadership is None else FencedStore(orders, leadership)
        prober = Probes(
            ReportingSource(local.imports.router),
            scope=failover.settings.scope,
            paths=lambda: failover.prober.paths,
        )
        connections = OpenConnections(local.imports, orders, nodes, clock, metrics, prober)
    mtu = MtuTests(
        agent.links,
        local.imports.router,
        failover.settings.scope,
        surroundings.packets,
        clock,
        instance,
        is_failing_over=lambda: local.imports.queue.is_failing_over,
    )
    expiry_notices = ExpiryNotices(
        lambda: tls.date_problems() + replica.decisions.expiry_problems(clock.wall_ns()),
        clock,
        event_recorder(config, source, clock, environ),
    )
    parts = Parts(
        config=config,
        clock=clock,
        tls=tls,
        metrics=metrics,
        remote_view=remote_view,
        local=local,
        agent=agent,
        failover=failover,
        connections=connections,
        mtu=mtu,
        xds=xds,
        journal=journal,
        surroundings=surroundings,
        standby_dial=standby_dial,
        expiry_notices=expiry_notices,
        dial=surroundings.dial,
        can_send=surroundings.can_send,
    )
    queries.bind(Queries(parts.views))
    return parts


def _answer(queries: Queries, path: str, defects: Defects) -> tuple[int, bytes]:
    """Answer a peer's query. An error must not end the link, which also carries replication."""
    task = f"answering /v1/{path.partition('?')[0][:40]} for peers"
    answer = defects.attempt(task, None, partial(queries.answer_remote, path))
    return answer or (500, error_document(Problem("internal", "internal error in the agent", CURE)))


def _cluster_of(failover: Failover, address: str, port: int) -> str | None:
    """Return the cluster in which the leader probes this address and port."""
    monitors = failover.prober.monitors
    return next((name for name in monitors if monitors[name].table.has_target(address, port)), None)


def _fenced(store: Store | None, leadership: Leadership | None) -> Store | None:
    """Fence a store that the cluster's agents share. Each has its own state directory."""
    if store is None or leadership is None or isinstance(store, FileStore):
        return store
    return FencedStore(store, leadership)


async def unless[T](stop: asyncio.Event, step: Awaitable[T]) -> T | None:
    """Await a step of the startup, which can hang; return None if ``stop`` comes first."""
    task = asyncio.ensure_future(step)
    await race(task, stop.wait())
    return None if task.cancelled() else task.result()
