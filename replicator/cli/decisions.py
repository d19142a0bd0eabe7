"""Commands that submit operator decisions: forget, admit, drain, undrain, weight and stale.

Each command signs its decision locally and sends it to one agent, which replicates it to the
others. The output shows the resulting state at that agent.
"""

import sys
import time
from collections.abc import Callable, Sequence
from functools import wraps
from typing import TYPE_CHECKING, Any

import click

from replicator.cli import drain_connections, verdicts
from replicator.cli.console.numbers import percentage
from replicator.cli.console.options import (
    agent_option,
    format_option,
    known_clusters,
    paths,
    service_option,
)
from replicator.cli.console.output import (
    PEOPLE,
    Format,
    connect,
    say,
    show_document,
    show_note,
    warn,
)
from replicator.cli.console.tables import in_force, moment
from replicator.cli.drain_wait import wait_for
from replicator.cli.impact import (
    impact_at,
    predict,
    report,
    result_of,
    unmoved_notes,
)
from replicator.cli.impact_members import losing_names, lost_name_notes, with_members
from replicator.cli.impact_policies import blocked_now
from replicator.cli.own_clients import own_client_notes
from replicator.cli.signing import DecisionOutcome, Options, parse_seconds, submit
from replicator.errors import CheckFailedError, InputError, ReplicatorError, UnreachableError
from replicator.formats.impact import WhatIf
from replicator.gossip.origins.decisions import (
    ADMITTED,
    DRAIN,
    DRAINED,
    DRAINED_LAST,
    EVACUATE,
    FORGOTTEN,
    FULL_WEIGHT,
    MEMBER,
    SETTINGS,
    STALE,
    STALE_POLICIES,
    UNDRAINED,
    WEIGHT,
    subject_of,
)
from replicator.reports.api.new_clusters import similar_cluster

if TYPE_CHECKING:
    from replicator.cli.results import DecisionResult, ImpactResult
    from replicator.formats.decisions import DecisionRow

_WITHDRAWAL_TAKES_NAMES = "the StatefulSet members of a withdrawn cluster lose their DNS names"

cluster_argument = click.argument("cluster", shell_complete=known_clusters, help="Cluster name.")
operator_option = click.option(
    "--operator",
    shell_complete=paths,
    metavar="DIR",
    envvar="REPLICATOR_OPERATOR",
    show_envvar=True,
    help="Directory with the operator's tls.crt, tls.key and ca.crt, used to sign the decision.",
)
reason_option = click.option(
    "--reason",
    default="",
    show_default=False,
    metavar="TEXT",
    help="Reason to show in `replicator history`.",
)
yes_option = click.option("--yes", "-y", is_flag=True, help="Skip the confirmation prompt.")
for_option = click.option(
    "--for",
    "duration",
    metavar="DURATION",
    help="Expire after this long, such as 30m. By default, a decision expires a day after "
    "the operator's certificate.",
)


