"""Orders and prioritizes a service's writes so that traffic moves without a gap."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from enum import IntEnum, auto
from math import inf
from typing import NamedTuple

from clusters.model import ChangeOp, Manifest, Priority, SliceChange
from clusters.names import LABEL_SOURCE_CLUSTER, source_cluster_of, text_of
from replicator.failover.controllers.own_slices import OwnSlice, ready_addresses, serving_addresses
from replicator.failover.routing.model import Reason, Route, State, WriterBasis
from replicator.failover.routing.reasons import UNREACHABLE_REASONS
from replicator.failover.routing.selection import spread

_LAST_RESORT = UNREACHABLE_REASONS | {Reason.ZERO_WEIGHT, Reason.DRAINED, Reason.STALE}
_MAY_WORK = {
    Reason.DRAINED,
    Reason.ZERO_WEIGHT,
    Reason.STALE,
    Reason.WITHDRAWN,
    Reason.NOT_LISTED,
    Reason.NOT_NEEDED,
    Reason.PACKET_LOSS,
    Reason.NEVER_ANSWERED,
}
_DEAD = UNREACHABLE_REASONS | {
    Reason.STALE,
    Reason.WITHDRAWN,
    Reason.NO_READY_ENDPOINTS,
    Reason.TERMINATING,
}


class Phase(IntEnum):
    """When a slice is written. Deletions follow all other writes, again in this order.

    A slice may be the last record of its endpoints, so its replacement is created first.
    """

    TURN_ON = auto()
    """Gives clients endpoints before any are taken away."""
    RESTORE_FALLBACK = auto()
    """Adds a fallback that clients use at once, because they have no working endpoint."""
    LEAVE_DEAD = auto()
    """A failover does not wait for the rollouts of other clusters, of which there may be many."""
    ROLL_OUT = auto()
    """The rollouts that are less urgent than that failover. The others count as ``TURN_ON``."""
    LEAVE_WORKING = auto()
    """A drain or the like waits for all rollouts, or it could move clients to deleted pods."""
    ADD_FALLBACK = auto()
    """A new fallback is written before the old one is removed."""
    OTHER = auto()


class _Effect(IntEnum):
    """The effect of a slice write on the traffic. It orders one cluster's ``TURN_ON`` writes."""

    TURNS_ON = auto()
    MOVES_WITHIN = auto()
    """Both turns endpoints on and moves traffic off others, as for a new pod and a dead zone."""
    REPLACES_PODS = auto()
    """Turns endpoints on, but adds no capacity, in a slice that keeps serving without the write."""
    MOVES_OFF = auto()
    """Takes endpoints that are in use away from a cluster or a part of it that is set aside."""
    ADDS_FALLBACK = auto()
    OTHER = auto()


_GAINS = {Phase.TURN_ON, Phase.RESTORE_FALLBACK}
_LEAVES = {Phase.LEAVE_DEAD, Phase.LEAVE_WORKING}
_MOVES = {_Effect.MOVES_OFF, _Effect.MOVES_WITHIN}


class _Write(NamedTuple):
    change: SliceChange
    position: int
    """Its place in the plan."""
    cluster: str
    old: Manifest
    effect: _Effect

    @property
    def removed(self) -> int:
        """The number of ready endpoints that the write takes away."""
        new = {} if self.change.op is ChangeOp.DELETE else self.change.manifest
        return len(ready_addresses(self.old) - ready_addresses(new))


def ordered(
    changes: Sequence[SliceChange],
    route: Route,
    slices: Sequence[OwnSlice],
    *,
    writes_local: bool,
    impaired: Collection[str] = (),
) -> list[SliceChange]:
    """Sort the writes of slices by :class:`Phase`, and set their priorities.

    ``slices`` are the output's existing slices. ``writes_local`` is false if Kubernetes supplies
    the local endpoints. Writes of other kinds keep their places.
    The ``impaired`` clusters have a dead zone, whose former pods an outdated slice may still list.
    """
    if not slices or not changes:
        return list(changes)
    existing = {own_slice.name: own_slice.manifest for own_slice in slices}
    # Without an active cluster, the writes leave only terminating pods, which must come first.
    served = bool(route.active) and _is_served(route, slices, writes_local=writes_local)
    writes = []
    for position, change in enumerate(changes):
        if change.kind == "EndpointSlice":
            cluster = _source(change)
            old = existing.get(change.name, {})
            avoided = cluster in impaired or _is_set_aside(route, cluster)
            effect = _effect(change, old, served=served, avoided=avoided)
            writes.append(_Write(change, position, cluster, old, effect))
    dead = _dead_in_use(writes, route) if served else 0
    phased = [(_phase(write, route, dead, served=served), write) for write in writes]
    if len(phased) > 1:
        phased.sort(key=lambda pair: _rank(pair[0], pair[1], route))
    in_order = _former_writers_first(_prioritized(phased, served=served), route, existing)
    return [next(in_order) if change.kind == "EndpointSlice" else change for change in changes]


