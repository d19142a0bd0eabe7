"""``prepare-rollback``: makes one cluster's EndpointSlices readable by version 1.0."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Annotated

import typer
import yaml

from clusters.model import MANAGED_BY, Manifest
from clusters.names import LABEL_MANAGED_BY, MULTICLUSTER_GROUP, reference, texts
from clusters.policy import AFFINITY, BACKEND, FAILOVER, MIN_READY
from clusters.slices.compat import in_format_1_0
from replicator.console.cluster_access import AGENTS, NAMESPACE, kubectl, not_deleted
from replicator.console.output import say
from replicator.errors import CheckFailedError

_IMPORTS = f"serviceimports.{MULTICLUSTER_GROUP}"
_CONSEQUENCES = {
    BACKEND: "version 1.0 will not update its local endpoints, so restore its selector first",
    FAILOVER: "version 1.0 will fail over to every cluster",
    MIN_READY: "version 1.0 will fail over only when no local endpoint is ready",
    AFFINITY: "version 1.0 will use the default affinity",
}
_NEWER_PROBE_SETTINGS = {"interval": "1.4", "max_rate": "1.4", "full_handshake": "1.5"}
"""The last version that rejects each setting."""


def _list(context: str | None, *arguments: str) -> list[Manifest]:
    return list(json.loads(kubectl(context, "get", *arguments, "--output=json"))["items"])


def _send(context: str | None, items: Sequence[Manifest], *command: str) -> None:
    if items:
        document = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        kubectl(context, *command, "--filename=-", given=document)


def _delete(context: str | None, slices: Sequence[Manifest], selector: str) -> None:
    """Delete some of the slices that ``selector`` matches, and check that they are gone."""
    _send(context, slices, "delete", "--ignore-not-found", "--wait=false")
    options = "--all-namespaces", selector, "--output=jsonpath={.items[*].metadata.uid}"
    uids = set(kubectl(context, "get", "endpointslices.discovery.k8s.io", *options).split())
    if remaining := [manifest for manifest in slices if manifest["metadata"].get("uid") in uids]:
        raise not_deleted([str(reference(manifest)) for manifest in remaining])


def newer_annotations(manifest: Manifest) -> Iterator[str]:
    """Describe the annotations of a Service or ServiceImport that version 1.0 ignores."""
    understood = ("local", "none") if manifest["kind"] == "Service" else ("none",)
    for name, value in sorted(texts(manifest, "annotations").items()):
        if name in _CONSEQUENCES and (name != AFFINITY or value not in understood):
            yield f"{reference(manifest)} uses {name}: {_CONSEQUENCES[name]}."


def newer_settings(config_map: Manifest) -> Iterator[str]:
    """Describe the settings in an agent's ConfigMap that earlier versions reject."""
    try:
        config = yaml.safe_load((config_map.get("data") or {}).get("agent.yaml", ""))
    except yaml.YAMLError:
        yield f"{reference(config_map)} has an invalid agent.yaml, which was not checked."
        return
    probes = config.get("probes") if isinstance(config, dict) else None
    for name, version in _NEWER_PROBE_SETTINGS.items():
        if isinstance(probes, dict) and name in probes:
            yield (
                f"{reference(config_map)} sets probes.{name}: versions up to {version} will not "
                "start with it, so remove it unless you use `helm rollback`."
            )


def _require_stopped(context: str | None, namespace: str) -> None:
    for selector in (AGENTS, "replicator.dev/agent=true"):
        pods = _list(context, "pods", f"--namespace={namespace}", f"--selector={selector}")
        if any(pod.get("status", {}).get("phase") not in {"Failed", "Succeeded"} for pod in pods):
            message = f"agents are running in {namespace} and would convert the slices back"
            cure = f"run `kubectl -n {namespace} scale deployment -l {selector} --replicas=0` "
            raise CheckFailedError(
                message, cure=f"{cure}and wait for the pods to stop", code="agents_running"
            )


def prepare_rollback(
    ctx: typer.Context,
    *,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only report; the agents may still be running.")
    ] = False,
) -> None:
    """Convert a cluster's EndpointSlices for a rollback to version 1.0.

    Also lists the annotations that version 1.0 ignores, and the probe settings that versions up to
    1.5 reject. Stop the cluster's agents first. Traffic continues, because each slice is replaced
    before it is deleted. For a rollback to a later version than 1.0, use only --dry-run. The
    command uses kubectl and can be repeated.
    """
    options = ctx.find_root().params
    context = options.get("context")
    namespace = options.get("namespace") or NAMESPACE
    if not dry_run:
        _require_stopped(context, namespace)
    for manifest in _list(
        context, "configmaps", f"--namespace={namespace}", f"--selector={AGENTS}"
    ):
        for line in newer_settings(manifest):
            say(line)
    has_imports = kubectl(context, "get", "crd", _IMPORTS, "--ignore-not-found", "--output=name")
    kinds = f"services,{_IMPORTS}" if has_imports else "services"
    for manifest in _list(context, kinds, "--all-namespaces"):
        for line in newer_annotations(manifest):
            say(line)
    managed = f"--selector={LABEL_MANAGED_BY}={MANAGED_BY}"
    slices = _list(context, "endpointslices", "--all-namespaces", managed)
    existing = {reference(manifest) for manifest in slices}
    pairs = [(new, old) for new in slices if (old := in_format_1_0(new)) is not None]
    if not dry_run:
        _send(context, [old for _, old in pairs if reference(old) not in existing], "create")
        _send(context, [old for _, old in pairs if reference(old) in existing], "replace")
        renamed = [new for new, old in pairs if reference(new) != reference(old)]
        _delete(context, renamed, managed)
    done = "would be" if dry_run else "were"
    say(f"{len(pairs)} of {len(slices)} EndpointSlices {done} converted to format 1.0.")


def register(app: typer.Typer) -> None:
    app.command("prepare-rollback")(prepare_rollback)