def _decision_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that all decisions share, which ``command`` receives as ``options``."""

    @wraps(command)
    def with_options(**given: Any) -> None:  # noqa: ANN401 - Click's parsed values
        options = Options(*(given.pop(name) for name in Options._fields))
        command(options=options, **given)

    return agent_option(format_option(operator_option(reason_option(for_option(with_options)))))


def _expiry(response: DecisionResult) -> str:
    """Describe when a decision ends, and why if that is not the time requested with --for."""
    if not (response["ends"] and response["in_force"]):
        return ""
    requested = response["ends"] == response["until"]
    cause = "" if requested else " (a day after the operator's certificate expires)"
    return f" until {moment(response['ends'])}{cause}"


def _show(
    outcome: DecisionOutcome, summary: str, options: Options, still: Sequence[DecisionRow] = ()
) -> None:
    """Print the result. Raises an error if other clusters need it, but none has confirmed it."""
    _print(outcome, summary, options, still)
    response = outcome.response
    if response["untold"] and not response["told"]:
        message = f"no other cluster has confirmed this yet: {', '.join(response['untold'])}"
        cure = "the decision will replicate when peers respond; run `replicator peers`"
        error = CheckFailedError if response["late"] else UnreachableError
        raise error(message, cure=cure, code="not_told")


def _print(
    outcome: DecisionOutcome, summary: str, options: Options, still: Sequence[DecisionRow] = ()
) -> None:
    """Print the result, and the related decisions that ``still`` apply."""
    response = outcome.response
    response["notes"] += [f"still in force: {line}" for line in in_force(still)]
    if options.output not in PEOPLE:
        show_document(response, options.output)
    else:
        has_scope = response["in_force"] or response["service"] or response["kind"] == MEMBER
        say(summary + _expiry(response) + (f": {response['about']}" if has_scope else ""))
        for note in response["notes"]:
            show_note(note)
    if response.get("durable") is False:
        warn(
            "warning: the decision applies, but may be lost if all agent pods are replaced: "
            f"{response['checkpoint_error']}"
        )


def _check_moves(
    ctx: click.Context, result: DecisionResult, agent: str, what: WhatIf
) -> ImpactResult:
    """Add the clients that a decision leaves in place to its result, and return its impact.

    This runs after the decision and its writes, so that the queries cannot delay a drain.
    """
    try:
        impact = predict(agent, what, decided=True)
    except ReplicatorError as error:
        result["notes"].append(f"could not check which clients move: {error.message}")
        impact = result_of(what, {})
    unmoved = impact["unmoved"]
    named = {gap["cluster"] for gap in result.get("unconfirmed", ())}
    result |= {"unmoved": unmoved, "unchecked": impact["unchecked"], "checked": impact["checked"]}
    result["notes"] += unmoved_notes(unmoved, what.cluster)
    if "own_clients" in impact:
        result["own_clients"] = impact["own_clients"]
        result["notes"] += own_client_notes(impact["own_clients"], what.cluster)
    if services := verdicts.lost(impact):
        cure = "start or promote a pod elsewhere, or repeat the drain without --last"
        result["notes"].append(f"the clients of {services} now have no endpoints; {cure}")
    result["notes"] += lost_name_notes(losing_names(impact), what.cluster)
    result["notes"] += blocked_now(ctx, agent)
    for gap in impact["unchecked"]:
        if gap["cluster"] not in named:
            result["notes"].append(f"could not check {gap['cluster']}: {gap['reason']}")
    if what.scenario == EVACUATE:
        local = {row["service"] for row in unmoved if row["clients_in"] == what.cluster}
        result["immovable"] = sorted(local)
    return impact


def _names_lost_with(agent: str, cluster: str) -> list[str]:
    """Name the members that lose their DNS names if a cluster is forgotten.

    Only this agent is asked, because an unreachable cluster must not delay the decision.
    """
    try:
        rows, _ = impact_at(agent, "", WhatIf(cluster))
    except ReplicatorError:
        return []  # The submission reports an unknown cluster or an unreachable agent.
    return lost_name_notes(with_members(rows), cluster)


def _check_removal(agent: str, cluster: str, output: Format) -> None:
    """Raise an error unless all clusters confirm that nothing depends on this one."""
    what = WhatIf(cluster)
    prediction = predict(agent, what)
    if output not in PEOPLE:
        show_document(prediction, output)
    if error := verdicts.removal_error(what, prediction):
        raise error
    if output in PEOPLE:
        say(f"{cluster} can be forgotten: it runs no member, and no service depends on it")


@click.command()
@cluster_argument
@_decision_options
@yes_option
@click.option("--dry-run", is_flag=True, help="Only check that nothing depends on the cluster.")
def forget(*, cluster: str, options: Options, yes: bool, dry_run: bool) -> None:
    """Remove a cluster from the clusterset.

    Every agent deletes the cluster's endpoints and rejects it until you run `replicator admit`.

    On a terminal, the command asks for confirmation. Without one, it needs --yes.

    --dry-run exits as impact does, and also with 1 while the cluster runs a member of a database.
    """
    subject_of(MEMBER, cluster, None)
    if dry_run:
        _check_removal(options.agent, cluster, options.output)
        return
    if not yes and not sys.stdin.isatty():
        message = f"forgetting {cluster} needs confirmation, but standard input is not a terminal"
        raise InputError(message, cure="pass --yes")
    notes = _names_lost_with(options.agent, cluster)
    for note in notes:
        warn(f"warning: {note}")
    if not yes:
        click.confirm(f"Forget {cluster} everywhere?", abort=True, err=True)
    outcome = submit(MEMBER, cluster, None, FORGOTTEN, options)
    silence = f"silence ReplicatorNoLeader for local_cluster={cluster} for a day"
    if options.output not in PEOPLE:
        outcome.response["notes"] += notes
    outcome.response["notes"].append(
        f"if one Prometheus scrapes several clusters, {silence} when its agents stop"
    )
    _show(outcome, f"{cluster} is forgotten", options)


@click.command()
@cluster_argument
@_decision_options
@yes_option
def admit(*, cluster: str, options: Options, yes: bool) -> None:
    """Allow a forgotten cluster to rejoin, or announce a new one.

    A forgotten cluster's earlier state is not restored. A new cluster needs this command only if
    you want to drain or weight it before it connects.

    A new name that is one letter away from a known one needs confirmation: at the prompt on a
    terminal, and otherwise with --yes.
    """
    subject_of(MEMBER, cluster, None)
    rows = connect(options.agent).items
    if not yes and (similar := similar_cluster(cluster, rows("clusters"), rows("decisions"))):
        if not sys.stdin.isatty():
            cure = f"did you mean {similar}? To admit {cluster} as a new cluster, pass --yes"
            raise InputError(f"no cluster {cluster} is known", cure=cure, code="unknown_cluster")
        click.confirm(f"Admit {cluster} as a new cluster beside {similar}?", abort=True, err=True)
    outcome = submit(MEMBER, cluster, None, ADMITTED, options)
    still = [row for row in outcome.before if row["kind"] != MEMBER]
    _show(outcome, f"{cluster} is admitted", options, still)


@click.command()
@cluster_argument
@service_option
@_decision_options
@click.option(
    "--last", is_flag=True, help="Drain even if clients then have no endpoints, and fail."
)
@click.option("--evacuate", is_flag=True, help="Also move the cluster's own clients, if possible.")
@click.option("--dry-run", is_flag=True, help="Only show the effect, and exit as impact does.")
@click.option("--wait", is_flag=True, help="Wait for reachable clusters' writes and closings.")
@click.option(
    "--timeout", default="5m", metavar="DURATION", help="With --wait: give up after this long."
)
@click.option(
    "--close-connections-after",
    metavar="DURATION",
    help="Have node agents close open connections then.",
)
@click.pass_context
def drain(  # noqa: PLR0913 - the options of a command
    ctx: click.Context,
    *,
    cluster: str,
    service: str | None,
    options: Options,
    last: bool,
    evacuate: bool,
    dry_run: bool,
    wait: bool,
    timeout: str,
    close_connections_after: str | None,
) -> None:
    """Stop sending new connections from other clusters to a cluster.

    A service that no other cluster can serve keeps its endpoints, unless you pass --last. The
    cluster's own clients stay; --evacuate also moves those of ServiceImports, xDS and global
    Services with a backend. Lists the services whose clients cannot be moved. The members of a
    StatefulSet keep their DNS names, unless --service names their headless Service.

    --wait exits 1 if clients that should move stay or fail, and otherwise 3 if another cluster
    could not be asked.
    """
    subject_of(DRAIN, cluster, service)
    what = WhatIf(cluster, EVACUATE if evacuate else DRAIN, service or "", last)
    seconds = parse_seconds(timeout, "--timeout")
    if close_connections_after is not None:
        delay = parse_seconds(close_connections_after, "--close-connections-after")
        if wait and delay >= seconds:
            message = f"--wait would time out after {timeout}, before any connection is closed"
            raise InputError(message, cure="raise --timeout above --close-connections-after")
    if dry_run:
        report(ctx, options.agent, what, options.output)
        return
    setting = DRAINED_LAST if last else DRAINED
    outcome = submit(
        DRAIN,
        cluster,
        service,
        setting,
        options,
        evacuate=evacuate,
        close_after=close_connections_after,
    )
    result = outcome.response
    spared = None if evacuate else cluster
    delayed = close_connections_after is not None
    closed = True
    if wait:
        closed = _wait(result, options.agent, spared, seconds, delayed=delayed)
    else:
        result["notes"] += drain_connections.forecast(options.agent, spared, delayed=delayed)
    impact = _check_moves(ctx, result, options.agent, what)
    heading = _heading(what, result, impact, closed=closed)
    if not wait:
        _show(outcome, heading, options)
        return
    _print(outcome, heading, options)
    if error := verdicts.wait_error(what, result, impact, closed=closed):
        raise error


def _heading(what: WhatIf, result: DecisionResult, impact: ImpactResult, *, closed: bool) -> str:
    """Say how far a drain has come. That is definite only if all clients were checked."""
    state = "evacuated" if what.scenario == EVACUATE else "drained"
    unconfirmed = (gap["cluster"] for gap in result.get("unconfirmed", ()))
    if verdicts.staying(impact) or result.get("unfinished") or not closed:
        extent = "is"
    elif verdicts.unasked(what, impact, unconfirmed) or not impact["checked"]:
        extent = "may be"
    elif impact.get("own_clients"):
        return f"{what.cluster} is drained, but its own clients stay; the decision holds"
    else:
        return f"{what.cluster} is {state}"
    # Directly before the expiry, this would read as if the drain were complete by then.
    return f"{what.cluster} {extent} only partly {state}; the decision holds"


def _wait(
    result: DecisionResult, agent: str, spared: str | None, seconds: float, *, delayed: bool
) -> bool:
    """Wait for a drain's writes and closings. Return whether the awaited connections ended."""
    deadline = time.monotonic() + seconds
    result |= wait_for(agent, result, seconds)  # type: ignore[typeddict-item]  # keys of its base
    result["late"] = [name for name in result["late"] if name not in result["confirmed"]]
    for gap in result["unconfirmed"]:
        result["notes"].append(f"could not confirm {gap['cluster']}: {gap['reason']}")
    clusters = [name for name in result["confirmed"] if name != spared]
    counts = drain_connections.wait_for_closing(agent, result, clusters, deadline, delayed=delayed)
    result["connections"] = counts
    result["notes"] += drain_connections.describe(counts, str(result["cluster"]))
    uncounted = any(count["uncounted"] for count in counts.values())
    return not (drain_connections.awaited(counts, delayed=delayed) or (delayed and uncounted))


