"""Keeps lossy or recovering endpoints in use if the others cannot take their load.

What does not answer is avoided without limit. Packet loss and recovery delays concern endpoints
that serve clients, so routing *waives* them if the rest, further failover tiers included, is too
small or times out itself. The rest is too small if it is less than half of the endpoints that would
otherwise be used, with each impaired one counted at what it delivers.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from replicator.routing.model import (
    HEALTHY,
    Condition,
    Inputs,
    KeptLossy,
    Majority,
    VerdictScope,
    Waived,
)
from replicator.routing.selection import select

Counts = Mapping[str, int]
"""Numbers of ready endpoints, by cluster."""
Serving = Mapping[tuple[str, ...], Counts]
"""For each family and port, the endpoints that get its traffic."""
_RECOVERING_PERCENT = 50
"""An endpoint in its recovery delay works now, but may be about to fail again."""


def waivers(inputs: Inputs) -> Iterator[Inputs]:
    """Yield more lenient routing inputs: without recovery delays, then without packet loss too.

    A step that changes nothing is skipped. Delays go first, because a recovering endpoint serves
    its clients better than a lossy one.
    """
    for waive in (_without_delays, _without_loss):
        waived = {name: waive(condition) for name, condition in inputs.conditions.items()}
        if waived != inputs.conditions:
            inputs = replace(inputs, conditions=waived)
            yield inputs


def still_waived(inputs: Inputs, waived: Waived) -> Inputs:
    """Return the inputs without the recovery delays that the previous route already skipped.

    Working endpoints would otherwise be turned on and off.
    """
    if not waived:
        return inputs
    conditions = {
        name: _recovered(condition, condition.recovering & waived.get(name, frozenset()))
        for name, condition in inputs.conditions.items()
    }
    return replace(inputs, conditions=conditions)


def waived_delays(inputs: Inputs, applied: Inputs) -> Waived:
    """Return the recovery delays that routing skipped: those in ``inputs`` but not ``applied``."""
    return {
        name: scopes
        for name, condition in inputs.conditions.items()
        if (scopes := condition.recovering - applied.conditions[name].recovering)
    }


def can_take_load(
    inputs: Inputs, tiers: list[list[str]], remaining: Counts, answering: Counts
) -> bool:
    """Whether the ``remaining`` endpoints have capacity if lossy or recovering ones are off.

    ``answering`` counts the endpoints that would be in use with those.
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
    return 100 - condition.loss_percent if condition.lossy else _RECOVERING_PERCENT


def _with_room(inputs: Inputs, tiers: list[list[str]], remaining: Counts) -> int:
    """Count the endpoints that can take more traffic.

    Endpoints in use get equal shares, so a congested cluster shows that its tier and the earlier
    ones are full. Only a later tier relieves them.
    """
    count = 0
    for tier in tiers:
        used = remaining.keys() & tier
        is_full = any(inputs.conditions.get(name, HEALTHY).congested for name in used)
        count = 0 if is_full else count + sum(remaining[name] for name in used)
    return count


def kept_despite_loss(inputs: Inputs, serving: Serving) -> dict[str, KeptLossy]:
    """Return the clusters that get traffic despite severe packet loss, each with the reason.

    The reason is that of the port with the fewest other endpoints.
    """
    lossy = {name for name, condition in inputs.conditions.items() if condition.lossy}
    kept: dict[str, KeptLossy] = {}
    for counts in serving.values() if lossy else ():
        others = sorted(counts.keys() - lossy)
        congested = tuple(name for name in others if inputs.conditions.get(name, HEALTHY).congested)
        reason = KeptLossy(sum(counts[name] for name in others), sum(counts.values()), congested)
        for name in counts.keys() & lossy:
            kept[name] = min(reason, kept.get(name, reason))
    return dict(sorted(kept.items()))


def majority_of(
    inputs: Inputs, tiers: list[list[str]], in_use: Counts, usable: Counts
) -> Majority | None:
    """Return the remote cluster whose drain would leave a port under half of its endpoints.

    ``usable`` are the endpoints of every cluster that could take over.
    """
    total = sum(in_use.values())
    for name, count in in_use.items():
        if 2 * count > total and name != inputs.local:
            takers = select(tiers, usable.keys() - {name}, usable, inputs.policy.min_ready)
            remaining = sum(usable[taker] for taker in takers)
            return Majority(name, remaining, total) if 2 * remaining < total else None
    return None


def _without_delays(condition: Condition) -> Condition:
    """Return a cluster's condition as if its recovery delays were over.

    A delay stays where probes are still retesting the pods, some of which may be dead.
    """
    return _recovered(condition, condition.recovering)


def _recovered(condition: Condition, scopes: frozenset[VerdictScope]) -> Condition:
    if not (back := scopes - condition.unchecked):
        return condition
    kinds = {scope.kind for scope in back}
    return replace(
        condition,
        recovering=condition.recovering - back,
        unreachable=condition.unreachable and "cluster" not in kinds,
        service_unreachable=condition.service_unreachable and "service" not in kinds,
        unreachable_zones=condition.unreachable_zones - {scope.zone for scope in back},
        unreachable_nodes=condition.unreachable_nodes - {scope.node for scope in back},
        unreachable_addresses=condition.unreachable_addresses - {scope.address for scope in back},
    )


def _without_loss(condition: Condition) -> Condition:
    return replace(condition, lossy=False) if condition.lossy else condition
