"""``replicator chaos``: inject faults into real agents and check the results."""

import asyncio
import tempfile
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from clusters.runtime.clock import SystemClock
from replicator.cli.console.cluster_access import NAMESPACE
from replicator.cli.console.options import PATH, ValueChoice, output_option, paths
from replicator.cli.console.output import SummaryFormat, emit, render, say, shown_name, table, warn
from replicator.errors import CheckFailedError, InputError
from replicator.lab.chaos.ci_reports import junit, sarif
from replicator.lab.chaos.environment import check
from replicator.lab.chaos.page import page
from replicator.lab.chaos.phases import Result
from replicator.lab.chaos.report import TITLES, document, failover, outages, rows
from replicator.lab.chaos.run import Run
from replicator.lab.chaos.script import Script
from replicator.lab.chaos.systems_under_test import DEFAULT, Choice, Make, installed, started_here
from replicator.lab.harness.interruption import Interruption

_SIGNALLED = 128


async def _results(
    script: Script, make: Make, tell: Callable[[str], None], report: Path | None
) -> list[Result]:
    """Run a script and clean up, keeping only the agents' logs in ``report``.

    Raises :class:`click.exceptions.Exit` if a signal interrupts the run.
    """
    clock = SystemClock()
    interruption = Interruption()
    with tempfile.TemporaryDirectory(prefix="replicator-chaos-") as folder:
        world = make(Path(folder), script, clock)
        with interruption.watching(world.kill):
            try:
                await world.start(datetime.now(UTC))
                return await Run(script, world, clock, tell).all()
            except asyncio.CancelledError:
                if not interruption.taken():
                    raise
            finally:
                await world.stop()
                if report:
                    for region in script.regions:
                        world.save_log(region, Path(f"{report}/{region}.log"))
    raise click.exceptions.Exit(_SIGNALLED + (interruption.number or 0))


def _make_directory(path: Path) -> None:
    try:
        path.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        message = f"cannot create directory {path} ({error.strerror})"
        raise InputError(message, cure="pass a writable directory to --report") from error


def _files(report: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the file extension and content of each report format."""
    yield "html", page(report)
    yield "json", render(report, "json")
    yield "xml", junit(report)
    yield "sarif", render(sarif(report), "json")


@click.command()
@click.argument(
    "script",
    shell_complete=paths,
    required=False,
    metavar="[SCRIPT]",
    help="YAML fault script. Default: the built-in script.",
)
@click.option(
    "--victim",
    type=ValueChoice(Choice),
    default=Choice.AGENTS.value,
    help="System to start and test locally.",
)
@click.option(
    "--context",
    multiple=True,
    metavar="NAME",
    help="Test installed agents. Repeat for each kubectl context.",
)
@click.option(
    "--namespace", "-n", default=NAMESPACE, metavar="NAME", help="Namespace of the agent pods."
)
@output_option(SummaryFormat.TABLE)
@click.option(
    "--report",
    type=PATH,
    metavar="DIR",
    help="Directory for HTML, JSON, JUnit and SARIF reports and logs.",
)
def chaos(
    *,
    script: str | None,
    victim: Choice,
    context: tuple[str, ...],
    namespace: str,
    output: SummaryFormat,
    report: Path | None,
) -> None:
    """Inject the faults in SCRIPT and check replication and routing.

    Starts one local agent per region, or with --context uses agents installed in clusters.

    Exits with 0 if all limits are met, otherwise 1. Progress goes to standard error.
    """
    if context and victim is not Choice.AGENTS:
        raise InputError("--victim cannot be combined with --context", cure="remove one of them")
    if context:
        (wanted, make) = installed(script, context, namespace)
        about = "installation"
    else:
        (wanted, make) = started_here(script, victim)
        about = victim.value
    check(wanted.faults)
    if report is not None:
        _make_directory(report)  # Fail before the long run starts.
    results = asyncio.run(_results(wanted, make, warn, report))
    name = DEFAULT.name if script is None else shown_name(script)
    results_document = document(wanted, name, results, datetime.now(UTC), about)
    if report is not None:
        for ending, text in _files(results_document):
            (report / f"chaos.{ending}").write_text(text, encoding="utf-8")
    _show(results_document, output)


def _show(report: dict[str, Any], output: SummaryFormat) -> None:
    """Print the report. Raise :class:`CheckFailedError` if a limit was exceeded."""
    if output is SummaryFormat.JSON:
        emit(report)
    else:
        table(TITLES, rows(report), right=range(1, 6))
        for row in report["faults"]:
            for line in filter(None, (failover(row), outages(row), *row["broken"])):
                say(f"{row['fault']}: {line}")
    if not report["passed"]:
        failed = sum(not row["passed"] for row in report["faults"])
        left = len(report["not_begun"])
        message = f"{failed} of {len(report['faults']) + left} faults exceeded a limit"
        raise CheckFailedError(f"{message}, {left} did not run" if left else message)
