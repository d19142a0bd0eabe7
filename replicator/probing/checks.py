"""Decides when the nodes and pods of a recovering cluster, zone or service have been retested.

Routing may skip a recovery delay only after that, or traffic would return to pods that are still
dead.
"""

from __future__ import annotations

from replicator.probing.eligibility import Eligibility
from replicator.probing.groups import Group
from replicator.probing.levels import CLUSTER, ENDPOINT, PAUSE_SECONDS, PORT
from replicator.probing.recovery import Phase
from replicator.probing.table import Table

_FIRST_RESULT_SECONDS = 1.5
"""By then the first probe of a dead pod has timed out."""
_VERDICT_SECONDS = 7.0
"""A part that fails for this long without a verdict lacks the evidence, and is not awaited.

Verdicts can take over 5 s, because ``noise`` counts the outage's own timeouts for that long.
"""


def end_checks(table: Table, eligibility: Eligibility, now: float) -> None:
    """End the retest of a recovering cluster, zone, node or service once results are in.

    The retest waits until its nodes and pods answer probes or are marked unreachable. Its entry
    then leaves ``table.unchecked``, which allows routing to send traffic back early.
    """
    if not table.unchecked:
        return
    active = (group for groups in table.active.values() for group in groups)
    unknown = {
        group.level
        for group in active
        if _is_unknown(group, now) and eligibility.may_mark_down(group)
    }
    if unknown - {PORT, ENDPOINT}:
        return
    for group, answered_at in list(table.unchecked.items()):
        wait = _VERDICT_SECONDS if ENDPOINT in unknown else _FIRST_RESULT_SECONDS
        if now - answered_at >= wait or _has_only_paused(group, answered_at):
            del table.unchecked[group]
            table.activate(group)
            table.outdated = True


def _is_unknown(group: Group, now: float) -> bool:
    failing = group.seen.interrupted and now - group.probation_began < _VERDICT_SECONDS
    undecided = (group.on_probation or failing) and group.status.phase is not Phase.SET_ASIDE
    return undecided and not group.under_wider_outage


def _has_only_paused(group: Group, answered_at: float) -> bool:
    """Whether ``group`` is a cluster whose outage was so brief that its pods need no retest.

    A cluster rarely loses single pods in so short a time.
    """
    return group.level is CLUSTER and answered_at - group.outage_began < PAUSE_SECONDS
