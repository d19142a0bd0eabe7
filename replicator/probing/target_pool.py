"""Keeps a small, varied set of probe targets for one cluster.

An *anchor* is one of a few service ports that have accepted a probe, and always keeps a target in
the pool. Any other port may be closed, or blocked by a NetworkPolicy. An anchor outlives its pods.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from itertools import islice
from operator import attrgetter

from clusters.model import ServiceKey
from replicator.probing.ports import probed_numbers
from replicator.probing.publication import pod_of, zone_of
from replicator.probing.target_catalog import (
    Catalog,
    ServicePort,
    Target,
    first_of_each,
    varied,
)

POOL_SIZE = 16
_ACTIVE_ANCHORS = 4
_REMEMBERED_ANCHORS = 8
_SCAN_SERVICES = 32
_SCAN_ENDPOINTS = 2000
"""A refresh stops looking at further services after this many services or endpoints."""
_SCAN_TARGETS = 4 * POOL_SIZE
_REFILL_SERVICES = 4
_ACCEPTED_TURN = attrgetter("accepted_turn")


class TargetPool:
    """At most ``POOL_SIZE`` targets. Endpoints are read only after a change or a failure."""

    def __init__(self, catalog: Catalog, anchors: Iterable[ServicePort] = ()) -> None:
        self.catalog = catalog
        self._turn = 0
        self.targets: list[Target] = []
        self.anchors = tuple(anchors)
        self._unread = dict.fromkeys(catalog.published())
        """Services that changed since they were last read, oldest first."""
        self._zone_turns: dict[str | None, int] = {}
        self._node_turns: dict[str, int] = {}
        """The number of the latest probe sent to each zone and node."""

    @property
    def has_anchor(self) -> bool:
        """Whether any current target is expected to accept connections."""
        return any(one.kind in self.anchors for one in self.targets)

    def within(self, zone: str | None) -> list[Target]:
        """Return the targets in a zone, or all for None."""
        return [one for one in self.targets if zone is None or one.zone == zone]

    def changed(self, keys: Collection[ServiceKey]) -> None:
        """Note services whose endpoints may have changed, in any cluster."""
        self._unread.update(dict.fromkeys(keys))

    def accepted(self, target: Target, *, adopt: bool) -> None:
        """Record a success. With ``adopt``, a target from outside the pool joins it."""
        same = (target.address, target.kind)
        target = next((one for one in self.targets if (one.address, one.kind) == same), target)
        self._turn += 1
        target.failed, target.answered, target.accepted_turn = False, True, self._turn
        if target not in self.targets:
            if not adopt:
                return
            self._select([target])
            self.changed([target.kind.service])  # The pod may have gone since it was read.
        if target.kind in self.anchors or target.kind not in self.catalog.proven:
            return
        # Anchors are checkpointed, so they change only if too few remain or none works.
        proven = [one for one in self.targets if one.kind in self.anchors]
        present = {one.kind for one in proven}
        services = {kind.service for kind in present}
        second = len(services) == 1 and target.kind.service not in services
        if len(present) < _ACTIVE_ANCHORS or second or all(one.failed for one in proven):
            ranked = sorted(self.anchors, key=lambda kind: kind not in present)
            self.anchors = (target.kind, *ranked)[:_REMEMBERED_ANCHORS]

    def take_working(self, avoid: Collection[str]) -> list[Target]:
        """Return the next target that did not fail its latest probe, if there is one.

        Zones take turns. Those in ``avoid`` are used only if no other has such a target.
        """
        best = min(
            (one for one in self.targets if not one.failed),
            key=lambda one: (one.zone in avoid, self._zone_turns.get(one.zone, 0), one.turn),
            default=None,
        )
        return [] if best is None else [self._take(best)]

    def take_latest(self, zone: str | None = None) -> list[Target]:
        """Return the target that accepted a probe last, whether or not it is of an anchor."""
        best = max(self.within(zone), key=_ACCEPTED_TURN, default=None)
        return [self._take(best)] if best is not None and best.accepted_turn else []

    def take_anchors(self, count: int) -> list[Target]:
        """Return targets of anchors, repeated if necessary."""
        proven = [one for one in self.targets if one.kind in self.anchors]
        return [
            self._take(min(proven, key=lambda one: (not one.answered, self._recency(one))))
            for _ in range(count if proven else 0)
        ]

    def take_any(self, count: int, zone: str | None = None) -> list[Target]:
        """Return the targets whose turn it is, repeated if necessary."""
        found = self.within(zone)
        return [self._take(min(found, key=self._recency)) for _ in range(count if found else 0)]

    def _recency(self, one: Target) -> tuple[int, int, int]:
        """Zones take turns, then nodes, so that a large dead one cannot use up all probes."""
        return self._zone_turns.get(one.zone, 0), self._node_turns.get(one.node, 0), one.turn

    def _take(self, target: Target) -> Target:
        self._turn += 1
        target.turn = self._zone_turns[target.zone] = self._node_turns[target.node] = self._turn
        target.answered = False
        return target

    def refresh(self) -> None:
        """Follow changed services: all that have a target, and others within a fixed budget."""
        if not self._unread:
            return
        before = self.targets
        held = {kind.service for kind in (*self.anchors, *(one.kind for one in before))}
        samples = [self._read(key)[0] for key in sorted(held) if key in self._unread]
        for zone in dict.fromkeys(one.zone for one in before if one not in self.targets):
            others = (key for key in self.catalog.services(zone) if key not in held)
            self._unread = dict.fromkeys(islice(others, _REFILL_SERVICES)) | self._unread
        budget = _SCAN_ENDPOINTS
        for key in list(islice(self._unread, _SCAN_SERVICES)):
            sample, size = self._read(key)
            samples.append(sample)
            budget -= size
            if budget <= 0:
                break
        zones = {one.zone for one in self.targets}
        found = first_of_each(samples, _SCAN_TARGETS)
        new = {one.zone: one for sample in samples for one in sample if one.zone not in zones}
        absent = set(self.anchors).difference(one.kind for one in self.targets)
        returned = [one for sample in samples for one in sample if one.kind in absent]
        wanted = [*islice(new.values(), POOL_SIZE - len(zones)), *returned[:_SCAN_TARGETS]]
        # A verdict needs anchors of two services, so one large service must not fill the pool.
        uniform = len({one.kind.service for one in self.targets}) == 1
        if wanted or (found and (uniform or len(self.targets) < POOL_SIZE or not self.has_anchor)):
            self._select(found + wanted)

    def _read(self, key: ServiceKey) -> tuple[list[Target], int]:
        """Drop a service's obsolete targets. Return new candidates and the service's size."""
        del self._unread[key]
        endpoints = self.catalog.read(key)
        if addresses := {one.address for one in self.targets if one.kind.service == key}:
            valid = {
                (one.address, port, zone_of(one), pod_of(key, one))
                for one in endpoints
                if one.address in addresses
                for port in probed_numbers(one.ports)
            }
            self.targets = [
                one
                for one in self.targets
                if one.kind.service != key
                or (one.address, one.kind.port, one.zone, one.pod) in valid
            ]
        return list(varied(key, endpoints, POOL_SIZE, self.anchors)), len(endpoints)

    def _select(self, found: Sequence[Target]) -> None:
        """Fill the pool from the least used failure domains.

        Each zone keeps the target that accepted last, and each anchor keeps one target.
        """
        unique: dict[object, Target] = {}
        for one in (*self.targets, *found):
            unique.setdefault((one.address, one.kind), one)
        candidates = list(unique.values())
        proven = sorted(filter(_ACCEPTED_TURN, candidates), key=_ACCEPTED_TURN)
        latest = set({one.zone: one for one in proven}.values())
        zones, nodes, kinds = Counter[str | None](), Counter[str](), Counter[ServicePort]()
        missing = set(self.anchors)

        def rank(one: Target) -> tuple[int, ...]:
            used = nodes.get(one.node, 0) + kinds.get(one.kind, 0)
            kept = one not in latest, one.kind not in missing
            return *kept, zones.get(one.zone, 0), one.failed, used

        self.targets = []
        while candidates and len(self.targets) < POOL_SIZE:
            best = min(candidates, key=rank)
            candidates.remove(best)
            self.targets.append(best)
            missing.discard(best.kind)
            zones[best.zone] += 1
            nodes[best.node] += 1
            kinds[best.kind] += 1
        self._zone_turns = {zone: self._zone_turns.get(zone, 0) for zone in zones}
        self._node_turns = {node: self._node_turns.get(node, 0) for node in nodes}
