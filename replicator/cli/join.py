"""``replicator join``: store the certificates from ``init`` as Kubernetes Secrets."""

from __future__ import annotations

import json
import shlex
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

import typer

from replicator.cli.advertising import compare_clusters
from replicator.console.cluster_access import NAMESPACE, OPERATOR_SECRET, kubectl
from replicator.console.output import say, show_note, warn
from replicator.errors import InputError, PkiError
from replicator.transport.certificate_check import check, is_about_dates

_SECRET = "replicator-tls"  # noqa: S105 - the chart's default Secret name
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
            if name == _SECRET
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


def join(
    folder: Annotated[Path, typer.Argument(metavar="DIR", help="Directory created by init.")],
    context: Annotated[
        list[str],
        typer.Option(
            metavar="CLUSTER[=CONTEXT]",
            help="A cluster, and its kubectl context if the names differ. Repeatable.",
        ),
    ],
    namespace: Annotated[
        str, typer.Option("--namespace", "-n", metavar="NAME", help="Namespace of the agents.")
    ] = NAMESPACE,
    *,
    operator: Annotated[
        bool,
        typer.Option(
            "--operator",
            help="Also store the operator's key. Anyone who can read that Secret can "
            "drain or remove any cluster.",
        ),
    ] = False,
) -> None:
    """Store each cluster's certificate in a Secret and print the Helm install commands.

    Warns if a certificate is out of date, or if addresses that one cluster advertises overlap with
    those of another.

    Running agents need no restart, because a new cluster connects to them.
    """
    wanted = [text.partition("=") for text in context]
    shared = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}]
    if operator:
        shared.append(_secret(folder / "operator", OPERATOR_SECRET, namespace, _FILES))
        _warn_of_bad_dates(folder / "operator")
    secrets = [_SECRET, OPERATOR_SECRET] if operator else [_SECRET]
    manifests = []
    for cluster, _, _ in wanted:
        items = [*shared, _secret(folder / cluster, _SECRET, namespace, _FILES)]
        _warn_of_bad_dates(folder / cluster)
        manifests.append(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    for (cluster, _, named), manifest in zip(wanted, manifests, strict=True):
        # Client-side apply copies the private key into an annotation, and server-side apply keeps
        # an existing copy up to date, so remove the annotation too.
        target = named or cluster
        kubectl(
            target, "apply", "--server-side", "--force-conflicts", "--filename=-", given=manifest
        )
        kubectl(
            target, "annotate", "secrets", *secrets, "--namespace", namespace, f"{_LAST_APPLIED}-"
        )
        say(f"{cluster}: stored the certificate in Secret {namespace}/{_SECRET}")
    say("for a first install, add your image and peerService values to:")
    for cluster, _, named in wanted:
        values = shlex.quote(str(folder / cluster / "values.yaml"))
        where = f"--kube-context {shlex.quote(named or cluster)} --namespace {namespace}"
        say(f"  helm upgrade --install replicator deploy/chart {where} --values {values}")
    contexts = {cluster: named or cluster for cluster, _, named in wanted}
    for warning in compare_clusters(folder, contexts):
        show_note(f"warning: {warning}")


def register(app: typer.Typer) -> None:
    app.command("join")(join)