@click.command()
@cluster_argument
@service_option
@_decision_options
def undrain(*, cluster: str, service: str | None, options: Options) -> None:
    """End a drain or an evacuation.

    A drain of one service and a drain of the whole cluster must be ended separately.
    """
    outcome = submit(DRAIN, cluster, service, UNDRAINED, options)
    drains = [row for row in outcome.before if row["kind"] == DRAIN]
    still = [row for row in drains if row["service"] != service]
    summary = "was not drained" if still == drains else "is no longer drained"
    if service is not None and any(row["service"] is None for row in still):
        summary = "stays drained, because the whole cluster is drained"
    outcome.response["notes"] += _remaining_weights(outcome.before, service)
    _show(outcome, f"{cluster} {summary}", options, still)


def _remaining_weights(decisions: Sequence[DecisionRow], service: str | None) -> list[str]:
    """Name the weights that still reduce the traffic after an undrain, and how to end each."""
    notes: list[str] = []
    for row in decisions:
        applies = service is None or row["service"] in {None, service}
        if row["kind"] == WEIGHT and row["setting"] != FULL_WEIGHT and applies:
            option = f" --service {row['service']}" if row["service"] else ""
            command = f"replicator weight {row['cluster']} {FULL_WEIGHT}{option}"
            notes += (
                f"still in force: {line}; to end it, run `{command}`" for line in in_force([row])
            )
    return notes


