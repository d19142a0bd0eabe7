"""``replicator agent`` and ``config``: run an agent, and validate or show its configuration."""

import asyncio
import gc
import os
import random
import secrets
import signal
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click

from clusters.runtime.clock import Clock, SystemClock
from clusters.runtime.threads import use_daemon_threads
from replicator.agent.heap import COLLECT_AFTER, keep_trimmed
from replicator.agent.log import log_to_stderr
from replicator.cli.console.options import PATH, agent_option, output_option
from replicator.cli.console.output import (
    DocumentFormat,
    ReportFormat,
    connect,
    emit,
    say,
    warn,
)
from replicator.config import Config, load_config, unknown_variables
from replicator.config.loading import schema
from replicator.config.references import unmatched_settings
from replicator.errors import ConfigError, PkiError
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.certificate_check import (
    CertificateReport,
    check,
    check_bundle,
    is_fatal,
    rfc3339,
)

if TYPE_CHECKING:
    from replicator.agent.reloaded_files import ReloadedFiles
    from replicator.daemon.surroundings import Surroundings

_GIL_SWITCH_SECONDS = 0.001
"""A journal thread needs the GIL after every SQL statement, and demands it only after this long.

Each system call of the event loop restarts that wait. The default of 5 ms is longer than most steps
of a bulk transfer, so a commit could stall until the transfer ends.
"""


@click.command()
@click.option("--config", type=PATH, required=True, help="Path to this cluster's agent.yaml.")
def agent(config: Path) -> None:
    """Run the agent of one cluster in the foreground."""
    run_agent(config, SystemClock())


def run_agent(config: Path, clock: Clock, surroundings: Surroundings | None = None) -> None:
    """Run an agent with the given clock until a signal stops it."""
    from replicator.daemon.surroundings import PRODUCTION  # noqa: PLC0415 - slow to import
    from replicator.gossip.transport.overload import connection_limiter  # noqa: PLC0415 - slow to import

    log_to_stderr()
    connection_limiter.raise_descriptor_limit()
    gc.set_threshold(*COLLECT_AFTER)
    sys.setswitchinterval(_GIL_SWITCH_SECONDS)
    asyncio.run(_run(config, clock, surroundings or PRODUCTION))


async def _run(path: Path, clock: Clock, surroundings: Surroundings) -> None:
    import structlog  # noqa: PLC0415 - slow to import

    from replicator.agent.clusters import open_lease  # noqa: PLC0415 - slow to import
    from replicator.daemon.build import build, unless  # noqa: PLC0415 - slow to import
    from replicator.daemon.leader_takeover import Lifecycle  # noqa: PLC0415 - slow to import
    from replicator.daemon.run import run  # noqa: PLC0415 - slow to import
    from replicator.gossip.transport.base import Admit, Listener  # noqa: PLC0415 - slow to import
    from replicator.gossip.transport.dialer import TlsDialer  # noqa: PLC0415 - slow to import
    from replicator.gossip.transport.listener import TlsListener  # noqa: PLC0415 - slow to import
    from replicator.gossip.transport.overload.load import Load  # noqa: PLC0415 - slow to import
    from replicator.gossip.transport.tls import LiveTls  # noqa: PLC0415 - slow to import

    stop = asyncio.Event()
    stop_on_signals(stop)
    keep_trimmed()
    use_daemon_threads()
    files = await unless(stop, _prepare(path))
    if files is None:
        return
    config = files.initial
    for warning in unknown_variables(os.environ):
        structlog.get_logger().warning("unknown_variable", problem=warning)

    def now() -> datetime:
        return datetime.fromtimestamp(clock.wall_ns() / 1e9, UTC)

    identity = PeerIdentity(config.domain, config.cluster)
    tls = LiveTls(
        config.tls,
        identity,
        now=now,
        settings=lambda: files.config().tls,
        clusterset=config.clusterset,
        contents=files.certificates,
        hangs=files.problems,
    )
    rng = random.Random(secrets.randbits(64))  # noqa: S311 - jitter, and an instance id

    def listen(admit: Admit, load: Load) -> Listener:
        gc.freeze()  # exclude long-lived modules and restored state from garbage collection
        return TlsListener(
            config.listen.host,
            config.listen.port,
            tls,
            admit=admit,
            load=load,
            bounds=config.limits,
        )

    dialer = TlsDialer(tls, now)
    if config.lease.enabled:
        if opened := await unless(stop, open_lease(config, clock, rng, os.environ)):
            life = Lifecycle(config, clock, rng, tls, *opened, surroundings=surroundings)
            await life.run(listen, dialer, stop, os.environ, files.config)
        return
    building = build(
        config, clock, rng, tls, os.environ, reload=files.config, surroundings=surroundings
    )
    parts = await unless(stop, building)
    if parts is not None:
        links = parts.agent.links
        await run(parts, listen(links.admit, links.load), dialer, stop)


