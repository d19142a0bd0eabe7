"""Describes a route for reports. Nothing here affects which endpoints get traffic."""

from collections.abc import Mapping

from clusters.policy import Affinity
from replicator.failover.routing.capacity import (
    kept_despite_loss,
)
from replicator.failover.routing.demands import providers_of
from replicator.failover.routing.evaluation import Evaluation
from replicator.failover.routing.model import (
    ClusterRoute,
    Inputs,
    Memory,
    Reason,
    RouteOutcome,
    Summary,
)
from replicator.failover.routing.ranks import (
    NEVER_USED,
    Rank,
)
from replicator.failover.routing.reasons import PARTIAL_REASONS


def summarize(
    inputs: Inputs,
    evaluation: Evaluation,
    clusters: Mapping[str, ClusterRoute],
    memory: Memory,
    previous: Summary | None,
    now: float,
) -> Summary:
    """Return which clusters get a service's traffic and why, and since when."""
    outcome, causes = _outcome(evaluation)
    kept_lossy = kept_despite_loss(inputs, evaluation.serving)
    if outcome is RouteOutcome.FAILOVER and kept_lossy:
        causes = dict(sorted((dict.fromkeys(kept_lossy, Reason.PACKET_LOSS) | causes).items()))
    active = tuple(sorted(evaluation.active))
    standby = tuple(name for name in clusters if clusters[name].reason is Reason.NOT_NEEDED)
    reserves, unfit = _reserves(evaluation, clusters.keys() - {*active, *standby})
    outages = evaluation.outages
    has_local_outage = inputs.local in outages.remaining
    zones = {name: outages.zones[name] for name in _with_cause(causes, Reason.ZONE_UNREACHABLE)}
    since = now
    failing_since = None
    if previous is not None:
        before = previous.outcome, previous.active, previous.causes, previous.zones
        if before == (outcome, active, causes, zones):
            since = previous.since
        if not active:
            failing_since = now if previous.active else previous.failing_since
    return Summary(
        outcome,
        active,
        causes,
        below_min_ready=evaluation.below_min_ready or not active,
        since=since,
        failing_since=failing_since,
        emptied={} if previous is None else _emptied(inputs, previous, now),
        zones=zones,
        nodes={name: outages.nodes[name] for name in _with_cause(causes, Reason.NODE_UNREACHABLE)},
        still_listed=has_local_outage and inputs.conditions[inputs.local].always_listed,
        standby=standby,
        providers=providers_of(inputs, evaluation.demands),
        kept_lossy=kept_lossy,
        majority=evaluation.majority(),
        reserves=reserves,
        unfit=unfit,
        writer=inputs.writer,
        prefers_remote=inputs.policy.affinity is Affinity.REMOTE,
        memory=memory.with_clients_in(active, causes),
    )


def _with_cause(causes: Mapping[str, Reason], reason: Reason) -> list[str]:
    return [name for name, cause in causes.items() if cause is reason]


def _emptied(inputs: Inputs, previous: Summary, now: float) -> dict[str, float]:
    """Return since when the clusters that had ready endpoints have had none."""
    return {
        name: previous.emptied.get(name, now)
        for name in (*previous.active, *previous.standby, *previous.emptied)
        if name not in inputs.endpoints or not inputs.endpoints[name].ready
    }


def _reserves(evaluation: Evaluation, unused: set[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return which of these clusters could take over, and which permitted ones could not."""
    permitted = sorted(name for name in unused if evaluation.faults.get(name) not in NEVER_USED)
    reserves = tuple(
        name
        for name in permitted
        if evaluation.ranks[name] < Rank.UNCONFIRMED
        and any(name in demand.ready for demand in evaluation.demands)
    )
    return reserves, tuple(name for name in permitted if name not in reserves)


def _deciding_faults(evaluation: Evaluation) -> dict[str, Reason]:
    """Return the faults of the clusters that are used, or were passed over for that fault."""
    inputs = evaluation.inputs
    faults = evaluation.faults
    relevant = evaluation.wanted | evaluation.considered | evaluation.active
    causes = {name: faults[name] for name in relevant & faults.keys()}
    for name in causes.keys() & evaluation.outages.remaining.keys():
        # A cause names the widest outage, which need not be that of the best endpoint.
        if causes[name] in PARTIAL_REASONS:
            causes[name] = evaluation.outages.cause(name)
    for name in causes.keys() - evaluation.active:
        # Traffic would not return even if the cluster recovered.
        if inputs.conditions[name].drained:
            causes[name] = Reason.DRAINED
    return causes


def _outcome(evaluation: Evaluation) -> tuple[RouteOutcome, dict[str, Reason]]:
    """Return whether traffic is normal or has failed over, and which clusters cause that."""
    inputs = evaluation.inputs
    faults = evaluation.faults
    if not evaluation.active:
        causes = dict.fromkeys(evaluation.ranks, Reason.NO_READY_ENDPOINTS)
        causes |= {**inputs.unusable, **faults}
        return RouteOutcome.NO_ENDPOINTS, dict(sorted(causes.items()))
    causes = _deciding_faults(evaluation)
    for name in evaluation.active:
        if evaluation.reason_for_use(name) is Reason.TERMINATING:
            causes.setdefault(name, Reason.TERMINATING)
    for name in evaluation.outages.remaining.keys() & (evaluation.wanted | evaluation.active):
        causes.setdefault(name, evaluation.outages.cause(name))
    prefers_local = inputs.policy.affinity is Affinity.LOCAL and inputs.expects_local
    if prefers_local and evaluation.wanted - {inputs.local}:
        has_some_local = inputs.local in evaluation.wanted
        shortage = Reason.BELOW_MIN_READY if has_some_local else Reason.NO_READY_ENDPOINTS
        causes.setdefault(inputs.local, shortage)
    purposes = {evaluation.reason_for_use(name) for name in evaluation.active}
    outcome = RouteOutcome.NORMAL
    if evaluation.terminating or not evaluation.active.isdisjoint(faults):
        outcome = RouteOutcome.LAST_RESORT
    elif causes or not purposes.isdisjoint((Reason.FAILOVER, Reason.RECOVERING)):
        outcome = RouteOutcome.FAILOVER
    return outcome, dict(sorted(causes.items()))
