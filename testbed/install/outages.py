"""Faults and operator actions on installed clusters; each block undoes its own."""

import os
import signal
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress

from testbed.nodes import faults
from testbed.nodes.topology import Addresses
from testbed.waiting import wait_for

from . import http_server, workload
from .clusters import AGENTS, NAMESPACE, PORT, READY, Cluster, in_parallel
from .workload import SCOPE, WEB

FORCE = "--grace-period=0", "--force"


def dark(cluster: Cluster) -> AbstractContextManager[None]:
    """Disconnect a cluster from all others."""
    return faults.cut_off(cluster.addresses.index)


def pod_network_cut(cluster: Cluster) -> AbstractContextManager[None]:
    """Disconnect a cluster's pods while its agents stay linked."""
    return faults.cut_off(cluster.addresses.index, except_port=PORT)


def one_way_loss(cluster: Cluster) -> AbstractContextManager[None]:
    """Let a cluster receive packets but send none."""
    return faults.dropped(faults.leaving(cluster.addresses.index))


def leader_blind(local: Cluster, *remotes: Cluster) -> AbstractContextManager[None]:
    """Drop the packets from the leader's pod to remote pods. Peer links use node ports and work."""
    leader = local.agent_pods()[local.leader()]["status"]["podIP"]
    return faults.dropped(
        *(f"ip saddr {leader} ip daddr {remote.addresses.cluster_pods}" for remote in remotes)
    )


@contextmanager
def frozen(pid: int) -> Iterator[None]:
    """Suspend a process. Its kernel still accepts connections and acknowledges packets."""
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        with suppress(ProcessLookupError):  # a liveness probe may have ended it
            os.kill(pid, signal.SIGCONT)


@contextmanager
def answering_503(cluster: Cluster, app: str) -> Iterator[None]:
    """Let an app's HTTP servers fail every request. Their pods stay Ready."""
    pods = cluster.kubectl(SCOPE, "get", "pods", f"--selector=app={app}", "--output=name").split()
    pids = [cluster.pod_pid(workload.NAMESPACE, pod) for pod in pods]
    try:
        for pid in pids:
            os.kill(pid, http_server.FAIL)
        yield
    finally:
        for pid in pids:
            os.kill(pid, http_server.RECOVER)


def api_server_down(cluster: Cluster) -> AbstractContextManager[None]:
    """Freeze the API server."""
    return frozen(cluster.api_server_pid())


def api_connections_dead(cluster: Cluster) -> AbstractContextManager[None]:
    """Drop the packets of the leader's open API connections. New connections work."""
    leader = cluster.leader()
    pod = cluster.agent_pods()[leader]
    [node] = [node for node in cluster.nodes if node.name == pod["spec"]["nodeName"]]
    enter = "nsenter", "--net", f"--target={cluster.pod_pid(NAMESPACE, leader)}"
    listed = cluster.run(*enter, "ss", "-Htn", "state", "established", "dst", node.api)
    ports = [int(line.split()[2].rpartition(":")[2]) for line in listed.splitlines()]
    assert ports, "the leader has no connection to the API server"
    return faults.connections_dropped(node, pod["status"]["podIP"], ports)


@contextmanager
def hanging_webhook(cluster: Cluster, seconds: int) -> Iterator[None]:
    """Delay every create and update with a fail-open webhook whose server never answers."""

    def writes_are_slow() -> bool:
        began = time.monotonic()
        cluster.kubectl(SCOPE, "create", "configmap", "probe", "--dry-run=server")
        return time.monotonic() - began >= seconds

    # A kubelet gives up on its heartbeat after 10 s, which would turn this into a node outage.
    heartbeats = {"key": "kubernetes.io/metadata.name", "values": ["kube-node-lease"]}
    everything = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]}
    with socket.create_server((cluster.addresses.machine, 0)) as server:
        webhook = {
            "name": "hanging.testbed.example",
            "failurePolicy": "Ignore",
            "timeoutSeconds": seconds,
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": "https://{}:{}/".format(*server.getsockname())},
            "namespaceSelector": {"matchExpressions": [heartbeats | {"operator": "NotIn"}]},
            "rules": [everything | {"operations": ["CREATE", "UPDATE"]}],
        }
        cluster.apply(
            {
                "apiVersion": "admissionregistration.k8s.io/v1",
                "kind": "ValidatingWebhookConfiguration",
                "metadata": {"name": "hanging"},
                "webhooks": [webhook],
            }
        )
        try:
            wait_for(writes_are_slow, "the webhook to take effect")
            yield
        finally:
            cluster.kubectl("delete", "validatingwebhookconfiguration/hanging")


