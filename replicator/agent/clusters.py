"""Opens the configured source, target and Lease.

This is the only module that knows every backend. The Kubernetes client is imported lazily because
it takes seconds to load.
"""

import random
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, cast

from clusters.base import Cluster
from clusters.folder.cluster import DirectoryCluster
from clusters.kubernetes import KubernetesSettings
from clusters.lease.store import LeaseStore
from clusters.runtime.clock import Clock
from clusters.simulated import SimulatedCluster
from replicator.agent.leader.labels import LEADER, LabelPod
from replicator.config import Config
from replicator.dataplane.connections.census import Nodes
from replicator.dataplane.connections.nodes import NodeAgents
from replicator.failover.checkpoint.file_store import FileStore
from replicator.failover.checkpoint.keeper import Store

if TYPE_CHECKING:
    from clusters.kubernetes.cluster import KubernetesCluster

ROLE_LABEL = "replicator.dev/role"
_DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
"""A ReplicaSet stops its cheapest ready pod first, so a rollout changes the leader only once."""


async def open_clusters(
    config: Config, clock: Clock, rng: random.Random, environ: Mapping[str, str]
) -> tuple[Cluster, Cluster | None]:
    """Return the source and the optional target, which may be the same object."""
    source, target = config.source, config.target
    written = config.target_directory
    if source.kind == "directory":
        both = _directory(config, clock, source.path, written)
        return both, both if written is not None else None
    opened: Cluster
    if source.kind == "simulated":
        opened = _simulated(config, clock)
    else:
        opened = await _kubernetes(config, clock, rng, environ)
    if written is not None:
        return opened, _directory(config, clock, None, written)
    return opened, opened if target.form == "mcs" else None


def _directory(
    config: Config, clock: Clock, read: Path | None, written: Path | None
) -> DirectoryCluster:
    return DirectoryCluster(
        cluster=config.cluster,
        source=read,
        target=written,
        export=config.source.export,
        namespaces=config.source.namespaces,
        clock=clock,
        shared=config.target.mode == "shadow",
    )


def _simulated(config: Config, clock: Clock) -> SimulatedCluster:
    source = config.source
    return SimulatedCluster(
        cluster=config.cluster,
        seed=source.seed,
        services=source.services,
        endpoints=source.endpoints,
        churn=source.churn,
        duration=source.duration,
        clock=clock,
    )


async def _kubernetes(
    config: Config, clock: Clock, rng: random.Random, environ: Mapping[str, str]
) -> KubernetesCluster:
    from clusters.kubernetes.cluster import KubernetesCluster  # noqa: PLC0415 - slow to import

    source = config.source
    return await KubernetesCluster.from_kubeconfig(
        None if source.kubeconfig is None else str(source.kubeconfig),
        source.context,
        cluster=config.cluster,
        export=source.export,
        namespaces=source.namespaces,
        clock=clock,
        rng=rng,
        settings=kubernetes_settings(config),
        environ=environ,
    )


def kubernetes_settings(config: Config) -> KubernetesSettings:
    """Return what the Kubernetes backend watches, and its timeouts."""
    return KubernetesSettings(
        multicluster=config.target.form == "mcs",
        shared=config.target.mode == "shadow",
        nodes=config.source.advertise != "pods",
        lease_seconds=config.lease.request_timeout + 1,  # The election times out first.
    )


def open_checkpoint(config: Config, source: Cluster) -> Store:
    """Return the checkpoint's ConfigMap, or a file if the target is not an API server."""
    if config.source.kind != "kubernetes" or config.target.mode in {"directory", "shadow", "none"}:
        return FileStore(config.state, f"{config.clusterset}/{config.cluster}")
    name = f"replicator-{config.cluster}-state"
    return cast("KubernetesCluster", source).config_map(config.lease.namespace, name)


def open_node_agents(config: Config, source: Cluster, clock: Clock) -> tuple[Store, Nodes] | None:
    """Return the ConfigMap that node agents read, and the node agents; None if there are none."""
    name, namespace = config.target.node_agents, config.lease.namespace
    if name is None or config.target.mode != "mcs" or config.source.kind != "kubernetes":
        return None
    cluster = cast("KubernetesCluster", source)
    # The chart owns this ConfigMap, and Helm refuses to adopt one that the agent has recreated.
    store = cluster.config_map(namespace, name, create=False)
    return store, NodeAgents(cluster, namespace, name, clock)


def open_node_ports(config: Config, source: Cluster) -> Store | None:
    """Return the ConfigMap that remembers node ports; None if pod addresses are advertised."""
    if config.source.advertise == "pods":
        return None
    name = f"replicator-{config.cluster}-node-ports"
    return cast("KubernetesCluster", source).config_map(config.lease.namespace, name)


async def open_lease(
    config: Config, clock: Clock, rng: random.Random, environ: Mapping[str, str]
) -> tuple[LeaseStore, LabelPod]:
    """Return the leader election Lease and a function that sets a pod's role label.

    The pods are in ``POD_NAMESPACE``. Without that variable no label is set.
    """
    from clusters.kubernetes.client import ApiRefusedError  # noqa: PLC0415 - slow to import

    source = await _kubernetes(config, clock, rng, environ)
    namespace = environ.get("POD_NAMESPACE", "")

    async def patch(pod: str, role: str | None) -> None:
        labels = {ROLE_LABEL: role}
        cost = {_DELETION_COST: "1" if role == LEADER else None}
        try:
            await source.label_pod(namespace, pod, labels, cost)
        except ApiRefusedError as error:
            if not error.status.denied:
                raise
            # An admission policy may forbid the cost, but the Services depend on the label.
            await source.label_pod(namespace, pod, labels)

    async def label(pod: str, role: str | None) -> None:
        try:
            if namespace:
                await patch(pod, role)
        except ApiRefusedError as error:
            if role is not None or not error.status.not_found:
                raise

    return source.lease(config.lease.namespace, f"replicator-{config.cluster}"), label
