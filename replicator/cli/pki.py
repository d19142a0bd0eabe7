"""``replicator pki``: create a CA, and issue and check certificates."""

from datetime import UTC, datetime
from pathlib import Path

import click

from replicator.cli.console.options import PATH, output_option
from replicator.cli.console.output import ReportFormat, emit, say, warn
from replicator.errors import CheckFailedError, InputError
from replicator.gossip.transport.certificate_authority import (
    AUTHORITY_DAYS,
    CLUSTER_DAYS,
    OPERATOR_DAYS,
    create_ca,
    issue,
    issue_operator,
    load_authority,
    save_authority,
    save_operator,
    save_pair,
)
from replicator.gossip.transport.certificate_check import CertificateReport, check, rfc3339
from replicator.paths import exists
from replicator.units import plural, spoken

_LONGEST_DAYS = 36500


_VALID = f"Validity in days. Defaults to {CLUSTER_DAYS}, or {OPERATOR_DAYS} for an operator."


@click.command()
@click.argument("folder", type=PATH, metavar="DIR", help="Output directory for ca.crt and ca.key.")
@click.option(
    "--clusterset", required=True, metavar="NAME", help="Clusterset name or trust domain."
)
@click.option(
    "--days",
    type=click.IntRange(min=1, max=_LONGEST_DAYS),
    default=AUTHORITY_DAYS,
    metavar="N",
    help="Validity in days.",
)
def make_authority(folder: Path, clusterset: str, days: int) -> None:
    """Create a certificate authority (CA) for a clusterset."""
    save_authority(create_ca(clusterset, datetime.now(UTC), days), folder)
    say(f"created {folder / 'ca.crt'} and {folder / 'ca.key'}; keep the key secret")


@click.command()
@click.argument(
    "folder", type=PATH, metavar="DIR", help="Output directory for tls.crt, tls.key and ca.crt."
)
@click.option(
    "--ca",
    "authority",
    type=PATH,
    required=True,
    metavar="DIR",
    help="Directory containing ca.crt and ca.key.",
)
@click.option("--cluster", metavar="ID", help="Issue for this cluster.")
@click.option(
    "--host",
    multiple=True,
    metavar="HOST",
    help="DNS name or IP that peers connect to. Repeatable.",
)
@click.option(
    "--operator", metavar="NAME", help="Issue for this operator, to sign decisions such as drains."
)
@click.option(
    "--clusterset", metavar="NAME", help="Clusterset name, if the CA certificate has none."
)
@click.option("--days", type=click.IntRange(min=1, max=_LONGEST_DAYS), metavar="N", help=_VALID)
def issue_pair(
    *,
    folder: Path,
    authority: Path,
    cluster: str | None,
    host: tuple[str, ...],
    operator: str | None,
    clusterset: str | None,
    days: int | None,
) -> None:
    """Issue a certificate and key for a cluster or an operator.

    Never overwrites existing files.
    """
    now = datetime.now(UTC)
    issuer = load_authority(authority, now, clusterset)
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


@click.command()
@click.argument("file", type=PATH, help="PEM certificate or trust bundle.")
@click.option(
    "--key",
    type=PATH,
    metavar="FILE",
    help="Private key. Defaults to NAME.key next to the certificate.",
)
@click.option(
    "--ca",
    "bundle",
    type=PATH,
    metavar="FILE",
    help="Trust bundle. Defaults to ca.crt next to the certificate.",
)
@output_option(ReportFormat.TABLE)
def check_files(file: Path, key: Path | None, bundle: Path | None, output: ReportFormat) -> None:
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


pki = click.Group(
    "pki",
    {"init": make_authority, "issue": issue_pair, "check": check_files},
    help="Create a CA, and issue or check certificates.",
)
