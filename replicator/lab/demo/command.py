"""``replicator demo``: send requests through local regions while they fail."""

import asyncio
import signal
from pathlib import Path

import click

from replicator.cli.console.options import PATH, NumberRange
from replicator.cli.console.output import warn, write_file
from replicator.errors import InputError

_SIGNALLED = 128


@click.command()
@click.option(
    "--seconds",
    type=NumberRange(min=10, max=3600),
    default=60.0,
    metavar="N",
    help="Approximate duration after startup.",
)
@click.option(
    "--regions",
    type=click.IntRange(min=2, max=5),
    default=5,
    metavar="N",
    help="Number of regions.",
)
@click.option(
    "--seed",
    type=click.IntRange(min=0, max=2**32 - 1),
    default=1,
    metavar="N",
    help="Random seed of the clients' choices.",
)
@click.option("--no-wan", is_flag=True, help="Add no latency between regions.")
@click.option(
    "--keep", is_flag=True, help="Run until Ctrl-C, and print commands that inject faults."
)
@click.option("--picture", type=PATH, metavar="FILE", help="Save the chart of requests as SVG.")
def demo(
    *, seconds: float, regions: int, seed: int, no_wan: bool, keep: bool, picture: Path | None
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
        raise click.exceptions.Exit(_SIGNALLED + number)
