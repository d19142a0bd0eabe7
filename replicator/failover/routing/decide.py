"""Decides which endpoints get a service's traffic. EndpointSlices and xDS only render this.

For each port and address family:

1. Set aside whatever is unreachable, doubtful, drained, weighted 0 or stale under a strict policy.
   Doubts count only if the rest can take the load; see ``capacity``.
2. Choose among the rest by the service's policy. Take further failover tiers before a doubtful
   cluster, and keep them beside it if it is still needed.
3. If no ready endpoint is left, fail open: choose among the best-ranked clusters set aside.
   Terminating endpoints that still serve come before those that are stale or do not answer.
4. Name the fallback: the endpoints that step 2 would choose without the local cluster.
5. Turn the members of a database back on; see ``members``.
6. Leave out the endpoints on which a Service proxy would keep flows; see ``omissions``.

A cluster that is no longer needed stays active for ``FAILBACK_SECONDS``, so that flapping pods
do not move traffic back and forth.

``evaluation`` makes the choice, ``cluster_routes`` applies it to the endpoints, and ``summaries``
describes it. Of the previous route, the choice reads only its :class:`Memory`.
"""

from replicator.failover.routing.capacity import (
    still_waived,
    waived_delays,
    waivers,
    without_staleness,
)
from replicator.failover.routing.cluster_routes import cluster_route
from replicator.failover.routing.evaluation import Evaluation
from replicator.failover.routing.members import with_members, without_removed_members
from replicator.failover.routing.model import (
    Inputs,
    Memory,
    Route,
    Summary,
)
from replicator.failover.routing.omissions import with_omissions
from replicator.failover.routing.summaries import summarize


def route(inputs: Inputs, previous: Summary | None = None, now: float = 0.0) -> Route:
    """Choose the clusters and endpoints that get a service's traffic from this cluster.

    ``previous`` summarizes the last result, so that traffic returns from a failover only after a
    delay. Without ``previous``, traffic returns at once.
    """
    if not inputs.members:
        chosen = _route(inputs, previous, now)
        return with_omissions(inputs, chosen) if inputs.proxied else chosen
    inputs = without_removed_members(inputs)
    return with_members(inputs, _route(inputs, previous, now), previous, now)


def _route(inputs: Inputs, previous: Summary | None, now: float) -> Route:
    memory = Memory() if previous is None else previous.memory
    evaluation, needs_outdated = _beside_stale_clusters(inputs, memory)
    holds = evaluation.hold_for_failback(memory.holds, now)
    evaluation.turn_on_unused_groups()
    if inputs.fallback:
        evaluation.choose_fallback()
    clusters = {name: cluster_route(evaluation, name) for name in sorted(evaluation.ranks)}
    next_memory = Memory(holds, waived_delays(inputs, evaluation.inputs), needs_outdated)
    summary = summarize(inputs, evaluation, clusters, next_memory, previous, now)
    return Route(inputs.key, inputs.local, inputs.policy, clusters, summary)


def _beside_stale_clusters(inputs: Inputs, memory: Memory) -> tuple[Evaluation, bool]:
    """Choose a service's endpoints without the outdated clusters, if the rest can take their load.

    Otherwise they count as healthy. Also return :attr:`Memory.needs_outdated`.
    """
    outdated = {name for name, condition in inputs.conditions.items() if condition.outdated}
    if not outdated:
        return _within_capacity(inputs, memory), False
    keeping = _within_capacity(without_staleness(inputs), memory)
    if memory.needs_outdated:
        # Probes may show nothing wrong there, so each further attempt would only hurt clients.
        return keeping, True
    avoiding = _within_capacity(inputs, memory)
    # A stale cluster probably works, so it is not exchanged for one that is known to be impaired.
    is_clean = avoiding.active.isdisjoint(outdated | avoiding.faults.keys())
    added = avoiding.active - keeping.active
    is_clean = is_clean and not any(inputs.probed(name).doubted for name in added)
    if is_clean and avoiding.make_room(keeping.serving):
        return avoiding, False
    had_left = not outdated.isdisjoint(memory.left_as_stale)
    is_overloaded = any(inputs.probed(name).congested for name in memory.in_use)
    return keeping, had_left and is_overloaded


def _within_capacity(inputs: Inputs, memory: Memory) -> Evaluation:
    """Choose a service's endpoints so that avoiding impaired ones does not overload the rest.

    Doubtful endpoints are avoided only if the others can take the load.
    """
    as_before = still_waived(inputs, memory.waived)
    variants = as_before, *waivers(as_before)
    evaluations = [Evaluation(variant, memory.in_use) for variant in variants]
    unwaived = evaluations[0] if as_before is inputs else Evaluation(inputs, memory.in_use)
    *stricter, lenient = evaluations
    sufficient = lenient  # It tolerates every fault that it can, so it always has room.
    for evaluation in stricter:
        if evaluation.make_room(lenient.serving):
            sufficient = evaluation
            break
    if unwaived.faults or unwaived.outages.remaining:
        sufficient.add_clean_clusters(unwaived)
    return sufficient