def _former_writers_first(
    changes: Iterator[SliceChange], route: Route, existing: Mapping[str, Manifest]
) -> Iterator[SliceChange]:
    """Turn a single writer's old cluster off before the new one on, because a gap loses no data."""
    writer = route.summary.writer
    if writer is None or not writer.cluster or writer.basis is WriterBasis.READINESS:
        yield from changes
        return
    others = []
    for change in changes:
        if _source(change) != writer.cluster and serving_addresses(existing.get(change.name, {})):
            yield replace(change, priority=Priority.RESTORE, is_barrier=True)
        else:
            others.append(change)
    yield from others


def _dead_in_use(writes: Sequence[_Write], route: Route) -> float:
    """Return how many pods a rollout may remove and still wait for the plan's failover.

    That is the number of endpoints that the failover takes away. It is 0 without a failover, and
    infinite if a whole cluster is unreachable.
    """
    moves = [write for write in writes if write.effect in _MOVES]
    if all(_may_still_work(route, write.cluster) for write in moves):
        return 0
    early = [
        write
        for write in moves
        if write.effect is _Effect.MOVES_WITHIN or not _may_still_work(route, write.cluster)
    ]
    parts = (route.clusters.get(write.cluster) for write in early)
    if any(part and part.reason is Reason.UNREACHABLE for part in parts):
        return inf
    return sum(write.removed for write in early)


def _phase(write: _Write, route: Route, dead: float, *, served: bool) -> Phase:
    match write.effect:
        case _Effect.TURNS_ON | _Effect.MOVES_WITHIN:
            return Phase.TURN_ON
        case _Effect.REPLACES_PODS:
            return Phase.ROLL_OUT if dead and write.removed <= dead else Phase.TURN_ON
        case _Effect.MOVES_OFF:
            is_working = _may_still_work(route, write.cluster)
            return Phase.LEAVE_WORKING if is_working else Phase.LEAVE_DEAD
        case _Effect.ADDS_FALLBACK:
            return Phase.ADD_FALLBACK if served else Phase.RESTORE_FALLBACK
        case _Effect.OTHER:
            return Phase.OTHER


def _rank(phase: Phase, write: _Write, route: Route) -> tuple[object, ...]:
    """Return a write's sort key. Slices are left in the reverse order of the plan."""
    is_deletion = write.change.op is ChangeOp.DELETE
    if phase is Phase.TURN_ON:
        # Otherwise all services of a failover would turn on the same cluster first.
        return is_deletion, phase, spread(route.key, write.cluster), write.effect, write.position
    return is_deletion, phase, -write.position if phase in _LEAVES else write.position


def _prioritized(phased: Sequence[tuple[Phase, _Write]], *, served: bool) -> Iterator[SliceChange]:
    """Make both halves of a move urgent, and most of all the write that ends an outage."""
    moves_traffic = any(write.effect in _MOVES for _, write in phased)
    for number, (phase, write) in enumerate(phased):
        if phase in _GAINS and number == 0 and not served:
            yield write.change.with_priority(Priority.RESTORE)
        elif phase in _LEAVES or (phase in _GAINS and moves_traffic):
            yield write.change.with_priority(Priority.REROUTE)
        else:
            yield write.change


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
    return any(own_slice.cluster in excluded and own_slice.has_serving for own_slice in slices)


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
    alive = {name for name, part in route.clusters.items() if part.reason not in _DEAD}
    return reaches(alive, route, slices, writes_local=writes_local)


def reaches(
    clusters: Collection[str], route: Route, slices: Sequence[OwnSlice], *, writes_local: bool
) -> bool:
    """Whether clients have a ready endpoint in one of ``clusters``. See :func:`ordered`."""
    if not writes_local and route.local in clusters and route.local in route.active:
        return True
    return any(own_slice.has_ready for own_slice in slices if own_slice.cluster in clusters)
