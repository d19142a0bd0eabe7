"""Shadow mode: plans writes in memory and compares them with the existing EndpointSlices.

:class:`Shadow` wraps the real renderer and applies its plans to in-memory objects until no changes
remain; the plan writer receives none. The comparison covers ready addresses and ports per DNS name,
whichever controller owns the slices.

Services in canary namespaces are really written. If too many of those writes fail, they return to
shadow mode until the agent restarts.

``replicator_shadow_delay_seconds`` measures the time until both sides agree, without the time that
a write would take. It overstates the latency of constantly changing services.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

from clusters.model import ChangeOp, Manifest, PortSet, ServiceKey, SliceChange
from clusters.names import LABEL_SERVICE, is_ours, reference, texts
from clusters.reading.objects import read_slice
from clusters.runtime.clock import Clock
from clusters.runtime.problem import Problem
from clusters.settings import NamespaceFilter
from replicator.failover.controllers.renderers import Renderer, RoutedService
from replicator.gossip.origins.commits import Commit, Commits

Side = Literal["ours", "theirs"]
"""``ours`` is the planned output; ``theirs`` is the cluster's existing slices."""
OURS: Side = "ours"
THEIRS: Side = "theirs"
_PASSES = 6
"""Limit on planning passes; enough for a ServiceImport, its dependents and its status."""
_CANARY_WINDOW_SECONDS = 600.0
_MIN_FAILURES = 5
_MAX_FAILURE_RATIO = 0.2
"""Fraction of canary writes that may fail in one window, once the minimum count is reached."""


class Way(NamedTuple):
    """A DNS name, address and port through which clients reach a service."""

    name: str
    """For example ``cart.shop.svc`` or ``cart.shop.svc.clusterset.local``."""
    address: str
    port: str


class ShadowDifference(NamedTuple):
    """A backend that is ready on only one side of the comparison."""

    key: ServiceKey
    way: Way
    side: Side
    """The side on which the backend is ready."""
    seconds: float
    """How long the two sides have differed for this service."""
    elsewhere: str
    """How the other side lists the address; empty if it does not."""


@dataclass(frozen=True, slots=True)
class _Backends:
    """The backends of a service on one side of the comparison."""

    ready: frozenset[Way]
    unready: frozenset[Way]

    def describe(self) -> Callable[[Way], str]:
        """Return a function that describes how this side lists a missing backend's address."""
        parsed = {way[:2]: "as not ready" for way in self.unready}
        under = dict[str, str]()
        ports = dict[tuple[str, str], list[str]]()
        for way in sorted(self.ready):
            under.setdefault(way.address, f"under {way.name}")
            ports.setdefault(way[:2], []).append(way.port)
        parsed |= {place: f"with {', '.join(numbers)}" for place, numbers in ports.items()}
        return lambda way: parsed.get(way[:2]) or under.get(way.address, "")


_Parsed = dict[tuple[Side, str], tuple[Manifest, _Backends]]
"""The slices of a service and their backends, by side and name."""


@dataclass(slots=True)
class _Compared:
    """Both sides of one service as last seen."""

    sides: Mapping[Side, _Backends]
    since: float | None
    """When the sides began to differ; None while they agree."""
    agreed: bool
    """Whether the sides ever agreed. An initial difference does not count as latency."""

    def ready(self, side: Side) -> frozenset[Way]:
        return self.sides[side].ready


