"""The agent's access to the outside, apart from its clock, its peers and its state directory."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from random import Random

from clusters.base import Cluster
from clusters.runtime.clock import Clock, process_seconds
from replicator.agent import clusters
from replicator.config import Config
from replicator.daemon import servers
from replicator.dataplane.connections.census import Nodes
from replicator.dataplane.mtu.echo import SOCKETS, Packets
from replicator.failover.checkpoint.keeper import Store
from replicator.failover.probing.dialer import Dial, dial_tcp
from replicator.failover.probing.source_address import CanSend, can_send
from replicator.reports.api.listeners import HealthServer
from replicator.reports.api.views import AgentViews

type OpenClusters = Callable[
    [Config, Clock, Random, Mapping[str, str]], Awaitable[tuple[Cluster, Cluster | None]]
]
type OpenNodeAgents = Callable[[Config, Cluster, Clock], tuple[Store, Nodes] | None]
type Serving = Callable[
    [AgentViews, Config, HealthServer | None], AbstractAsyncContextManager[None]
]


@dataclass(frozen=True, slots=True)
class Surroundings:
    """Tests and the lab replace what they simulate. Real agents use :data:`PRODUCTION`."""

    open_clusters: OpenClusters = clusters.open_clusters
    open_checkpoint: Callable[[Config, Cluster], Store | None] = clusters.open_checkpoint
    open_node_agents: OpenNodeAgents = clusters.open_node_agents
    dial: Dial = dial_tcp
    """Sends a reachability probe."""
    second_dial: Dial | None = None
    """Has the standby send a probe from its node."""
    packets: Packets | None = None
    """Tests the MTU of paths to pods. It is off by default, because simulated pods have none."""
    serving: Serving = servers.serving
    cpu_seconds: Callable[[], float] = process_seconds
    can_send: CanSend = lambda _: None
    """Tells whether the agent's pod has the IP family of an address."""


PRODUCTION = Surroundings(packets=SOCKETS, can_send=can_send)
