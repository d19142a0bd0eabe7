"""Orders and prioritizes a service's writes so that traffic moves without a gap."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from enum import Enum, auto

from clusters.model import ChangeOp, Manifest, Priority, SliceChange
from clusters.names import LABEL_SOURCE_CLUSTER, source_cluster_of, text_of
from replicator.controllers.own_slices import OwnSlice, ready_addresses, serving_addresses
from replicator.routing.model import Reason, Route, State
from replicator.routing.reasons import UNREACHABLE_REASONS
from replicator.routing.selection import spread

_LAST_RESORT = UNREACHABLE_REASONS | {Reason.ZERO_WEIGHT, Reason.DRAINED, Reason.STALE}
_MAY_WORK = {
    Reason.DRAINED,
    Reason.ZERO_WEIGHT,
    Reason.STALE,
    Reason.WITHDRAWN,
    Reason.NOT_LISTED,
    Reason.NOT_NEEDED,
    Reason.PACKET_LOSS,
}
_DEAD = UNREACHABLE_REASONS | {
    Reason.STALE,
    Reason.WITHDRAWN,
    Reason.NO_READY_ENDPOINTS,
    Reason.TERMINATING,
}


class _Effect(Enum):
    """The effect of a slice write on the traffic."""

    TURNS_ON = auto()
    REPLACES_PODS = auto()
    """Turns endpoints on, but adds no capacity, in a slice that keeps serving without the write."""
    MOVES_WITHIN = auto()
    """Both turns endpoints on and moves traffic off others, as for a new pod and a dead zone."""
    MOVES_OFF = auto()
    """Takes endpoints that are in use away from a cluster or a part of it that is set aside."""
    ADDS_FALLBACK = auto()
    OTHER = auto()


def ordered(
    changes: Sequence[SliceChange],
    route: Route,
    slices: Sequence[OwnSlice],
    *,
    writes_local: bool,
    impaired: Collection[str] = (),
) -> list[SliceChange]:
    """Put the writes that turn endpoints on before all other slice writes, and set priorities.

    ``slices`` are the output's existing slices. ``writes_local`` is false if Kubernetes supplies
    the local endpoints. Writes of other kinds keep their places. A new fallback is written before
    the old one is removed; neither write is urgent while clients have a ready endpoint.
    A failover does not wait for the rollouts of other clusters, of which there may be many.
    Leaving pods that may still work does, because it could move their clients to deleted ones.
    The ``impaired`` clusters have a dead zone, whose former pods an outdated slice may still list.
    """
    if not slices or not changes:
        return list(changes)
    existing = {one.manifest["metadata"]["name"]: one.manifest for one in slices}
    served = _is_served(route, slices, writes_local=writes_local)
    by_effect: dict[_Effect, list[SliceChange]] = {effect: [] for effect in _Effect}
    for change in changes:
        if change.kind == "EndpointSlice":
            source = _source(change)
            avoided = source in impaired or _is_set_aside(route, source)
            effect = _effect(change, existing.get(change.name, {}), served=served, avoided=avoided)
            by_effect[effect].append(change)
    gains, moves = by_effect[_Effect.TURNS_ON], by_effect[_Effect.MOVES_OFF]
    within, replacements = by_effect[_Effect.MOVES_WITHIN], by_effect[_Effect.REPLACES_PODS]
    waiting = [one for one in moves if _may_still_work(route, _source(one))]
    urgent = [one for one in moves if not _may_still_work(route, _source(one))]
    if not served or all(_may_still_work(route, _source(one)) for one in moves + within):
        first = replacements
    else:
        first = _more_urgent(replacements, urgent + within, route, existing)
    replacements = [one for one in replacements if all(one is not other for other in first)]
    gains += within + first
    if len(gains) > 1:
        gains.sort(key=lambda change: spread(route.key, _source(change)))
    rest = [change.with_priority(Priority.REROUTE) for change in reversed(urgent)]
    rest += replacements
    rest += [change.with_priority(Priority.REROUTE) for change in reversed(waiting)]
    if served:
        rest += by_effect[_Effect.ADDS_FALLBACK]
    else:
        gains += by_effect[_Effect.ADDS_FALLBACK]
    rest += by_effect[_Effect.OTHER]
    # A slice may be the last record of its endpoints, so its replacement is created first.
    rest.sort(key=lambda change: change.op is ChangeOp.DELETE)
    if moves or within:
        gains = [change.with_priority(Priority.REROUTE) for change in gains]
    if gains and not served:
        gains[0] = gains[0].with_priority(Priority.RESTORE)
    in_order = iter(gains + rest)
    return [next(in_order) if one.kind == "EndpointSlice" else one for one in changes]


def _more_urgent(
    rollouts: Sequence[SliceChange],
    moves: Sequence[SliceChange],
    route: Route,
    existing: Mapping[str, Manifest],
) -> list[SliceChange]:
    """Return the rollouts that remove more pods than the ``moves`` off dead zones, nodes or pods.

    None precedes the move off a whole unreachable cluster.
    """

    def removed(change: SliceChange) -> int:
        new = {} if change.op is ChangeOp.DELETE else change.manifest
        return len(ready_addresses(existing.get(change.name, {})) - ready_addresses(new))

    parts = (route.clusters.get(_source(one)) for one in moves)
    if not rollouts or any(part and part.reason is Reason.UNREACHABLE for part in parts):
        return []
    dead = sum(map(removed, moves))
    return [one for one in rollouts if removed(one) > dead]


def _effect(change: SliceChange, old: Manifest, *, served: bool, avoided: bool) -> _Effect:
    """``avoided`` says that the slice's cluster, or a part of it, is set aside."""
    new = {} if change.op is ChangeOp.DELETE else change.manifest
    before, after = ready_addresses(old), ready_addresses(new)
    if after - before:
        if before - after and avoided:
            return _Effect.MOVES_WITHIN
        is_rollout = len(after) <= len(before) and not before.isdisjoint(after)
        return _Effect.REPLACES_PODS if is_rollout else _Effect.TURNS_ON
    if not served:  # kube-proxy is using the fallback
        before, after = serving_addresses(old), serving_addresses(new)
    if before - after and avoided:
        return _Effect.MOVES_OFF
    adds = serving_addresses(new) - serving_addresses(old)
    return _Effect.ADDS_FALLBACK if adds else _Effect.OTHER


