"""One pod with the servers and one for the clients in each cluster, and their Services."""

import json
import os
import signal
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from testbed.install.clusters import READY, Cluster, in_parallel

from . import image

NAMESPACE = "stock"
SCOPE = f"--namespace={NAMESPACE}"
PROGRAMS = "/programs"
"""The directory in the pods that has the files of ``programs/``."""
PORTS = {
    "http": 8080,
    "http2": 8081,
    "grpc": 8082,
    "streams": 8083,
    "postgres": 5432,
    "redis": 6379,
}
_TUNED_PORTS = PORTS | {"http": 9080, "http2": 9081, "grpc": 9082}
GATED = "gated"
SECOND = "second"
"""The name with which the pod of :func:`second_pod` replies, instead of its cluster's."""
_GRACE_SECONDS = 3600
_MEMBERS = "members"


@contextmanager
def deployed(clusters: Iterable[Cluster]) -> Iterator[None]:
    """Run the pods during the block only, because the agents would probe them in other tests."""
    clusters, archive = list(clusters), image.archive()
    try:
        in_parallel(lambda one: _deploy(one, archive), clusters)
        yield
    finally:
        in_parallel(_remove, clusters)


def _deploy(cluster: Cluster, archive: Path) -> None:
    imported = cluster.kubeconfig.with_name(f"{cluster.name}-stock-{archive.stem}")
    if not imported.exists():
        cluster.load_image(archive, cluster.addresses)
        imported.touch()
    files = [one for one in Path(__file__).with_name("programs").iterdir() if one.is_file()]
    cluster.apply(
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "programs", "namespace": NAMESPACE},
            "data": {one.name: one.read_text(encoding="utf-8") for one in files},
        },
        _deployment(cluster, "servers", _servers(cluster.name)),
        _deployment(cluster, "clients", {"command": ["sleep", "infinity"]}),
    )
    _wait_for_pods(cluster)


def _servers(reply: str) -> dict[str, Any]:
    probes = {
        kind: {"tcpSocket": {"port": PORTS[name]}, "periodSeconds": period, "failureThreshold": 120}
        for kind, name, period in (("startupProbe", "grpc", 1), ("readinessProbe", "postgres", 10))
    }
    return {
        "command": ["sh", f"{PROGRAMS}/servers.sh"],
        "env": [{"name": "CLUSTER", "value": reply}],
        **probes,
    }


def _deployment(cluster: Cluster, app: str, fields: Mapping[str, Any]) -> dict[str, Any]:
    container = {
        "name": app,
        "image": image.NAME,
        "resources": {"requests": {"cpu": "50m"}},
        "volumeMounts": [{"name": "programs", "mountPath": PROGRAMS}],
        **fields,
    }
    pod = {
        "containers": [container],
        "hostname": app,
        "subdomain": _MEMBERS,
        "volumes": [{"name": "programs", "configMap": {"name": "programs"}}],
        "nodeSelector": {"kubernetes.io/hostname": cluster.addresses.name},
        "terminationGracePeriodSeconds": _GRACE_SECONDS,
    }
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": app, "namespace": NAMESPACE},
        "spec": {
            "selector": {"matchLabels": {"app": app}},
            "template": {"metadata": {"labels": {"app": app}}, "spec": pod},
        },
    }


def _wait_for_pods(cluster: Cluster) -> None:
    cluster.kubectl(SCOPE, "rollout", "status", "deployment", f"--timeout={READY}")


def _remove(cluster: Cluster) -> None:
    cluster.kubectl(SCOPE, "delete", "deployments", "--all")
    for pod in cluster.kubectl(SCOPE, "get", "pods", "--output=name").split():
        _kill(cluster, pod)
    cluster.kubectl("delete", "namespace", NAMESPACE, "--ignore-not-found")


def _kill(cluster: Cluster, pod: str) -> None:
    """End a pod now. The kubelet does not shorten a grace period that has begun."""
    cluster.kubectl(SCOPE, "delete", pod, "--wait=false")
    with suppress(ProcessLookupError, IndexError):  # its container has ended, or never started
        os.kill(cluster.pod_pid(NAMESPACE, pod), signal.SIGKILL)


def expose(
    clusters: Iterable[Cluster],
    local: Cluster,
    name: str,
    policy: Mapping[str, str],
    *,
    tuned: bool = False,
    headless: bool = False,
) -> None:
    """Create or reset a global Service for all the servers, which has no pods in ``local``.

    ``policy`` holds its annotations in ``local``, without their ``replicator.dev/`` prefix.
    ``tuned`` selects the servers that limit the age of a connection.
    """
    targets = _TUNED_PORTS if tuned else PORTS
    ports = [{"name": key, "port": port, "targetPort": targets[key]} for key, port in PORTS.items()]

    def apply(cluster: Cluster) -> None:
        app, own = ("absent", policy) if cluster == local else ("servers", {})
        settings = {"global": "true", **own}
        annotations = {f"replicator.dev/{key}": value for key, value in settings.items()}
        spec = {"selector": {"app": app}, "ports": ports, "ipFamilyPolicy": "PreferDualStack"}
        spec |= {"clusterIP": "None"} if headless else {}
        metadata = {"name": name, "namespace": NAMESPACE, "annotations": annotations}
        cluster.apply({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})

    in_parallel(apply, clusters)


