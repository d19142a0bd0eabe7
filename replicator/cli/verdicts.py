"""Decides the exit status of a prediction, a removal and ``drain --wait``. No I/O.

A bad answer exits with 1. One that is good, but lacks a cluster, exits with 3.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from replicator.cli.console.suggestions import service_name
from replicator.cli.impact_members import with_members
from replicator.errors import CheckFailedError, ReplicatorError, UnreachableError
from replicator.formats.impact import EVACUATE, WhatIf
from replicator.reports.diagnosis.coverage import ASK_A_HUB
from replicator.units import listed

if TYPE_CHECKING:
    from replicator.cli.results import DecisionResult, ImpactItem, ImpactResult


def keeps_members(row: ImpactItem) -> bool:
    """Whether a row is only about members that keep their DNS names, as they do by design."""
    has_named_members = bool(row.get("members")) and not row.get("members_lose_names")
    return row["effect"] == "immovable" and has_named_members


def _names(rows: Iterable[ImpactItem]) -> str:
    return listed(sorted({service_name(row) for row in rows}))


def staying(prediction: ImpactResult) -> str:
    """Name the services whose clients stay on the cluster, although they are meant to leave."""
    rows = (row for row in prediction["items"] if row["effect"] in {"stranded", "immovable"})
    return _names(row for row in rows if not keeps_members(row))


def lost(prediction: ImpactResult) -> str:
    """Name the services whose clients have no endpoint after the change."""
    return _names(row for row in prediction["items"] if row["effect"] == "lost")


def unasked(what: WhatIf, prediction: ImpactResult, unconfirmed: Iterable[str] = ()) -> list[str]:
    """Return the clusters whose answer is needed and missing.

    The cluster in question may be dead, unless its own clients are to move.
    """
    missing = {*unconfirmed, *(gap["cluster"] for gap in prediction["unchecked"])}
    return sorted(missing if what.scenario == EVACUATE else missing - {what.cluster})


def prediction_error(
    what: WhatIf, prediction: ImpactResult, unconfirmed: Iterable[str] = ()
) -> ReplicatorError | None:
    """Return why the cluster cannot be stopped without harm to clients; None if it can."""
    if services := lost(prediction):
        message = f"without {what.cluster}, the clients of {services} have no endpoints"
        cure = "start or promote a pod in another cluster"
        return CheckFailedError(message, cure=cure, code="clients_fail")
    if services := _names(row for row in prediction["items"] if row.get("no_backup")):
        message = f"without {what.cluster}, the clients of {services} use pods that fail probes"
        cure = "repair that backup; `replicator explain NAMESPACE/SERVICE` shows its fault"
        return CheckFailedError(message, cure=cure, code="clients_fail")
    if services := staying(prediction):
        message = f"clients of {services} stay on {what.cluster}"
        cure = "the output gives the causes"
        return CheckFailedError(message, cure=cure, code="clients_remain")
    if clusters := unasked(what, prediction, unconfirmed):
        message = f"clients in {listed(clusters)} may still need {what.cluster}"
        return UnreachableError(message, cure=ASK_A_HUB, code="clusters_unchecked")
    return None


def removal_error(what: WhatIf, prediction: ImpactResult) -> ReplicatorError | None:
    """Return why the cluster cannot be removed for good; None if it can.

    A database outlasts a member's outage, but keeps dialling that member until it is removed.
    """
    if services := _names(with_members(prediction["items"])):
        message = f"{what.cluster} runs members of {services}, which peers and clients dial by name"
        cure = "remove them from their database, and then delete their pods"
        return CheckFailedError(message, cure=cure, code="clients_remain")
    return prediction_error(what, prediction)


def wait_error(
    what: WhatIf, drain: DecisionResult, prediction: ImpactResult, *, closed: bool
) -> ReplicatorError | None:
    """Return why ``drain --wait`` cannot vouch for a drain; None if it can.

    ``closed`` means that no connection that it waited for is still open.
    """
    if drain["unfinished"]:
        message = f"the drain applies, but {listed(drain['unfinished'])} did not write it in time"
        return CheckFailedError(message, cure="run `replicator doctor`", code="drain_timeout")
    if not closed:
        message = f"the drain applies, but connections to {what.cluster} may still be open"
        cure = "see the notes; restart the clients whose connections stay"
        return CheckFailedError(message, cure=cure, code="connections_remain")
    if not prediction["checked"]:
        message = "the drain applies, but the agent did not say which clients move"
        return UnreachableError(message, cure="repeat the command", code="clusters_unchecked")
    return prediction_error(what, prediction, (gap["cluster"] for gap in drain["unconfirmed"]))
