"""``replicator explain``: where a service's traffic goes, and why."""

from ipaddress import ip_address
from typing import TYPE_CHECKING, cast

import click

from replicator.cli import open_connections
from replicator.cli.all_agents import ask_each
from replicator.cli.console import tables
from replicator.cli.console.caveats import silent_clusters
from replicator.cli.console.options import agent_option, at_option, format_option
from replicator.cli.console.output import (
    PEOPLE,
    Format,
    connect,
    say,
    say_wrapped,
    selection,
    show_document,
    show_rows,
)
from replicator.cli.console.policy_check import (
    NEEDS_CONTEXT,
    check_policies,
    policies_json,
    show_policies,
)
from replicator.cli.console.suggestions import no_endpoint, service_name
from replicator.cli.explain_cause import complete_cause, show_cause
from replicator.cli.explain_probe import check_probes, show_probes
from replicator.errors import CheckFailedError, InputError, ReplicatorError
from replicator.reports.diagnosis.policies.report import PolicyReport
from replicator.reports.diagnosis.steps import Step, Trace

if TYPE_CHECKING:
    from replicator.cli.results import CountedConnections, ExplainResult
    from replicator.formats.explain import ExplainedRoute


def parse_subject(text: str) -> tuple[str, str, str | None]:
    """Split the argument into namespace, service and address, or raise :class:`InputError`."""
    namespace, slash, rest = text.partition("/")
    name, _, address = rest.partition("/")
    chosen = selection(f"{namespace}{slash}{name}", None)
    try:
        canonical = str(ip_address(address)) if address else None
    except ValueError as error:
        message = f"{address[:80]!r} is not an IP address"
        raise InputError(message, cure="use the form shop/cart/10.1.2.3") from error
    return str(chosen.namespace), str(chosen.service), canonical


def _check_policies(ctx: click.Context, agent: str, document: ExplainResult) -> PolicyReport | None:
    """Check whether the clients may reach the remote clusters of an explanation's routes."""
    here = str(document["cluster"])
    service = service_name(document)
    clusters = {row["cluster"] for route in document.get("routes", ()) for row in route["clusters"]}
    routes = {(here, service, cluster) for cluster in clusters - {here}}
    report = check_policies(ctx, agent, routes) if routes else None
    if report and report.cluster != here:  # The explanation is that of --at.
        return PolicyReport(here, unchecked=report.unchecked or NEEDS_CONTEXT)
    return report


def _name_skipped_addresses(agent: str, document: ExplainResult) -> None:
    """Ask the clusters that export no endpoint whether they skip some, which only they know."""
    cause = document.get("cause")
    if not cause or cause["step"] != Step.NO_PODS:
        return
    heard = {row["cluster"] for row in connect(agent).items("clusters") if row["state"] == "fresh"}
    answers = ask_each(
        sorted(heard.intersection(cause["clusters"]) - {document["cluster"]}),
        lambda name: connect(agent, name).explain(document["namespace"], document["service"], None),
    )
    for cluster, answer in answers.items():
        theirs = None if isinstance(answer, ReplicatorError) else answer.get("cause")
        if theirs and (theirs["step"], theirs["clusters"]) == (Step.ADDRESSES, [cluster]):
            cause["step"] = theirs["step"]
            cause["clusters"] = theirs["clusters"]
            cause["message"] = theirs["message"]
            cause["cure"] = theirs["cure"]
            return