def unexpose(clusters: Iterable[Cluster], name: str) -> None:
    """Delete a Service everywhere."""
    in_parallel(lambda one: one.kubectl(SCOPE, "delete", "service", name), clusters)


@contextmanager
def as_member(cluster: Cluster) -> Iterator[str]:
    """Export the servers as the member of a database during the block, and yield its DNS name."""
    metadata = {"name": _MEMBERS, "namespace": NAMESPACE}
    ports = [{"name": name, "port": port} for name, port in PORTS.items()]
    spec = {"clusterIP": "None", "selector": {"app": "servers"}, "ports": ports}
    export = {"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceExport"}
    cluster.apply(
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec},
        export | {"metadata": metadata},
    )
    try:
        yield f"servers.{cluster.name}.{_MEMBERS}.{NAMESPACE}.svc.clusterset.local"
    finally:
        cluster.kubectl(SCOPE, "delete", "serviceexport,service", _MEMBERS)


def sockets(cluster: Cluster) -> set[tuple[str, ...]]:
    """Return both ends of each connection that the servers hold, from their pod's kernel tables."""
    command = "ss", "--no-header", "--numeric", "--tcp", "state", "established"
    lines = cluster.run("nsenter", "--net", f"--target={pid(cluster)}", *command).splitlines()
    return {tuple(line.split()[2:4]) for line in lines if "127.0.0.1" not in line}


def add_local_pods(local: Cluster, name: str, app: str = "servers") -> None:
    """Let a Service select the local servers, which routing sees as the return of its pods."""
    local.kubectl(SCOPE, "set", "selector", f"service/{name}", f"app={app}")


def cluster_ip(cluster: Cluster, name: str, version: int = 4) -> str:
    """Return a Service's address of this IP version, as the host of a URL."""
    field = f"--output=jsonpath={{.spec.clusterIPs[{int(version == 6)}]}}"
    address = cluster.kubectl(SCOPE, "get", "service", name, field)
    return f"[{address}]" if version == 6 else address


def address(cluster: Cluster, app: str) -> str:
    """Return the IP address of an app's newest pod."""
    pod = cluster.newest_pod(NAMESPACE, f"app={app}")
    return cluster.kubectl(SCOPE, "get", pod, "--output=jsonpath={.status.podIP}")


def pid(cluster: Cluster, app: str = "servers") -> int:
    """Return the ID of a process in an app's newest pod."""
    return cluster.pod_pid(NAMESPACE, cluster.newest_pod(NAMESPACE, f"app={app}"))


@contextmanager
def second_pod(cluster: Cluster) -> Iterator[None]:
    """Run another pod with the servers during the block."""
    template = _deployment(cluster, "servers", _servers(SECOND))["spec"]["template"]
    template["metadata"] |= {"name": SECOND, "namespace": NAMESPACE}
    cluster.apply({"apiVersion": "v1", "kind": "Pod", **template})
    pod = f"pod/{SECOND}"
    try:
        cluster.kubectl(SCOPE, "wait", pod, "--for=condition=Ready", f"--timeout={READY}")
        yield
    finally:
        _kill(cluster, pod)
        cluster.kubectl(SCOPE, "wait", pod, "--for=delete", f"--timeout={READY}")


@contextmanager
def gated_pod(cluster: Cluster, reply: str) -> Iterator[Callable[[], None]]:
    """Run the servers of the app ``gated``. Yield a function that makes them unready."""
    template = _deployment(cluster, GATED, _servers(reply))["spec"]["template"]
    template["metadata"] |= {"name": f"{GATED}-{reply}", "namespace": NAMESPACE}
    template["spec"]["readinessGates"] = [{"conditionType": GATED}]
    pod = f"pod/{GATED}-{reply}"

    def set_gate(status: str) -> None:
        patch = json.dumps({"status": {"conditions": [{"type": GATED, "status": status}]}})
        cluster.kubectl(SCOPE, "patch", pod, "--subresource=status", f"--patch={patch}")
        cluster.kubectl(SCOPE, "wait", pod, f"--for=condition=Ready={status}", f"--timeout={READY}")

    cluster.apply({"apiVersion": "v1", "kind": "Pod", **template})
    try:
        set_gate("True")
        yield partial(set_gate, "False")
    finally:
        _kill(cluster, pod)
        cluster.kubectl(SCOPE, "wait", pod, "--for=delete", f"--timeout={READY}")


@contextmanager
def rolled_out(cluster: Cluster) -> Iterator[None]:
    """Replace the servers. The old pod is terminating, and serves until the block ends."""
    old = cluster.newest_pod(NAMESPACE, "app=servers")
    cluster.kubectl(SCOPE, "rollout", "restart", "deployment/servers")
    try:
        terminating = "--for=jsonpath={.metadata.deletionTimestamp}"
        cluster.kubectl(SCOPE, "wait", old, terminating, f"--timeout={READY}")
        yield
    finally:
        _kill(cluster, old)
        cluster.kubectl(SCOPE, "wait", old, "--for=delete", f"--timeout={READY}")
        _wait_for_pods(cluster)
