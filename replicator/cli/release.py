"""``replicator release``: apply mass withdrawals that the withdrawal guard has deferred."""

from __future__ import annotations

from typing import Annotated

import typer

from replicator.api.server import released
from replicator.console.output import (
    DEFAULT_ADDRESS,
    PEOPLE,
    AgentOption,
    Format,
    FormatOption,
    ServiceOption,
    connect,
    say,
    selection,
    show_document,
    show_note,
)
from replicator.console.suggestions import unknown_names
from replicator.units import plural


def release(
    cluster: Annotated[
        str | None, typer.Argument(metavar="CLUSTER", help="Only this source cluster.")
    ] = None,
    service: ServiceOption = None,
    agent: AgentOption = DEFAULT_ADDRESS,
    output: FormatOption = Format.TABLE,
) -> None:
    """Apply the mass endpoint withdrawals that this agent has deferred.

    `replicator status` lists them. Other agents are not affected.
    """
    released(cluster, service)
    response = connect(agent).release(cluster, service)
    if not response["released"]:
        for warning in unknown_names(connect(agent), selection(service, cluster)):
            show_note(warning)
    if output not in PEOPLE:
        show_document(response, output)
        return
    for withdrawal in response["released"]:
        gone = f"{withdrawal['removed']} of {plural(withdrawal['written'], 'address', 'addresses')}"
        say(f"{withdrawal['service']} from {withdrawal['cluster']}: removing {gone}")
    if not response["released"]:
        say("no withdrawals are deferred")


def register(app: typer.Typer) -> None:
    app.command(release.__name__)(release)