async def _prepare(path: Path) -> ReloadedFiles:
    """Read the files and resolve the names without which no agent starts. Either can hang."""
    from replicator.agent.reloaded_files import ReloadedFiles  # noqa: PLC0415 - slow to import
    from replicator.daemon.servers import look_up_listeners  # noqa: PLC0415 - slow to import

    files = await asyncio.to_thread(ReloadedFiles, path, os.environ)
    await look_up_listeners(files.initial)
    return files


def stop_on_signals(stop: asyncio.Event) -> None:
    """Shut down gracefully on SIGTERM, SIGINT or SIGHUP; exit immediately on a second signal."""
    loop = asyncio.get_running_loop()

    def received(number: int) -> None:
        if stop.is_set():
            os._exit(128 + number)
        stop.set()

    numbers = [signal.SIGTERM, signal.SIGINT]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # nohup ignores SIGHUP
        numbers.append(signal.SIGHUP)
    for number in numbers:
        loop.add_signal_handler(number, received, number)


def check_certificate(config: Config, now: datetime) -> CertificateReport:
    """Check that the certificate is valid, identifies this cluster and chains to the bundle.

    Raises :class:`PkiError` or :class:`ConfigError` for problems that would prevent peer
    connections. The returned report contains the warnings.
    """
    tls = config.tls
    report = check(tls.certificate, now, key=tls.key, bundle=tls.trust_bundle)
    if report.kind != "certificate":
        message = f"tls.certificate: {tls.certificate} begins with a CA certificate"
        raise PkiError(message, cure="put the cluster's certificate first, then its chain")
    for checked in (report, check_bundle(tls.trust_bundle, now)):
        for finding in checked.findings:
            if is_fatal(finding):
                message = f"{checked.file}: {finding.message}"
                raise PkiError(message, cure=finding.cure, code=finding.code)
    own = PeerIdentity(config.domain, config.cluster)
    if report.identity != own:
        message = f"{tls.certificate} identifies {report.identity}, but the agent is {own}"
        cure = "correct `cluster`, `clusterset` or `trust_domain`, or use the matching certificate"
        raise ConfigError(message, cure=cure, code="identity_mismatch")
    return report


def _warn_of_ignored_inputs(config: Config) -> None:
    unmatched = list(unmatched_settings(config))
    for problem in unmatched:
        warn(f"warning: {problem.message}; {problem.cure}")
    if unmatched:
        warn(
            "note: this check knows only the names in `peers`; `replicator doctor` also "
            "knows keys, operators and indirectly connected clusters"
        )
    if config.source.kind == "directory" and config.source.path is not None:
        from replicator.cli.source_check import source_warnings  # noqa: PLC0415 - slow to import

        for message in source_warnings(config, config.source.path):
            warn(f"warning: {message}")


@click.command()
@click.argument("file", type=PATH, help="The agent.yaml to validate.")
@output_option(ReportFormat.TABLE)
def check_config(file: Path, output: ReportFormat) -> None:
    """Validate a configuration, its environment overrides, source directory and certificate.

    Exits 0 if they are valid and 2 otherwise. Does not contact any cluster or peer.
    """
    now = datetime.now(UTC)
    for warning in unknown_variables(os.environ):
        warn(f"warning: {warning}")
    config = load_config(file, os.environ, folders=True)
    report = check_certificate(config, now)
    for finding in report.findings:
        warn(f"warning: {report.file}: {finding.message}; {finding.cure}")
    _warn_of_ignored_inputs(config)
    if output is ReportFormat.TABLE:
        peers = ", ".join(sorted(peer.cluster for peer in config.peers)) or "none"
        member = f"cluster {config.cluster} in clusterset {config.clusterset}"
        say(f"{file} is valid: {member}, peers: {peers}")
        say(f"certificate expires at {rfc3339(report.expires_at)}")
    else:
        document = {"config": config.model_dump(mode="json"), "certificate": report.document(now)}
        emit(document, output.value)


@click.command()
@agent_option
@output_option(DocumentFormat.YAML)
def show_config(agent: str, output: DocumentFormat) -> None:
    """Show a running agent's effective configuration.

    The output includes defaults and environment overrides.
    """
    emit(connect(agent).config(), output.value)


@click.command()
def show_schema() -> None:
    """Print the configuration's JSON Schema, for use in editors."""
    emit(schema())


config = click.Group(
    "config",
    {"check": check_config, "show": show_config, "schema": show_schema},
    help="Validate or show an agent's configuration.",
)
