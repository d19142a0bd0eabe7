"""Keeps doubtful endpoints in use if the others cannot take their load.

Dead endpoints are avoided without limit. *Doubtful* ones may serve clients: they lose packets, are
in a recovery delay, have never answered, or are on an outdated list. Routing *waives* the doubt if
the rest, further failover tiers included, is too small or times out itself. The rest is too small
if it is less than half of the endpoints that would otherwise be used, with each doubtful one
counted at what it delivers.

For example, 12 pods that lose 70% of probes deliver as much as 3.6, and are left for a backup of 2.
In their recovery delay they count as 6, and are left for 3. A move that congestion prevented is
tried again after two minutes without congestion.

A cluster that pauses for over 3 s looks dead, and is left even if the rest is far too small. In a
surge, one cluster's loss can show before the others' congestion. A backup that accepts every
connection but answers slowly does not look congested, and one that drops SYNs is overloaded by each
retry until probes notice.

The highest loss since the move counts, so that traffic does not swing at the limit.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from replicator.failover.routing.model import (
    HEALTHY,
    Condition,
    Inputs,
    KeptLossy,
    Majority,
    VerdictScope,
    Waived,
)
from replicator.failover.routing.selection import select

type Counts = Mapping[str, int]
"""Numbers of ready endpoints, by cluster."""
type Serving = Mapping[tuple[str, ...], Counts]
"""For each family and port, the endpoints that get its traffic."""
_RECOVERING_PERCENT = 50
"""An endpoint in its recovery delay works now, but may be about to fail again."""
_NEVER_ANSWERED_PERCENT = 20
"""An endpoint that never answered probably serves nobody, but a policy may block only the agent."""


def waivers(inputs: Inputs) -> Iterator[Inputs]:
    """Yield routing inputs that ignore more and more faults, for when healthy pods are too few.

    The first step ignores recovery delays, the wait before pods that answer probes again get
    traffic. The second also ignores packet loss, which hurts clients more, and the third
    uses pods that never answered. A step that changes nothing is skipped.
    """
    for waive in (_without_delays, _without_loss, _as_if_answered):
        waived = {name: waive(condition) for name, condition in inputs.conditions.items()}
        if waived != inputs.conditions:
            inputs = replace(inputs, conditions=waived)
            yield inputs


def without_staleness(inputs: Inputs) -> Inputs:
    """Return routing inputs in which the stale policy ``avoid`` acts like ``keep``."""
    conditions = {
        name: replace(condition, outdated=False) for name, condition in inputs.conditions.items()
    }
    return replace(inputs, conditions=conditions)


def still_waived(inputs: Inputs, waived: Waived) -> Inputs:
    """Return routing inputs in which recovering pods that already get traffic count as healthy.

    After an outage, pods normally wait out a recovery delay. ``waived`` lists the delays that the
    previous route skipped for lack of capacity. Applying them again would make working pods flap.
    """
    if not waived:
        return inputs
    conditions = {
        name: _recovered(condition, condition.probed.recovering & waived.get(name, frozenset()))
        for name, condition in inputs.conditions.items()
    }
    return replace(inputs, conditions=conditions)


def waived_delays(inputs: Inputs, applied: Inputs) -> Waived:
    """Return, by cluster, the recovering parts that get traffic early for lack of capacity.

    A part, such as a zone or node, normally waits out a delay after an outage. ``inputs`` has all
    running delays, and ``applied`` has those that routing kept.
    """
    return {
        name: scopes
        for name, condition in inputs.conditions.items()
        if (scopes := condition.probed.recovering - applied.probed(name).recovering)
    }


def can_take_load(
    inputs: Inputs, tiers: list[list[str]], remaining: Counts, answering: Counts
) -> bool:
    """Whether a port has enough endpoints without the doubtful ones.

    ``remaining`` counts each cluster's endpoints in use without the impaired ones, and
    ``answering`` with them. ``tiers`` lists the clusters in failover order. Half of the full
    capacity is enough.
    """
    left = {name: max(count - remaining.get(name, 0), 0) for name, count in answering.items()}
    if not any(left.values()):
        return True
    needed = sum(
        100 * (answering[name] - count) + _delivered_percent(inputs, name) * count
        for name, count in left.items()
    )
    return 2 * 100 * _with_room(inputs, tiers, remaining) >= needed


def _delivered_percent(inputs: Inputs, cluster: str) -> int:
    condition = inputs.conditions.get(cluster, HEALTHY)
    if condition.probed.lossy:
        return 100 - condition.probed.loss_percent
    if condition.never_answered:
        return _NEVER_ANSWERED_PERCENT
    return 100 if condition.outdated else _RECOVERING_PERCENT


def _with_room(inputs: Inputs, tiers: list[list[str]], remaining: Counts) -> int:
    """Count the ``remaining`` endpoints that are not overloaded and so can take more traffic.

    ``tiers`` lists sets of clusters in failover order. Endpoints in use get equal shares, so if
    pods time out in one cluster, the clusters in the same and all earlier sets count as overloaded
    too.
    """
    count = 0
    for tier in tiers:
        used = remaining.keys() & tier
        is_full = any(inputs.probed(name).congested for name in used)
        count = 0 if is_full else count + sum(remaining[name] for name in used)
    return count


def kept_despite_loss(inputs: Inputs, serving: Serving) -> dict[str, KeptLossy]:
    """Return the clusters that get traffic despite severe packet loss, each with the reason.

    The reason gives the endpoint counts of the port that has the fewest endpoints in other
    clusters.
    """
    lossy = {name for name, condition in inputs.conditions.items() if condition.probed.lossy}
    if not lossy:
        return {}
    kept: dict[str, KeptLossy] = {}
    for counts in serving.values():
        others = sorted(counts.keys() - lossy)
        congested = tuple(name for name in others if inputs.probed(name).congested)
        reason = KeptLossy(sum(counts[name] for name in others), sum(counts.values()), congested)
        for name in counts.keys() & lossy:
            kept[name] = min(reason, kept.get(name, reason))
    return dict(sorted(kept.items()))


def majority_of(
    inputs: Inputs, tiers: list[list[str]], in_use: Counts, usable: Counts
) -> Majority | None:
    """Return the remote cluster whose drain would leave a port under half of its endpoints.

    ``in_use`` counts the endpoints that get the port's traffic now, and ``usable`` those that could
    take over, by cluster. ``tiers`` lists the clusters in failover order.
    """
    total = sum(in_use.values())
    for name, count in in_use.items():
        if 2 * count > total and name != inputs.local:
            takers = select(tiers, usable.keys() - {name}, usable, inputs.policy.min_ready)
            remaining = sum(usable[taker] for taker in takers)
            return Majority(name, remaining, total) if 2 * remaining < total else None
    return None


def _without_delays(condition: Condition) -> Condition:
    """Return a cluster's health with the parts that answer probes again counted as reachable.

    This skips the delay that normally follows an outage. The delay stays where probes are still
    retesting the pods, because some of those could be dead.
    """
    return _recovered(condition, condition.probed.recovering)


def _recovered(condition: Condition, scopes: frozenset[VerdictScope]) -> Condition:
    probed = condition.probed
    if not (back := scopes - probed.unchecked):
        return condition
    kinds = {scope.kind for scope in back}
    recovered = replace(
        probed,
        recovering=probed.recovering - back,
        unreachable=probed.unreachable and "cluster" not in kinds,
        service_unreachable=probed.service_unreachable and "service" not in kinds,
        unreachable_zones=probed.unreachable_zones - {scope.zone for scope in back},
        unreachable_nodes=probed.unreachable_nodes - {scope.node for scope in back},
        unreachable_addresses=probed.unreachable_addresses - {scope.address for scope in back},
    )
    return replace(condition, probed=recovered)


def _without_loss(condition: Condition) -> Condition:
    if not condition.probed.lossy:
        return condition
    return replace(condition, probed=replace(condition.probed, lossy=False))


def _as_if_answered(condition: Condition) -> Condition:
    return replace(condition, never_answered=False) if condition.never_answered else condition
