"""``impact``: asks every reachable cluster what its clients would see if a cluster went down."""

import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from textwrap import wrap
from typing import TYPE_CHECKING

import click

from replicator.cli import left_behind
from replicator.cli.all_agents import ask_each
from replicator.cli.cluster_names import recognizing_zones
from replicator.cli.console.options import (
    agent_option,
    format_option,
    known_clusters,
    service_option,
)
from replicator.cli.console.output import (
    PEOPLE,
    Format,
    connect,
    say,
    selection,
    show_document,
    table,
)
from replicator.cli.console.policy_check import policies_json
from replicator.cli.console.suggestions import service_name, suggesting_services
from replicator.cli.impact_members import (
    answering_members,
    losing_names,
    lost_name_notes,
    majority_notes,
)
from replicator.cli.impact_policies import check_moves, show_moves
from replicator.cli.own_clients import own_client_notes, own_clients
from replicator.cli.verdicts import prediction_error
from replicator.errors import CheckFailedError, ReplicatorError
from replicator.formats.impact import DRAIN, EVACUATE, OUTAGE, SELECTOR_CAUSE, WhatIf
from replicator.formats.routing import FamilyState
from replicator.reports.api.client import nonsense
from replicator.reports.diagnosis.family_findings import cannot_check, never_accepted
from replicator.units import listed, plural

if TYPE_CHECKING:
    from replicator.cli.results import ImpactItem, ImpactResult, Unmoved
    from replicator.reports.diagnosis.coverage import Unchecked

    Predictions = Mapping[str, tuple[list[ImpactItem], bool] | ReplicatorError]
    """Each cluster's result of :func:`impact_at`."""

_EFFECTS = {
    "lost": "would have no endpoints",
    "stranded": "would stay on the drained cluster, because no other cluster can take over",
    "immovable": "would keep clients on the cluster",
    "rounded": "would keep all endpoints, because a weight rounds up",
    "below_min_ready": "would fall below min-ready",
    "moved": "would move",
}
_FATAL = ("lost", "stranded")
_CAUSES = {
    "stranded": "no other cluster takes their traffic",
    "immovable": SELECTOR_CAUSE,
    "rounded": "the weight rounds up to all of the cluster's endpoints",
}
"""Why clients stay, for the rows that give no cause."""
_TITLES = ("SERVICE", "CLIENTS IN", "VIA", "EFFECT", "NOW", "AFTERWARDS", "READY/MIN")
_MOST_PAGES = 10_000
_WIDTH = 80
_POLL_SECONDS = 0.5
_MOST_POLLS = 20


def impact_at(agent: str, cluster: str, what: WhatIf) -> tuple[list[ImpactItem], bool]:
    """Return one cluster's affected services, and whether its failover would be automatic.

    An empty ``cluster`` is that of the agent.
    """
    client = connect(agent, cluster or None)
    after = ""
    rows: list[ImpactItem] = []
    for _ in range(_MOST_PAGES):
        query = what._asdict() | {"last": int(what.last), "after": after}
        page = client.impact(query)
        try:
            impacts: list[ImpactItem] = [{**row, "clients_in": cluster} for row in page["items"]]
            for row in impacts:
                _order(row)
                _cells(row)
                _endpoints([row])
                majority_notes([row])
                _probe_notes([row])
                _family_notes([row])
            rows += impacts
            if page["next"] is None:
                return rows, bool(page["automatic"])
        except (KeyError, TypeError, ValueError) as error:
            raise nonsense(cluster, f"{error!r:.100}") from error
        after = str(page["next"])
    raise nonsense(cluster, "the list does not end")


def _let_writes_finish(agent: str, cluster: str, what: WhatIf) -> None:
    """Wait while a cluster's rerouting advances, because a prediction competes with it for CPU."""
    client = connect(agent, cluster)
    before = None
    query = {"cluster": what.cluster, "service": what.service, "order": 0}
    for _ in range(_MOST_POLLS):
        pending = client.drain_progress(query).get("pending")
        if not pending or pending == before:
            return
        before = pending
        time.sleep(_POLL_SECONDS)


