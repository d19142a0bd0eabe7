"""Probes the agent's own cluster, and decides which zone and endpoints may be set aside.

They get their verdicts like remote ones. But a leader that is cut off sees the healthy zones
fail, so a verdict is *withheld* from routing until the leader has shown that it is not isolated.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from math import inf

from replicator.probing.evidence import Probe
from replicator.probing.reachability import PathMonitor, PathState
from replicator.probing.result import Result
from replicator.routing.model import DataPath, Reachability, Verdict
from replicator.routing.source import ProbeTargets

_RECENT_SECONDS = 2.5
"""The greatest age of an answer that counts. Heartbeats arrive every two seconds."""
_IN_FLIGHT_SECONDS = 0.25
"""An answer this soon after the first failure may have been sent before the outage."""
_REJOIN_SECONDS = 2.0
"""How long a zone must go on failing after the leader's isolation has ended."""
_IDLE_REFRESH_SECONDS = 2.0


class LocalMonitor(PathMonitor):
    """Sets at most one local zone aside, and never the cluster or a whole service."""

    def __init__(
        self,
        source: ProbeTargets,
        contact: Callable[[], float],
        seed: int = 0,
        saved: PathState | None = None,
        *,
        services: bool = False,
    ) -> None:
        """``contact`` returns when another cluster last answered; infinite if there is none."""
        super().__init__(source.local_cluster, source, seed, saved, services=services)
        self._contact = contact
        self._last_heard = lambda: self._polled_at
        self._aside = next((name for name, one in self._zones.items() if one.unreachable), None)
        self._withheld_at: dict[str, float] = {}
        self._nodes: dict[str, tuple[str | None, float]] = {}
        """The zone of each node that has accepted a probe, and when it last did."""

    @property
    def path(self) -> DataPath:
        """The verdicts on the zones and endpoints."""
        found = super().path.verdicts.items()
        zones = {s: replace(one, withheld=s.zone != self._aside) for s, one in found if s.zone}
        return DataPath(verdicts=zones | {scope: one for scope, one in found if scope.address})

    @property
    def state(self) -> PathState:
        """The state to checkpoint. A withheld verdict says nothing to a leader on another node."""
        state = super().state
        verdicts = {
            scope: Verdict(Reachability.REACHABLE)
            if one.unreachable and not scope.address and scope.zone != self._aside
            else one
            for scope, one in state.verdicts.items()
        }
        return replace(state, verdicts=verdicts)

    @property
    def unconfirmed(self) -> bool:
        """Never, because a leader that was lost with its zone must be replaced without delay."""
        return False

    def poll(self, now: float, wall_ns: int) -> list[Probe]:
        """Return the probes to start now; without zones to compare, only those of services."""
        if len(self._present_zones()) > 1 or self._dark_zones():
            probes = super().poll(now, wall_ns)
            self._choose(now)
            self._forget_nodes(now)
            return probes
        if now - self._refreshed_at >= _IDLE_REFRESH_SECONDS or not self.pool.targets:
            self._refreshed_at = now
            self.pool.refresh()
            self._forget_nodes(now)
        self._note_poll(now)
        self._evidence.acquit(wall_ns)
        return self._poll_services(now, wall_ns)

    def _forget_nodes(self, now: float) -> None:
        held = {one.node for one in self.pool.targets}
        self._nodes = {
            node: (zone, at)
            for node, (zone, at) in self._nodes.items()
            if node in held or now - at <= _RECENT_SECONDS
        }

    def _may_be_isolated(self, now: float) -> bool:
        """Whether the leader may reach nothing beyond its own node or zone."""
        since = now - _RECENT_SECONDS
        if self._contact() > since:
            return False
        zones = [zone for zone, at in self._nodes.values() if at > since]
        return len(set(zones) if len(self._present_zones()) > 1 else zones) <= 1

    def record(self, probe: Probe, result: Result, rtt: float, now: float, wall_ns: int) -> None:
        """Take the result of a probe."""
        unanswered = probe.of_service and result in {Result.TIMEOUT, Result.NO_ROUTE}
        if unanswered and self.services is not None and self._may_be_isolated(now):
            self.services.discard(now)
        super().record(probe, result, rtt, now, wall_ns)
        if result is Result.ACCEPTED:
            self._nodes[probe.target.node] = probe.target.zone, now
        self._choose(now)

    def _choose(self, now: float) -> None:
        """Keep the zone that is set aside while it has pods, or else look for another."""
        dark = self._dark_zones()
        self._withheld_at = {name: at for name, at in self._withheld_at.items() if name in dark}
        if self._aside not in dark:
            self._aside = None
        if not dark or self._aside in (present := self._present_zones()):
            return
        for name in dark:
            if name not in present or not self._is_alone_in_failing(name, present, now):
                self._withheld_at[name] = now
            elif now - self._withheld_at.get(name, -inf) >= _REJOIN_SECONDS:
                self._aside = name
                return

    def _is_alone_in_failing(self, name: str, present: list[str], now: float) -> bool:
        """Whether a zone still fails while the leader reaches what lies beyond its own node."""
        evidence = self._zones[name].evidence
        if not evidence.failures or evidence.working_since is not None:
            return False
        since = max(evidence.failing_since + _IN_FLIGHT_SECONDS, now - _RECENT_SECONDS)
        nodes = [(zone, at) for zone, at in self._nodes.values() if zone not in {name, None}]
        answering = [zone for zone, at in nodes if at > since]
        if len(set(answering)) > 1:
            return True
        # The one zone that answers may be the leader's, so another cluster must break the tie.
        proven = [key for key, one in self._zones.items() if key in present and one.evidence.proven]
        return (
            set(proven) == {name, *answering}
            and len(answering) >= max(1, min(2, len(nodes)))
            and self._contact() > since
        )