def is_leaving(route: Route, slices: Sequence[OwnSlice]) -> bool:
    """Whether kube-proxy could still use an excluded cluster, if only as a fallback."""
    excluded = {
        name
        for name, part in route.clusters.items()
        if part.state is State.EXCLUDED and not part.keeps_members
    }
    return any(one.cluster in excluded and one.has_serving for one in slices)


def _source(change: SliceChange) -> str:
    if change.op is ChangeOp.DELETE:
        return source_cluster_of(change.manifest) or ""
    # A planned slice has a correct label, which is cheaper to read than its key annotation.
    return text_of(change.manifest, "labels", LABEL_SOURCE_CLUSTER) or ""


def _is_set_aside(route: Route, cluster: str) -> bool:
    """Whether a cluster or a part of it is excluded, or only a last resort."""
    part = route.clusters.get(cluster)
    if part is None:
        return False
    return part.state is State.EXCLUDED or part.reason in _LAST_RESORT or part.partly_unreachable


def _may_still_work(route: Route, cluster: str) -> bool:
    """Whether traffic leaves a cluster for another reason than an outage, such as a drain."""
    part = route.clusters.get(cluster)
    return part is not None and part.reason in _MAY_WORK


def _is_served(route: Route, slices: Sequence[OwnSlice], *, writes_local: bool) -> bool:
    """Whether clients reach a working endpoint before any of the writes."""
    alive = {name for name, one in route.clusters.items() if one.reason not in _DEAD}
    if not writes_local and route.local in alive and route.local in route.active:
        return True
    return any(one.has_ready for one in slices if one.cluster in alive)
