"""Chooses which pod and port to probe in order to test a cluster, zone, node or service."""

from collections.abc import Callable, Iterable, Iterator
from heapq import nlargest
from itertools import chain, cycle, islice
from math import inf

from replicator.failover.probing.groups import Group, Target
from replicator.failover.probing.levels import ENDPOINT, REST_SECONDS, TICK_SECONDS
from replicator.failover.probing.series import Series
from replicator.failover.probing.table import Table

_CANDIDATES = 16
"""Bounds the work of choosing one target in a large group. Empirical."""
SEARCH_SIZE = 96
"""Finds a surviving twentieth of a place's pods 99% of the time, if they are spread at random."""
EARLY_SECONDS = 0.002
"""Ticks are not exact."""


def final_probe_time(seen: Series) -> float:
    """Return when to send the last probe before a failing service or endpoint is marked down."""
    return seen.failing_since + ENDPOINT.outage - TICK_SECONDS - EARLY_SECONDS


def is_backed_off(target: Target, now: float, required_failures: int) -> bool:
    """Whether probes of a pod's port that does not answer must pause for now.

    The port gets ``required_failures`` probes, one more just before the pod would be marked down,
    and from then on one every :data:`REST_SECONDS`.
    """
    seen = target.seen
    if seen.unanswered < required_failures or target.expected_back:
        return False
    if seen.probed_at < final_probe_time(seen):
        return now < final_probe_time(seen)
    return now - seen.probed_at < REST_SECONDS - EARLY_SECONDS


def best_target(table: Table, group: Group, rested: Callable[[Target], bool]) -> Target | None:
    """Choose the pod and port at which to probe a cluster, zone, node, service, port or pod.

    Only ``rested`` ones that vouch for the group qualify. A pod that is likely to accept is
    preferred, because one success disproves an outage. If ``group`` is already marked down, its
    pods take turns with those that answered last.
    """

    def allowed(target: Target) -> bool:
        return rested(target) and table.vouches(target, group)

    if group.status.down:
        group.favoured = group.favoured or _last_to_answer(group)
        if (target := next(group.favoured, None)) and target.published and allowed(target):
            return target
    if group.status.down or table.all_fail(group):
        return next(filter(allowed, group.targets.turns(_CANDIDATES)), None)
    candidates = chain(group.targets.turns(_CANDIDATES), [group.last] if group.last else [])
    if not group.seen.failures and not group.overdue:
        return _first_live(filter(allowed, candidates))
    return min(
        filter(allowed, candidates),
        key=lambda candidate: _failure_rank(candidate, group),
        default=None,
    )


def _last_to_answer(group: Group) -> Iterator[Target | None]:
    """Give every second turn to the pods that worked until an outage, if others were dead by then.

    A few working pods among thousands of dead ones would otherwise wait minutes for their turn.
    """
    working = [
        target for target in group.targets if target.seen.failing_since >= group.seen.accepted_at
    ]
    if len(working) == len(group.targets):
        return iter(())
    answered = (target for target in working if target.seen.accepted_at > -inf)
    latest = nlargest(_CANDIDATES, answered, key=lambda target: target.seen.accepted_at)
    return cycle([turn for target in latest for turn in (target, None)])


def _first_live(candidates: Iterable[Target]) -> Target | None:
    """Return the first pod port whose last probe did not fail, preferably one that is routed to.

    A dead pod tells nothing about a zone or node that seems to work, and a pod that routing already
    avoids as unreachable tells little.
    """
    set_aside = None
    for target in candidates:
        if not target.seen.failures:
            if not target.is_set_aside():
                return target
            set_aside = set_aside or target
    return set_aside


def _failure_rank(target: Target, asking: Group) -> tuple[bool, int, int]:
    """Return a sort key that puts first the pod ports that are most likely to accept a probe.

    A pod ranks later if its zone, node or service, other than ``asking``, has unanswered probes.
    That spreads the probes over zones, nodes and services.
    """
    waiting = sum(group.seen.unanswered > 0 for group in target.groups[1:] if group is not asking)
    return target.is_set_aside(), target.seen.failures, waiting + target.seen.unanswered


def search(place: Group) -> Iterator[Target]:
    """Return a varied sample of pods to probe before a zone or cluster is marked down.

    One pod of each zone comes first, then one of each node and service port, and then any others.
    """
    untried = [target for target in place.targets if not target.seen.unanswered]
    by_zone = {target.zone: target for target in untried}
    by_host = {target.host: target for target in untried}
    by_port = {target.port: target for target in untried}
    varied = dict.fromkeys(
        chain(
            [place.last] if place.last else [],
            by_zone.values(),
            islice(by_host.values(), SEARCH_SIZE // 2),
            by_port.values(),
            untried,
        )
    )
    return iter(list(varied)[:SEARCH_SIZE])
