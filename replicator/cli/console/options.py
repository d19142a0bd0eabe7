"""The options and parameter types that several commands share."""

import math
from collections.abc import Callable
from enum import StrEnum
from pathlib import Path
from typing import Any, override

import click

from replicator.address import DEFAULT_AGENT, parse_address
from replicator.cli.console.numbers import seconds
from replicator.cli.console.output import Format
from replicator.errors import ReplicatorError
from replicator.reports.api.client import AgentClient

PATH = click.Path(path_type=Path)
paths = PATH.shell_complete
"""Completes a path that stays text, because it may be ``-`` or the command checks it itself."""
_DEFAULT_INTERVAL = 2.0


class ValueChoice(click.Choice[StrEnum]):
    """A member of an enumeration, given by its value. Click would ask for its name."""

    @override
    def normalize_choice(self, choice: object, ctx: click.Context | None) -> str:
        return str(choice)


class NumberRange(click.FloatRange):
    """Rejects NaN too, which passes every comparison with a bound."""

    name = "number"

    @override
    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        number = super().convert(value, param, ctx)
        if math.isnan(number):
            self.fail(f"{value!r} is not a valid number.", param, ctx)
        return number


def known_clusters(ctx: click.Context, _: click.Parameter, typed: str) -> list[str]:
    """Complete a cluster's name, or offer nothing if the agent is unreachable."""
    try:
        address = parse_address(ctx.params.get("agent") or DEFAULT_AGENT)
        rows = AgentClient(address, patience=1.0).items("clusters")  # keep completion responsive
    except ReplicatorError:
        return []
    return [name for row in rows if (name := str(row["cluster"])).startswith(typed)]


def output_option[F: Callable[..., object]](default: StrEnum) -> Callable[[F], F]:
    """Return ``--output``, which accepts the members of the enumeration that has ``default``."""
    choices = ValueChoice(type(default))
    return click.option(
        "--output", "-o", type=choices, default=default.value, help="Output format."
    )


def files_argument[F: Callable[..., object]](contents: str) -> Callable[[F], F]:
    """Return the argument ``FILE...``, for files that have these ``contents``."""
    text = f"{contents}; - is stdin."
    return click.argument(
        "files", shell_complete=paths, nargs=-1, required=True, metavar="FILE...", help=text
    )


agent_option = click.option(
    "--agent",
    default=DEFAULT_AGENT,
    metavar="ADDRESS",
    envvar="REPLICATOR_AGENT",
    show_envvar=True,
    help="Address of the agent's operator API: host:port or unix:/path.",
)
at_option = click.option(
    "--at",
    metavar="CLUSTER",
    shell_complete=known_clusters,
    help="Forward the query to this cluster's agent.",
)
format_option = output_option(Format.TABLE)
watch_option = click.option("--watch", "-w", is_flag=True, help="Keep updating until Ctrl-C.")
interval_option = click.option(
    "--interval",
    type=seconds,
    default=_DEFAULT_INTERVAL,
    metavar="SECONDS",
    help="Refresh interval for --watch.",
)
count_option = click.option(
    "--count", type=click.IntRange(min=1), metavar="N", help="Exit after N changes or refreshes."
)
cluster_option = click.option(
    "--cluster",
    metavar="ID",
    shell_complete=known_clusters,
    help="Only endpoints exported by this cluster.",
)
namespace_option = click.option(
    "--namespace", "-n", metavar="NAME", help="Only services in this namespace."
)
service_option = click.option(
    "--service", metavar="NAMESPACE/SERVICE", help="Apply only to this service."
)
service_argument = click.argument(
    "service", required=False, metavar="[NAMESPACE/SERVICE]", help="Only this service."
)