@click.command()
@click.argument("subject", metavar="NAMESPACE/SERVICE[/ADDRESS]", help="The service or endpoint.")
@agent_option
@at_option
@format_option
@click.option(
    "--probe",
    is_flag=True,
    help="Have the agent connect once to up to 16 imported endpoints per remote cluster, "
    "standby ones included. Exits 1 if a connection fails or takes over 2.5 s, for an MTU "
    "black hole, or if nothing can be probed.",
)
@click.pass_context
def explain(
    ctx: click.Context, *, subject: str, agent: str, at: str | None, output: Format, probe: bool
) -> None:
    """Show where a service's traffic goes and why.

    With an ADDRESS, also show which cluster published it, when, and how it was replicated. With
    --context, warn if a NetworkPolicy keeps the service's clients from its remote endpoints.

    Exits 1 if this cluster's clients have no working endpoint, by the same rule as doctor.
    """
    namespace, name, address = parse_subject(subject)
    client = connect(agent, at)
    if probe and at is not None and at != connect(agent).status()["agent"]["cluster"]:
        message = "--probe cannot be used with --at: an agent opens no connections for its peers"
        raise InputError(message, cure=f"query the agent of {at} with --context or --agent")
    document = cast("ExplainResult", client.explain(namespace, name, address))
    _check_explained(document, output)
    _name_skipped_addresses(agent, document)
    complete_cause(agent, document)
    document["notes"] += silent_clusters(client)
    if address is None and document.get("routes"):
        document["connections"] = open_connections.count(client, service=f"{namespace}/{name}")
    if probe:
        document["probe"] = client.probe(namespace, name, address)
    policies = _check_policies(ctx, agent, document)
    if output not in PEOPLE:
        show_document({**document, **policies_json(policies)}, output)
    else:
        show_cause(document)
        _show_routes(document, kubernetes=_has_kubernetes(agent))
        if policies:
            show_policies(policies, complete=output is Format.WIDE)
        _show_endpoints(document, subject)
        if probe:
            show_probes(document["probe"], output)
    if not _has_endpoints(document):
        raise no_endpoint(connect(agent), subject, f"{namespace}/{name}", document)
    if probe:
        check_probes(document["probe"], subject, kubernetes=_has_kubernetes(agent))
    cause = document.get("cause")
    if cause and address is None and Trace.of(cause).fails_check:
        raise click.exceptions.Exit(1)


def _has_kubernetes(agent: str) -> bool:
    source = connect(agent).config().get("source") or {}
    return bool(source.get("kind") != "directory")


def _check_explained(document: ExplainResult, output: Format) -> None:
    """Fail with the agent's internal error, because empty lists would suggest a missing service."""
    if document.get("unexplained"):
        if output not in PEOPLE:
            show_document(document, output)
        raise CheckFailedError(" ".join(document["warnings"]), code="internal")


def _has_endpoints(document: ExplainResult) -> bool:
    routed = any(route["clusters"] for route in document.get("routes", ()))
    known = document["endpoints"] or document.get("last_known")
    return bool(known) or (routed and document["address"] is None)


def _title(route: ExplainedRoute, *, kubernetes: bool) -> str:
    if kubernetes and route["output"] == "discovery":
        return f"{route['title']} (not for clients of a Service)"
    return str(route["title"])


def _show_routes(document: ExplainResult, *, kubernetes: bool) -> None:
    for route in document.get("routes", ()):
        since = "" if route["outcome"] == "normal" else f" Since {tables.moment(route['since'])}."
        dated = route.get("dated_message") if since else None
        say_wrapped(f"{_title(route, kubernetes=kubernetes)}: {dated or route['message'] + since}")
        say(f"Policy: {route['policy']}")
        if route["clusters"]:
            show_rows(tables.ROUTE, route["clusters"], Format.TABLE)
        say("")
    if connections := document.get("connections"):
        # Node agents need Kubernetes, and xDS clients follow a route without them.
        needed = kubernetes and any(route["output"] != "xds" for route in document["routes"])
        if needed or connections["node_agents"] is not False:
            _show_connections(connections, document["cluster"])
    for warning in document.get("warnings", ()):
        if warning != document.get("out_of_use"):  # That one is printed first.
            say(f"Warning: {warning}")


def _show_connections(connections: CountedConnections, cluster: str) -> None:
    if connections["node_agents"] is False:
        why = connections["uncounted"][0]["reason"]
        say(f"Only new connections follow a route in {cluster}, and open ones stay: {why}.")
        return
    if connections["items"] or not connections["uncounted"]:
        none = "none on the covered nodes" if connections.get("excluded_nodes") else "none"
        say(
            f"Open connections: {open_connections.totals(connections['items'], 'cluster') or none}."
        )
    for gap in open_connections.gaps(connections, cluster):
        say(f"Note: {gap}.")


def _show_endpoints(document: ExplainResult, subject: str) -> None:
    whole = document["address"] is None
    if whole:
        for sentence in document["told"]:
            say_wrapped(sentence)
    else:
        for endpoint in document["endpoints"]:
            first, *rest = endpoint["told"]
            say_wrapped(first)
            for sentence in rest:
                say_wrapped(f"  {sentence}")
    for note in document["notes"]:
        say(f"Note: {note}.")
    if whole and document["endpoints"]:
        say(f"Details of one endpoint: replicator explain {subject}/ADDRESS")
