"""``replicator release``: apply mass withdrawals that the withdrawal guard has deferred."""

import click

from replicator.cli.console.options import agent_option, format_option, service_option
from replicator.cli.console.output import (
    PEOPLE,
    Format,
    connect,
    say,
    selection,
    show_document,
    show_note,
)
from replicator.cli.console.suggestions import unknown_names
from replicator.reports.api.server import released
from replicator.units import plural


@click.command()
@click.argument("cluster", required=False, metavar="[CLUSTER]", help="Only this source cluster.")
@service_option
@agent_option
@format_option
def release(cluster: str | None, service: str | None, agent: str, output: Format) -> None:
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
