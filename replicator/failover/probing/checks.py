"""Decides when the nodes and pods of a recovering cluster, zone or service have been retested.

Routing may skip a recovery delay only after that, or traffic would return to pods that are still
dead.

A verdict on a large cluster or zone rests on a sample of its pods. The leader then tries each
remaining service port once, so a working service that the sample missed ends the verdict. While
more than eight other services there fail without a verdict of their own, the place stays set aside,
for up to 40 s. That keeps clients away from all but the last few dead pods, at the price that the
working service waits too, unless it has no other endpoints.
"""

from math import inf

from replicator.failover.probing.eligibility import Eligibility
from replicator.failover.probing.groups import Group
from replicator.failover.probing.levels import CLUSTER, ENDPOINT, PAUSE_SECONDS, PORT, ZONE
from replicator.failover.probing.outage import is_fully_probed
from replicator.failover.probing.recovery import Phase
from replicator.failover.probing.table import Table

_FIRST_RESULT_SECONDS = 1.5
"""By then the first probe of a dead pod has timed out."""
_VERDICT_SECONDS = 7.0
"""A part that fails for this long without a verdict lacks the evidence, and is not awaited.

Verdicts can take over 5 s, because ``noise`` counts the outage's own timeouts for that long.
"""
_FEW_SERVICES = 8
"""The rate limit does not delay the verdicts of this many failing services."""
_LAST_FEW_SECONDS = 2.0
"""How long the last few of a backlog are awaited, whose probes are usually in flight."""
_BACKLOG_SECONDS = 40.0
"""The longest that the working services of a cluster or zone wait for verdicts on the others."""


def end_checks(table: Table, eligibility: Eligibility, now: float) -> None:
    """End the retest of a recovering cluster, zone, node or service once results are in.

    The retest waits until its nodes and pods answer probes or are marked unreachable. Its entry
    then leaves ``table.unchecked``, which allows routing to send traffic back early.
    """
    if not table.unchecked:
        return
    _find_backlogs(table, eligibility, now)
    active = (group for groups in table.active.values() for group in groups)
    unknown = {
        group.level
        for group in active
        if _is_unknown(group, now) and eligibility.may_mark_down(group)
    }
    if unknown - {PORT, ENDPOINT}:
        return
    for group, answered_at in list(table.unchecked.items()):
        if group in table.backlogged:
            continue
        wait = _VERDICT_SECONDS if ENDPOINT in unknown else _FIRST_RESULT_SECONDS
        if now - answered_at >= wait or _has_only_paused(group, answered_at):
            del table.unchecked[group]
            table.activate(group)
            table.outdated = True


def _find_backlogs(table: Table, eligibility: Eligibility, now: float) -> None:
    """Hold the retest and the recovery of a cluster or zone while many services await a verdict.

    One surviving pod ends the outage of a place. At the rate limit, the verdicts on hundreds of
    dead services then take longer than its recovery delay.
    """
    before = table.backlogged
    table.backlogged = {}
    for place, answered_at in table.unchecked.items():
        if place.level not in {CLUSTER, ZONE} or now - answered_at >= _BACKLOG_SECONDS:
            continue
        awaited = {
            target.kind.service
            for target in place.failing
            if target.seen.accepted_at < answered_at <= target.seen.failed_at
            and not target.is_set_aside()
            if eligibility.may_mark_down(target.groups[-1]) and is_fully_probed(table, target.port)
        }
        long_at = now if len(awaited) > _FEW_SERVICES else before.get(place, -inf)
        if awaited and now - long_at < _LAST_FEW_SECONDS:
            table.backlogged[place] = long_at


def _is_unknown(group: Group, now: float) -> bool:
    failing = group.seen.interrupted and now - group.probation_began < _VERDICT_SECONDS
    undecided = (group.on_probation or failing) and group.status.phase is not Phase.SET_ASIDE
    return undecided and not group.under_wider_outage


def _has_only_paused(group: Group, answered_at: float) -> bool:
    """Whether ``group`` is a cluster whose outage was so brief that its pods need no retest.

    A cluster rarely loses single pods in so short a time.
    """
    return group.level is CLUSTER and answered_at - group.outage_began < PAUSE_SECONDS