def _predictions(agent: str, what: WhatIf, *, decided: bool) -> Predictions:
    """Ask the agent itself, whose error is raised, and then the other clusters with clients."""

    def ask(name: str) -> tuple[list[ImpactItem], bool]:
        if decided:
            _let_writes_finish(agent, name, what)
        return impact_at(agent, name, what)

    rows = connect(agent).items("clusters")
    local = {str(row["cluster"]): ask(row["cluster"]) for row in rows if row["self"]}
    down = what.cluster if what.scenario == OUTAGE else None
    others = (str(row["cluster"]) for row in rows if not row["self"] and row["cluster"] != down)
    return {**local, **ask_each(others, ask)}


def predict(agent: str, what: WhatIf, *, decided: bool = False) -> ImpactResult:
    """Collect the impact on the clients of every cluster that responds.

    ``decided`` means that the clusters are already applying the change.
    """
    selection(what.service or None, what.cluster)
    result = result_of(what, _predictions(agent, what, decided=decided))
    if what.scenario == DRAIN and what.cluster in result["checked"]:
        with suppress(ReplicatorError):  # The result then says that they are unknown.
            rows, _ = impact_at(agent, what.cluster, WhatIf(what.cluster, EVACUATE, what.service))
            result["own_clients"] = own_clients(rows)
    return result


def result_of(what: WhatIf, predictions: Predictions) -> ImpactResult:
    """Combine the clusters' predictions."""
    items: list[ImpactItem] = []
    unchecked: list[Unchecked] = []
    checked = list[str]()
    manual = list[str]()
    for name, answer in predictions.items():
        if isinstance(answer, ReplicatorError):
            unchecked.append({"cluster": name, "reason": answer.message})
            continue
        rows, automatic = answer
        items += rows
        checked += [] if name == what.cluster and what.scenario == OUTAGE else [name]
        manual += [name] if rows and not automatic and what.scenario == OUTAGE else []
    result: ImpactResult = {
        "cluster": what.cluster,
        "scenario": what.scenario,
        "items": sorted(items, key=_order),
        "lost": sorted({service_name(row) for row in items if row["effect"] in _FATAL}),
        "unmoved": _unmoved(items),
        "checked": sorted(checked),
        "unchecked": unchecked,
        "complete": not unchecked,
        "no_automatic_failover": sorted(manual),
    }
    if what.scenario == DRAIN:
        result["own_clients"] = None
    return result


def _cause(row: ImpactItem) -> str:
    return str(row.get("cause") or _CAUSES[row["effect"]])


def _unmoved(items: list[ImpactItem]) -> list[Unmoved]:
    """Return each service whose clients in one cluster would stay, with the cause."""
    stay = {
        (service_name(row), row["clients_in"], row["effect"], _cause(row))
        for row in items
        if row["effect"] in _CAUSES
    }
    return [
        {"service": service, "clients_in": place, "effect": effect, "cause": cause}
        for service, place, effect, cause in sorted(stay)
    ]


def unmoved_notes(unmoved: list[Unmoved], cluster: str) -> list[str]:
    """Describe the clients that stay on ``cluster``, with one line for each cause and place."""
    groups: dict[tuple[str, str, str], list[str]] = {}
    for row in unmoved:
        # xDS applies a weight exactly, so its clients do move.
        who = (
            "HTTP discovery and EndpointSlice clients" if row["effect"] == "rounded" else "clients"
        )
        groups.setdefault((who, row["clients_in"], row["cause"]), []).append(row["service"])
    return [
        f"cannot move the local {who} of {', '.join(names)}: {cause}"
        if place == cluster
        else f"cannot move the {who} of {', '.join(names)} in {place}: {cause}"
        for (who, place, cause), names in groups.items()
    ]


def _order(row: ImpactItem) -> tuple[int, str, str]:
    return list(_EFFECTS).index(row["effect"]), service_name(row), row["clients_in"]


