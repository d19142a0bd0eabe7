"""``replicator demo``: send requests through local regions while they fail."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path
from typing import Annotated

import typer

from replicator.console.output import warn, write_file
from replicator.errors import InputError

_SIGNALLED = 128


def demo(
    *,
    seconds: Annotated[
        float, typer.Option(min=10, max=3600, help="Approximate duration after startup.")
    ] = 60.0,
    regions: Annotated[int, typer.Option(min=2, max=5, help="Number of regions.")] = 5,
    seed: Annotated[
        int, typer.Option(min=0, max=2**32 - 1, help="Random seed of the clients' choices.")
    ] = 1,
    no_wan: Annotated[
        bool, typer.Option("--no-wan", help="Add no latency between regions.")
    ] = False,
    keep: Annotated[
        bool,
        typer.Option("--keep", help="Run until Ctrl-C, and print commands that inject faults."),
    ] = False,
    picture: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Save the chart of requests as SVG.")
    ] = None,
) -> None:
    """Show clients failing over between regions on this machine.

    Pods die, a region goes dark and returns, and an operator drains it. Real agents probe real HTTP
    servers on loopback. Exits with 1 if a failover does not happen, the replicas do not converge or
    the drain fails a request. All processes and temporary files are removed at exit.
    """
    from clusters.runtime.clock import SystemClock  # noqa: PLC0415 - slow to import
    from replicator.lab.demo.run import run  # noqa: PLC0415 - slow to import
    from replicator.lab.demo.stage import Plan  # noqa: PLC0415 - slow to import
    from replicator.lab.harness.processes import AgentFailedError  # noqa: PLC0415 - slow to import

    if picture is not None:
        if keep:
            raise InputError("--picture cannot be combined with --keep", cure="remove one of them")
        write_file(picture, "")  # Report an unwritable path before the demo starts.
    plan = Plan(seconds, regions, seed, wan=not no_wan, keep=keep, picture=picture)
    try:
        number = asyncio.run(run(plan, SystemClock()))
    except AgentFailedError as trouble:
        for line in trouble.log:
            warn(line)
        raise
    if number is not None and not (keep and number == signal.SIGINT):
        raise typer.Exit(_SIGNALLED + number)


def register(app: typer.Typer) -> None:
    app.command("demo")(demo)