@contextmanager
def cordoned(cluster: Cluster, *nodes: Addresses) -> Iterator[None]:
    """Keep new pods off these nodes."""
    names = [node.name for node in nodes]
    cluster.kubectl("cordon", *names)
    try:
        yield
    finally:
        cluster.kubectl("uncordon", *names)


@contextmanager
def pods_not_replaced(cluster: Cluster) -> Iterator[None]:
    """Start no pod during the block. Afterwards, replace the workload's servers and wait."""
    try:
        with cordoned(cluster, *cluster.nodes):
            try:
                yield
            finally:
                cluster.kubectl(SCOPE, "delete", "pods", WEB, *FORCE)
    finally:
        cluster.kubectl(SCOPE, "wait", "pods", WEB, "--for=create")
        workload.wait_for_pods(cluster)


def killer(cluster: Cluster, namespace: str, *pods: str) -> Callable[[], None]:
    """Return a function that kills and deletes these pods, without a graceful shutdown.

    The lookups happen here, so that they do not count towards a measured failover.
    """
    pids = [cluster.pod_pid(namespace, pod) for pod in pods]

    def kill() -> None:
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        cluster.kubectl(
            f"--namespace={namespace}",
            "delete",
            *pods,
            *FORCE,
            "--wait=false",
            "--ignore-not-found",
        )

    return kill


@contextmanager
def server_killer(cluster: Cluster) -> Iterator[Callable[[], None]]:
    """Yield a function that kills the workload's servers, which return after the block."""
    pods = cluster.kubectl(SCOPE, "get", "pods", WEB, "--output=name").split()
    with pods_not_replaced(cluster):
        yield killer(cluster, workload.NAMESPACE, *pods)


def move_leader(cluster: Cluster, node: Addresses) -> None:
    """Replace agents until the leader runs on ``node`` and the standby on the other node."""
    [other] = [one for one in cluster.nodes if one != node]

    def step() -> bool:
        cluster.wait_for_agents()
        leader = cluster.leader()
        there = {
            n for n, pod in cluster.agent_pods().items() if pod["spec"]["nodeName"] == node.name
        }
        if there == {leader}:
            return True
        victim = min(there - {leader}) if leader in there else leader
        with cordoned(cluster, node if there else other):
            cluster.agents("delete", victim)
            cluster.wait_for_agents()
        return False

    wait_for(step, f"a leader on {node.name}", 300)


@contextmanager
def agents_down(cluster: Cluster, *, abruptly: bool = False) -> Iterator[None]:
    """Remove every agent pod; their replacements start with empty state directories."""
    if abruptly:  # a frozen agent cannot notify its peers before the kubelet kills it
        os.kill(cluster.pod_pid(NAMESPACE, cluster.leader()), signal.SIGSTOP)
    cluster.agents("scale", "deployment", "replicator", "--replicas=0")
    try:
        cluster.agents("delete", "pods", AGENTS, "--grace-period=1")
        yield
    finally:
        cluster.agents("scale", "deployment", "replicator", "--replicas=2")
        cluster.wait_for_agents()


def replace_agents(*clusters: Cluster) -> None:
    """Replace all agent pods, so that no new agent can learn anything from an old one."""
    scale = "scale", "deployment", "replicator"
    in_parallel(lambda one: one.agents(*scale, "--replicas=0"), clusters)
    in_parallel(lambda one: one.agents("delete", "pods", AGENTS, "--grace-period=1"), clusters)
    in_parallel(lambda one: one.agents(*scale, "--replicas=2"), clusters)
    in_parallel(Cluster.wait_for_agents, clusters)


def restart_agents(cluster: Cluster) -> None:
    """Roll the agents gracefully, and wait until the old pods are gone."""
    old = cluster.agent_pods()
    cluster.agents("rollout", "restart", "deployment")
    cluster.agents("wait", *old, "--for=delete", f"--timeout={READY}")
    cluster.wait_for_agents()


def delete_checkpoint(cluster: Cluster) -> None:
    """Delete the ConfigMaps that agents wrote; the agents must be down."""
    kept = "replicator", "replicator-connections", "kube-root-ca.crt"
    others = ",".join(f"metadata.name!={name}" for name in kept)
    no_markers = "--selector=app.kubernetes.io/name!=crdt-replicator-cleanup"
    cluster.agents("delete", "configmaps", f"--field-selector={others}", no_markers)


def forget_probe_results(cluster: Cluster) -> None:
    """Restart the agents without a checkpoint, which skips the hold-down of earlier outages."""
    with agents_down(cluster):
        delete_checkpoint(cluster)


@contextmanager
def drained(through: Cluster, name: str, *options: str, status: int = 0) -> Iterator[str]:
    """Drain cluster ``name``, expecting this exit status; yields the command's output."""
    try:
        yield through.replicator("drain", name, *options, statuses=(status,))
    finally:
        through.replicator("undrain", name)