def _cells(row: ImpactItem) -> list[str]:
    routes = (",".join(row[when]) or "-" for when in ("before", "after"))
    about = service_name(row), row["clients_in"], str(row["output"]), row["effect"]
    return [*about, *routes, f"{row['ready']}/{row['min_ready']}"]


def report(ctx: click.Context, agent: str, what: WhatIf, output: Format) -> None:
    """Print the prediction. Raises an error unless it is complete and good."""
    client = connect(agent)
    with suggesting_services(client, what.service), recognizing_zones(client, what.cluster):
        prediction = predict(agent, what)
    checked = prediction["checked"]
    prediction["left_behind"] = left_behind.find(agent, checked, what.cluster, what.service)
    policies = check_moves(ctx, agent, prediction["items"])
    if output in PEOPLE:
        _print(prediction, output)
        show_moves(policies, complete=output is Format.WIDE)
    else:
        show_document({**prediction, **policies_json(policies)}, output)
    if policies and (blocking := [row.policy for row in policies.blocking if row.certain]):
        message = f"NetworkPolicies keep clients from following: {listed(blocking)}"
        raise CheckFailedError(message, cure="add the rules in the output", code="clients_fail")
    if error := prediction_error(what, prediction):
        raise error


def _groups(items: list[ImpactItem]) -> list[list[ImpactItem]]:
    """Group the rows of services that change in the same way for the same clients, in order."""
    by_service: dict[tuple[str, tuple[str, ...]], list[ImpactItem]] = {}
    for row in items:
        service, _, *change, counts = _cells(row)
        change.append(counts if row["effect"] == "below_min_ready" else "")
        change += row.get("cause", ""), answering_members(row)
        by_service.setdefault((service, tuple(change)), []).append(row)
    groups: dict[object, list[ImpactItem]] = {}
    for (_, same), rows in by_service.items():
        groups.setdefault((same, *(row["clients_in"] for row in rows)), []).extend(rows)
    return list(groups.values())


def _endpoints(rows: list[ImpactItem]) -> str:
    """Describe how many ready endpoints each service of a group would have."""
    if members := answering_members(rows[0]):
        return members
    fewest, most = (pick(int(row["ready"]) for row in rows) for pick in (min, max))
    text = ("" if fewest == most else f"{fewest} to ") + plural(most, "ready endpoint")
    short = rows[0]["effect"] == "below_min_ready"
    return f"{text}, min-ready {rows[0]['min_ready']}" if short else text


def _print_group(rows: list[ImpactItem]) -> None:
    first = rows[0]
    clients = ", ".join(dict.fromkeys(row["clients_in"] for row in rows))
    after = ", ".join(first["after"])
    if after:
        after += f" ({_endpoints(rows)})"
    lines = {
        f"{first['effect']}: ": ", ".join(dict.fromkeys(map(service_name, rows))),
        "  clients in: ": f"{clients} (via {first['output']})",
        "  now:        ": ", ".join(first["before"]) or "no endpoints",
        "  afterwards: ": after or "no endpoints",
    }
    if first["effect"] == "immovable" or "cause" in first:
        lines["  because:    "] = _cause(first)
    say("")
    for label, text in lines.items():
        parts = wrap(text, _WIDTH - len(label), break_long_words=False, break_on_hyphens=False)
        for number, part in enumerate(parts):
            say((" " * len(label) if number else label) + part)


def _print_table(prediction: ImpactResult) -> None:
    table(_TITLES, [_cells(row) for row in prediction["items"]])
    for note in unmoved_notes(prediction["unmoved"], prediction["cluster"]):
        say(note)


