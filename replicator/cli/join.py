"""``replicator join``: store the certificates from ``init`` as Kubernetes Secrets."""

import json
import shlex
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from replicator.cli.advertising import compare_clusters
from replicator.cli.console.cluster_access import NAMESPACE, OPERATOR_SECRET, kubectl
from replicator.cli.console.options import PATH
from replicator.cli.console.output import say, show_note, warn
from replicator.cli.join_check import TLS_SECRET, JoinCheck, Target
from replicator.cli.join_node_agents import PRIVILEGED, NodeAgentAdmission
from replicator.errors import InputError, PkiError
from replicator.gossip.transport.certificate_check import check, is_about_dates

_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
_FILES = ("tls.crt", "tls.key", "ca.crt")


def _secret(folder: Path, name: str, namespace: str, files: Sequence[str]) -> dict[str, Any]:
    """Build a Secret from ``files``. Raises :class:`InputError` if one is unreadable."""
    try:
        data = {file: b64encode((folder / file).read_bytes()).decode() for file in files}
    except OSError as error:
        cure = (
            "run `replicator init` for this cluster first, or use --context CLUSTER=CONTEXT "
            "if the cluster and its kubectl context have different names"
            if name == TLS_SECRET
            else "create it with `replicator pki issue --operator NAME`"
        )
        raise InputError.unread(error.filename, error, cure) from error
    about = {"name": name, "namespace": namespace}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": about, "data": data}


def _warn_of_bad_dates(folder: Path) -> None:
    """Warn if a certificate or its CA is out of date, because an agent starts with it anyway."""
    with suppress(PkiError):  # An agent refuses to start with an unreadable file.
        report = check(folder / "tls.crt", datetime.now(UTC), key=None, bundle=folder / "ca.crt")
        for finding in filter(is_about_dates, report.findings):
            warn(f"warning: {report.file}: {finding}")


def _store(context: str, manifest: str, secrets: Sequence[str], namespace: str) -> None:
    # Client-side apply copies the private key into an annotation, and server-side apply keeps
    # an existing copy up to date, so remove the annotation too.
    kubectl(context, "apply", "--server-side", "--force-conflicts", "--filename=-", given=manifest)
    kubectl(context, "annotate", "secrets", *secrets, "--namespace", namespace, f"{_LAST_APPLIED}-")


@click.command()
@click.argument("folder", type=PATH, metavar="DIR", help="Directory created by init.")
@click.option(
    "--context",
    multiple=True,
    required=True,
    metavar="CLUSTER[=CONTEXT]",
    help="A cluster, and its kubectl context if the names differ. Repeatable.",
)
@click.option(
    "--namespace", "-n", default=NAMESPACE, metavar="NAME", help="Namespace of the agents."
)
@click.option(
    "--operator",
    is_flag=True,
    help="Also store the operator's key. Anyone who can read that Secret can "
    "drain or remove any cluster.",
)
def join(*, folder: Path, context: tuple[str, ...], namespace: str, operator: bool) -> None:
    """Store each cluster's certificate in a Secret and print the Helm install commands.

    Stores nothing if two contexts lead to the same cluster, or if a context leads to the cluster
    of another member or clusterset.

    Warns if a certificate is out of date, or if addresses that one cluster advertises overlap with
    those of another.

    If a cluster's values enable node agents, a new namespace is labelled to allow their privileged
    pods. An existing one is left as it is, with a warning if the cluster would refuse them.

    Running agents need no restart, because a new cluster connects to them.
    """
    wanted = [text.partition("=") for text in context]
    targets = [Target(cluster, named or cluster) for cluster, _, named in wanted]
    shared = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}]
    if operator:
        shared.append(_secret(folder / "operator", OPERATOR_SECRET, namespace, _FILES))
        _warn_of_bad_dates(folder / "operator")
    secrets = [TLS_SECRET, OPERATOR_SECRET] if operator else [TLS_SECRET]
    manifests = []
    for cluster, _ in targets:
        items = [*shared, _secret(folder / cluster, TLS_SECRET, namespace, _FILES)]
        _warn_of_bad_dates(folder / cluster)
        manifests.append(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    checks = JoinCheck(kubectl, folder, namespace)
    for warning in checks.before_any_write(targets):
        show_note(f"warning: {warning}")
    for target, manifest in zip(targets, manifests, strict=True):
        checks.before_write(target)
        node_agents = NodeAgentAdmission(
            kubectl, target, folder / target.cluster / "values.yaml", namespace
        )
        _store(target.context, manifest, secrets, namespace)
        say(f"{target.cluster}: stored the certificate in Secret {namespace}/{TLS_SECRET}")
        if node_agents.label_new_namespace():
            say(f"{target.cluster}: labelled the new namespace {PRIVILEGED} for the node agents")
        if refusal := node_agents.refusal():
            show_note(f"warning: {refusal}")
    say("for a first install, add your image and peerService values to:")
    for cluster, named in targets:
        values = shlex.quote(str(folder / cluster / "values.yaml"))
        where = f"--kube-context {shlex.quote(named)} --namespace {namespace}"
        say(f"  helm upgrade --install replicator deploy/chart {where} --values {values}")
    for warning in compare_clusters(folder, dict(targets)):
        show_note(f"warning: {warning}")