@click.command()
@cluster_argument
@click.argument(
    "percent",
    type=percentage,
    help="Percentage of ready endpoints to use, from 0 to 100, such as 25 or 25%.",
)
@service_option
@_decision_options
@click.pass_context
def weight(
    ctx: click.Context, *, cluster: str, percent: int, service: str | None, options: Options
) -> None:
    """Reduce traffic from other clusters by using only a percentage of a cluster's endpoints.

    Lists the services whose clients cannot be moved.
    """
    outcome = submit(WEIGHT, cluster, service, percent, options)
    if percent < FULL_WEIGHT:
        _check_moves(ctx, outcome.response, options.agent, WhatIf(cluster, WEIGHT, service or ""))
    _show(outcome, f"{cluster} has a weight of {percent}%", options)


def _stale_policies(_ctx: click.Context, _parameter: click.Parameter, typed: str) -> list[str]:
    return [policy for policy in STALE_POLICIES if policy.startswith(typed)]


@click.command()
@click.argument("policy", shell_complete=_stale_policies, help=", ".join(STALE_POLICIES))
@service_option
@_decision_options
def stale(*, policy: str, service: str | None, options: Options) -> None:
    """Set how all clusters treat the endpoints of a cluster that stops sending updates."""
    if policy not in SETTINGS[STALE]:
        message = f"unknown stale policy {policy[:40]!r}"
        raise InputError(message, cure=f"choose {', '.join(STALE_POLICIES)}")
    outcome = submit(STALE, None, service, policy, options)
    if policy == "withdraw":
        outcome.response["notes"].append(_WITHDRAWAL_TAKES_NAMES)
    _show(outcome, f"the stale policy is {policy}", options)