def _probe_notes(items: list[ImpactItem]) -> list[str]:
    """Name the services that would depend on a cluster in which they fail probes."""
    groups: dict[tuple[str, str], dict[str, None]] = {}
    for row in items:
        doubts = row.get("unverified_families", ())
        explained = {doubt["cluster"] for doubt in doubts if not doubt["other_failures"]}
        for cluster in set(row.get("failing_probes", ())) - explained:
            groups.setdefault((row["clients_in"], str(cluster)), {})[service_name(row)] = None
    return [
        f"Probes from {place} to {', '.join(names)} in {cluster} fail, so clients may fail there "
        "too. Run `replicator doctor`."
        for (place, cluster), names in sorted(groups.items())
    ]


def _family_notes(items: list[ImpactItem]) -> list[str]:
    """Name the IP families in which clients would go where no probe has been accepted."""
    groups: dict[tuple[str, ...], dict[str, None]] = {}
    for row in items:
        for doubt in row.get("unverified_families", ()):
            about = row["clients_in"], doubt["cluster"], doubt["family"], doubt["state"]
            groups.setdefault(tuple(map(str, about)), {})[service_name(row)] = None
    notes = []
    for (place, cluster, family, state), names in sorted(groups.items()):
        if state == FamilyState.UNCHECKED:
            notes.append(f"Warning: {cannot_check(family, f'the agent of {place}')}.")
            continue
        fault = never_accepted(f"{listed(list(names))} in {cluster}", family, state, place)
        step = (
            "Check again in 15 s" if state == FamilyState.UNDECIDED else "Run `replicator doctor`"
        )
        notes.append(f"Warning: {fault}, so {family} clients may fail there. {step}.")
    return list(dict.fromkeys(notes))


def _print(prediction: ImpactResult, output: Format) -> None:
    items = prediction["items"]
    counts = Counter(effect for effect, _ in {(row["effect"], service_name(row)) for row in items})
    for effect, sentence in _EFFECTS.items():
        if counts[effect]:
            say(f"{plural(counts[effect], 'service')} {sentence}.")
    if items and output is Format.WIDE:
        _print_table(prediction)
    elif items:
        for rows in _groups(items):
            _print_group(rows)
        if prediction["no_automatic_failover"] or prediction["unchecked"]:
            say("")
    elif prediction["checked"]:
        say(f"No traffic would move for clients in {', '.join(prediction['checked'])}.")
    _print_doubts(prediction)


def _print_doubts(prediction: ImpactResult) -> None:
    cluster = prediction["cluster"]
    for note in own_client_notes(prediction.get("own_clients", []), cluster):
        say(f"Note: {note}.")
    lost_names = lost_name_notes(losing_names(prediction), cluster)
    for note in (*lost_names, *majority_notes(prediction["items"])):
        say(f"Warning: {note}.")
    for _, notice in left_behind.notices(prediction.get("left_behind", [])):
        say(f"Warning: {notice.message}; {notice.cure}.")
    for note in (*_probe_notes(prediction["items"]), *_family_notes(prediction["items"])):
        say(note)
    if manual := ", ".join(prediction["no_automatic_failover"]):
        say(f"Probes from {manual} have not verified {cluster}, so failover may need a drain.")
    for gap in prediction["unchecked"]:
        say(f"Could not check {gap['cluster']}: {gap['reason']}")
    if prediction["unchecked"] and (checked := len(prediction["checked"])):
        total = checked + len(prediction["unchecked"])
        say(f"This covers only {checked} of {total} clusters; the others may lose services.")


@click.command()
@click.argument("cluster", shell_complete=known_clusters, help="The cluster to assume is down.")
@service_option
@agent_option
@format_option
@click.pass_context
def impact(
    ctx: click.Context, cluster: str, service: str | None, agent: str, output: Format
) -> None:
    """Show what clients in the other clusters would see if a cluster went down.

    Lists the services that would have no endpoints, fall below min-ready, or move, and where their
    traffic would go. Services with the same change are grouped; -o wide lists each one. Changes
    nothing. With --context, also checks that cluster's NetworkPolicies.

    Exits 1 if clients would fail or stay on the cluster, and otherwise 3 if another cluster could
    not be asked.
    """
    report(ctx, agent, WhatIf(cluster, OUTAGE, service or ""), output)
