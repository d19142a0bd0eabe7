"""Prepares a namespace for the node agents, and finds out whether the cluster would admit them."""

import json
import shlex
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

from replicator.cli.join_check import Target
from replicator.errors import UnreachableError

_LEVEL = "pod-security.kubernetes.io/enforce"
PRIVILEGED = f"{_LEVEL}=privileged"
_IMAGE = "crdt-replicator:dry-run"
_REFUSALS = "forbidden", "denied"
_NO_VERDICT = "cannot create resource", "service account", _IMAGE
"""The user may not create pods, the namespace has no account yet, or the image is refused."""


class NodeAgentAdmission:
    """The node agents of one cluster. Create this before the namespace is applied."""

    def __init__(
        self, kubectl: Callable[..., str], target: Target, values: Path, namespace: str
    ) -> None:
        self._kubectl = kubectl
        self._target = target
        self._values = values
        self._namespace = namespace
        self._are_enabled = _enables_node_agents(values)
        self._is_new = False
        self._level = ""
        if self._are_enabled:
            with suppress(UnreachableError):  # A user who may not read it did not create it.
                self._read_namespace()

    def _read_namespace(self) -> None:
        options = f"namespace/{self._namespace}", "--ignore-not-found", "--output=json"
        text = self._kubectl(self._target.context, "get", *options)
        self._is_new = not text.strip()
        if not self._is_new:
            self._level = (json.loads(text)["metadata"].get("labels") or {}).get(_LEVEL, "")

    def label_new_namespace(self) -> bool:
        """Allow privileged pods in a namespace that ``join`` has created; return whether it did.

        A label in the applied manifest would be removed by the next ``join``, which omits it.
        """
        if not self._is_new:
            return False
        try:
            self._kubectl(self._target.context, "label", "namespace", self._namespace, PRIVILEGED)
        except UnreachableError:
            return False  # The cluster has set or guards the label, which `refusal` then finds.
        return True

    def refusal(self) -> str:
        """Return why the cluster would refuse the pods, with both ways out, or an empty string."""
        if not self._are_enabled or not (cause := self._cause()):
            return ""
        cluster, context = self._target
        label = "kubectl", "--context", context, "label", "--overwrite", "namespace"
        command = shlex.join([*label, self._namespace, PRIVILEGED])
        return (
            f"{cluster} would refuse the node agents' privileged pods: {cause}. Before you run "
            f"Helm, either allow them, for Pod Security with `{command}`, or set nodeAgent.enabled "
            f"to false in {self._values}, after which only new connections follow a failover"
        )

    def _cause(self) -> str:
        if self._level not in {"", "privileged"}:
            return f"namespace {self._namespace} enforces the Pod Security level {self._level}"
        # A cluster's default level, and the policies of other engines, show only in a request.
        options = "--dry-run=server", "--validate=false", "--filename=-"
        try:
            pod = json.dumps(_privileged_pod(self._namespace))
            self._kubectl(self._target.context, "create", *options, given=pod)
        except UnreachableError as error:
            is_refusal = any(word in error.message for word in _REFUSALS)
            if is_refusal and not any(words in error.message for words in _NO_VERDICT):
                return error.message.removeprefix("kubectl create failed: ")[:400]
        return ""


def _enables_node_agents(values: Path) -> bool:
    with suppress(OSError, ValueError, KeyError, TypeError, yaml.YAMLError):
        return yaml.safe_load(values.read_bytes())["nodeAgent"]["enabled"] is True
    return False


def _privileged_pod(namespace: str) -> dict[str, Any]:
    """Return a pod with the privileges that the chart's DaemonSet asks for."""
    security = {
        "runAsUser": 0,
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "seccompProfile": {"type": "RuntimeDefault"},
        "capabilities": {"drop": ["ALL"], "add": ["NET_ADMIN", "NET_RAW"]},
    }
    container = {
        "name": "node-agent",
        "image": _IMAGE,
        "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
        "securityContext": security,
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"generateName": "replicator-node-agent-", "namespace": namespace},
        "spec": {"hostNetwork": True, "containers": [container]},
    }