class Shadow:
    """A renderer that compares instead of writing, except for canary services."""

    def __init__(
        self,
        inner: Renderer,
        canary: NamespaceFilter | None,
        written: Callable[[ServiceKey], Sequence[Manifest]],
        clock: Clock,
        timed: Callable[[str, float], None] = lambda *_: None,
    ) -> None:
        """``written(key)`` returns the cluster's objects for a service, from any controller.

        ``timed(side, seconds)`` receives how far a side lagged behind the other on a change.
        """
        self._inner = inner
        self._canary = canary
        self._written = written
        self._clock = clock
        self._timed = timed
        self._planned: dict[ServiceKey, dict[tuple[str, str], Manifest]] = {}
        """Planned objects by kind and name."""
        self._read: dict[ServiceKey, _Parsed] = {}
        """Parsing every slice again for one changed pod of 2,000 takes 4 times the CPU time
        (``bench.write_path``).
        """
        self._compared: dict[ServiceKey, _Compared] = {}
        self._window_start = clock.monotonic(), 0, 0
        self.delays: dict[Side, Commits] = {OURS: Commits(), THEIRS: Commits()}
        self.ended: str | None = None
        """Why canary writes were stopped; None unless they were."""

    # ---- planning ------------------------------------------------------------------------------

    def writes(self, key: ServiceKey) -> bool:
        """Return whether a service is currently written rather than shadowed."""
        canary = self._canary
        return self.ended is None and canary is not None and canary.admits_service(key)

    def confirm(self, key: ServiceKey, manifest: Manifest) -> bool:
        """Confirm no write, so that every write to the canary is checked by another plan."""
        del key, manifest
        return False

    def owned(self, key: ServiceKey) -> Sequence[Manifest]:
        """Return a service's managed objects, or its planned objects if it is shadowed."""
        if not self.writes(key):
            return [*self._planned.get(key, {}).values()]
        return [
            manifest
            for manifest in self._written(key)
            if manifest["kind"] != "EndpointSlice" or is_ours(manifest)
        ]

    def render(self, routed: RoutedService) -> Sequence[SliceChange]:
        key = routed.key
        if self.writes(key):
            for known in (self._planned, self._read, self._compared):
                known.pop(key, None)
            return self._inner.render(routed)
        planned = {
            (manifest["kind"], manifest["metadata"]["name"]): manifest for manifest in routed.owned
        }
        existed = self._planned.pop(key, {}).keys()
        for _ in range(_PASSES):
            changes = self._inner.render(
                replace(routed, owned=[*planned.values()], refusal="", again=None)
            )
            for change in changes:
                if change.op is ChangeOp.DELETE:
                    planned.pop((change.kind, change.name), None)
                else:
                    planned[change.kind, change.name] = change.manifest
            if not changes:
                break
        if planned:
            self._planned[key] = planned
        if routed.again is not None and existed - planned.keys():
            routed.again()  # No watch reports these deletions, and routing must see them.
        self._compare(key, planned.values(), self._written(key))
        return ()

    # ---- comparing -----------------------------------------------------------------------------

    def _compare(
        self, key: ServiceKey, ours: Collection[Manifest], theirs: Collection[Manifest]
    ) -> None:
        known = self._read.pop(key, {})
        read = _Parsed()
        sides: dict[Side, _Backends] = {}
        written: dict[Side, Collection[Manifest]] = {OURS: ours, THEIRS: theirs}
        for side, manifests in written.items():
            for manifest in manifests:
                if manifest["kind"] == "EndpointSlice":
                    at = side, manifest["metadata"]["name"]
                    unchanged = at in known and known[at][0] is manifest
                    read[at] = known[at] if unchanged else (manifest, _backends_of(key, manifest))
            sides[side] = _union([backends for at, (_, backends) in read.items() if at[0] == side])
        before = self._compared.pop(key, None)
        if not read:
            return
        self._read[key] = read
        self._compared[key] = self._after(before, sides)

    def _after(self, before: _Compared | None, sides: Mapping[Side, _Backends]) -> _Compared:
        """Return the new comparison, and record the lag if the sides have just converged."""
        now = self._clock.monotonic()
        since = now if before is None or before.since is None else before.since
        agreed = before is not None and before.agreed
        if sides[OURS].ready != sides[THEIRS].ready:
            return _Compared(sides, since, agreed)
        if before is not None and agreed and before.ready(OURS) != before.ready(THEIRS):
            late = OURS if before.ready(OURS) != sides[OURS].ready else THEIRS
            for side, delays in self.delays.items():
                seconds = now - since if side == late else 0.0
                delays.add(Commit(0, self._clock.wall_ns(), seconds))
                self._timed(side, seconds)
        return _Compared(sides, None, agreed=True)

    @property
    def counts(self) -> tuple[int, int]:
        """The number of compared services, and the number on which both sides agree."""
        agree = sum(comparison.since is None for comparison in self._compared.values())
        return len(self._compared), agree

    def differences(self) -> Iterator[ShadowDifference]:
        """Yield the backends that are ready on only one side, sorted by service."""
        for key in sorted(
            key for key, comparison in self._compared.items() if comparison.since is not None
        ):
            comparison = self._compared.get(key)
            if comparison is None or comparison.since is None:
                continue  # resolved during iteration
            seconds = self._clock.monotonic() - comparison.since
            describe = {side: given.describe() for side, given in comparison.sides.items()}
            for way in sorted(comparison.ready(OURS) ^ comparison.ready(THEIRS)):
                side, other = (OURS, THEIRS) if way in comparison.ready(OURS) else (THEIRS, OURS)
                yield ShadowDifference(key, way, side, seconds, describe[other](way))

    # ---- the canary ----------------------------------------------------------------------------

    def judge(self, done: int, failed: int, why: str) -> bool:
        """Stop the canary if too many writes failed, and return whether this call stopped it.

        ``done`` and ``failed`` are totals since startup; ``why`` is a sample error.
        """
        if self._canary is None or self.ended is not None:
            return False
        now = self._clock.monotonic()
        began, done_before, failed_before = self._window_start
        bad = failed - failed_before
        good = done - done_before
        if bad >= _MIN_FAILURES and bad > _MAX_FAILURE_RATIO * (bad + good):
            self.ended = f"{bad} of {bad + good} writes failed" + (f": {why}" if why else "")
            return True
        if now - began >= _CANARY_WINDOW_SECONDS:
            self._window_start = now, done, failed
        return False

    def problems(self) -> list[Problem]:
        if self.ended is None:
            return []
        message = f"target.canary has fallen back to shadow mode: {self.ended}"
        cure = "fix the cause and restart the agent; objects already written are left in place"
        return [Problem("canary_ended", message, cure)]


def _backends_of(key: ServiceKey, manifest: Manifest) -> _Backends:
    """Return the backends of one EndpointSlice."""
    name = f"{key.name}.{key.namespace}.svc"
    if LABEL_SERVICE in texts(manifest, "labels"):
        name += ".clusterset.local"
    by_readiness: dict[bool, set[Way]] = {True: set(), False: set()}
    shown: dict[PortSet, list[str]] = {}
    for claim in read_slice(manifest, reference(manifest), 0).claims:
        endpoint = claim.endpoint
        if endpoint.ports not in shown:
            shown[endpoint.ports] = _format_ports(endpoint.ports)
        by_readiness[endpoint.ready].update(
            Way(name, endpoint.address, port) for port in shown[endpoint.ports]
        )
    return _Backends(frozenset(by_readiness[True]), frozenset(by_readiness[False]))


def _format_ports(ports: PortSet) -> list[str]:
    if ports is None:
        return ["any port"]
    return [f"{port.name} {port.port or 'any'}/{port.protocol}".strip() for port in ports]


def _union(sides: Sequence[_Backends]) -> _Backends:
    """Merge a service's slices. A backend is ready if any slice lists it as ready."""
    if len(sides) == 1:
        return sides[0]
    ready = frozenset[Way]().union(*(side.ready for side in sides))
    return _Backends(ready, frozenset[Way]().union(*(side.unready for side in sides)))
