"""``replicator pki``: create a CA, and issue and check certificates."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from replicator.console.output import ReportFormat, emit, say, warn
from replicator.errors import CheckFailedError, InputError
from replicator.paths import exists
from replicator.transport.certificate_authority import (
    AUTHORITY_DAYS,
    CLUSTER_DAYS,
    OPERATOR_DAYS,
    Issued,
    create_ca,
    issue,
    issue_operator,
    load_authority,
    save_authority,
    save_operator,
    save_pair,
)
from replicator.transport.certificate_check import CertificateReport, check, rfc3339
from replicator.units import plural, spoken

_LONGEST_DAYS = 36500


_VALID = f"Validity in days. Defaults to {CLUSTER_DAYS}, or {OPERATOR_DAYS} for an operator."
_Days = Annotated[int, typer.Option("--days", min=1, max=_LONGEST_DAYS, help="Validity in days.")]


def make_authority(
    folder: Annotated[
        Path, typer.Argument(metavar="DIR", help="Output directory for ca.crt and ca.key.")
    ],
    clusterset: Annotated[
        str,
        typer.Option("--clusterset", metavar="NAME", help="Clusterset name or trust domain."),
    ],
    days: _Days = AUTHORITY_DAYS,
) -> None:
    """Create a certificate authority (CA) for a clusterset."""
    save_authority(create_ca(clusterset, datetime.now(UTC), days), folder)
    say(f"created {folder / 'ca.crt'} and {folder / 'ca.key'}; keep the key secret")


def issue_pair(
    folder: Annotated[
        Path,
        typer.Argument(metavar="DIR", help="Output directory for tls.crt, tls.key and ca.crt."),
    ],
    authority: Annotated[
        Path, typer.Option("--ca", metavar="DIR", help="Directory containing ca.crt and ca.key.")
    ],
    cluster: Annotated[
        str | None, typer.Option("--cluster", metavar="ID", help="Issue for this cluster.")
    ] = None,
    host: Annotated[
        list[str] | None,
        typer.Option(
            "--host", metavar="HOST", help="DNS name or IP that peers connect to. Repeatable."
        ),
    ] = None,
    operator: Annotated[
        str | None,
        typer.Option(
            "--operator",
            metavar="NAME",
            help="Issue for this operator, to sign decisions such as drains.",
        ),
    ] = None,
    clusterset: Annotated[
        str | None,
        typer.Option(
            "--clusterset", metavar="NAME", help="Clusterset name, if the CA certificate has none."
        ),
    ] = None,
    days: Annotated[
        int | None,
        typer.Option("--days", min=1, max=_LONGEST_DAYS, help=_VALID),
    ] = None,
) -> None:
    """Issue a certificate and key for a cluster or an operator.

    Never overwrites existing files.
    """
    now = datetime.now(UTC)
    issuer = load_authority(authority, now, clusterset)
    issued: Issued
    if cluster is not None and host and operator is None:
        issued = issue(issuer, cluster, host, now, days or CLUSTER_DAYS)
        save_pair(issued, issuer, folder)
    elif operator is not None and cluster is None and not host:
        issued = issue_operator(issuer, operator, now, days or OPERATOR_DAYS)
        save_operator(issued, issuer, folder)
    elif cluster is not None and operator is None:
        message = "a cluster certificate needs --host"
        raise InputError(message, cure="pass the DNS name or IP address that peers connect to")
    else:
        message = "a certificate must be issued for either a cluster or an operator"
        raise InputError(message, cure="pass --cluster ID and --host HOST, or --operator NAME")
    expires = rfc3339(issued.certificate.not_valid_after_utc)
    say(f"created {folder / 'tls.crt'}, valid until {expires}")


def _print_report(report: CertificateReport, now: datetime) -> None:
    if report.good:
        left = spoken((report.expires_at - now).total_seconds())
        subject = "trust bundle" if report.identity is None else str(report.identity)
        say(
            f"{report.file} is valid: {subject}, expires at {rfc3339(report.expires_at)}, in {left}"
        )
        if report.identity is not None:
            say(f"key ID: {report.key}")
    for finding in report.findings:
        say(f"{report.file}: {finding.message}; {finding.cure}")


def check_files(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="PEM certificate or trust bundle.")],
    key: Annotated[
        Path | None,
        typer.Option(
            "--key",
            metavar="FILE",
            help="Private key. Defaults to NAME.key next to the certificate.",
        ),
    ] = None,
    bundle: Annotated[
        Path | None,
        typer.Option(
            "--ca", metavar="FILE", help="Trust bundle. Defaults to ca.crt next to the certificate."
        ),
    ] = None,
    output: Annotated[
        ReportFormat, typer.Option("--output", "-o", help="Output format.")
    ] = ReportFormat.TABLE,
) -> None:
    """Check a certificate or trust bundle.

    Exits 1 if peers would reject it or if it expires soon.
    """
    now = datetime.now(UTC)
    default_key = file.with_suffix(".key")
    default_bundle = file.with_name("ca.crt")
    key = key or (default_key if exists(default_key) else None)
    bundle = bundle or (default_bundle if exists(default_bundle) else None)
    report = check(file, now, key=key, bundle=bundle)
    if output is ReportFormat.TABLE:
        _print_report(report, now)
    else:
        emit(report.document(now), output.value)
    if report.kind == "certificate":
        for part, path, option in (("key", key, "--key"), ("chain", bundle, "--ca")):
            if path is None:
                warn(f"the {part} was not checked; pass {option} FILE")
    if not report.good:
        message = f"{file}: {plural(len(report.findings), 'problem')} found"
        raise CheckFailedError(message)


def register(app: typer.Typer) -> None:
    group = typer.Typer(help="Create a CA, and issue or check certificates.", no_args_is_help=True)
    group.command("init")(make_authority)
    group.command("issue")(issue_pair)
    group.command("check")(check_files)
    app.add_typer(group, name="pki")
