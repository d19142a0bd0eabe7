"""Defers mass endpoint removals from a cluster that was recently stale.

A recovering cluster may report that everything is gone because it lost its API server, or because a
relay cached its last update. Until it has been live for a while, a change is deferred if it removes
all of a service's addresses in that cluster, or more than half and at least ``Guard.least``.
Additions are still written and replication is unaffected. An operator can release the removals.

Callers pass the time; there is no I/O.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, NamedTuple

from annotated_types import Interval

from clusters.model import Endpoint, Manifest, ServiceKey
from clusters.names import source_cluster_of
from clusters.slices.observed import recorded_addresses
from replicator.failover.routing.heartbeats import Heartbeats
from replicator.units import seconds

_HALF = 2


@dataclass(frozen=True, slots=True)
class Guard:
    """Defers mass endpoint removals from a cluster that was recently stale."""

    least: Annotated[int, Interval(ge=1, le=1_000_000)] = 5
    """Removals of fewer addresses apply at once, unless the cluster would have none left."""
    fresh_for: Annotated[float, seconds("0s", "1h")] = 15.0
    """How long the cluster must be live again before removals apply. `0s` disables the guard."""


class Withdrawal(NamedTuple):
    """A postponed removal of many of a service's endpoints, by a cluster that just reconnected."""

    key: ServiceKey
    cluster: str
    removed: int
    """Number of addresses that would be removed."""
    written: int
    """Number of addresses currently written."""


def described(withdrawal: Withdrawal) -> dict[str, object]:
    """Return a postponed removal of a remote cluster's endpoints as a JSON object."""
    counts = {"removed": withdrawal.removed, "written": withdrawal.written}
    return {"service": str(withdrawal.key), "cluster": withdrawal.cluster, **counts}


class Withdrawals:
    """Postpones mass endpoint removals by a remote cluster whose heartbeats only just resumed.

    Such a cluster can wrongly report that its pods are gone, for example if it lost its API server.
    """

    def __init__(self, guard: Guard, silence: Heartbeats) -> None:
        self._guard = guard
        self._silence = silence
        self._now = 0.0
        self._held: dict[ServiceKey, dict[str, Withdrawal]] = {}
        self._released: set[tuple[ServiceKey, str]] = set()

    @property
    def held(self) -> list[Withdrawal]:
        """The endpoint removals that are being held back, sorted by service and cluster."""
        return sorted(withdrawal for by in self._held.values() for withdrawal in by.values())

    def review(self, now: float) -> list[ServiceKey]:
        """Return the services whose postponed endpoint removals can proceed at time ``now``.

        A removal proceeds once its cluster has sent heartbeats for long enough.
        """
        self._now = now
        self._released = {pair for pair in self._released if self.is_unstable(pair[1])}
        clusters = {cluster for by in self._held.values() for cluster in by}
        steady = {cluster for cluster in clusters if not self.is_unstable(cluster)}
        if not steady:
            return []
        return [key for key, by in self._held.items() if not steady.isdisjoint(by)]

    def kept(
        self,
        key: ServiceKey,
        stated: Mapping[str, Sequence[Endpoint]],
        written: Sequence[Manifest],
        exempt: Collection[str],
    ) -> frozenset[str]:
        """Return the clusters whose mass removal of a service's endpoints must be postponed.

        ``stated`` has the endpoints that each cluster now reports, and ``written`` the objects that
        the agent has already written. Removals by the ``exempt`` clusters are never postponed.
        """
        withheld = []
        held = self._held.pop(key, {})
        for cluster, addresses in self._written(written).items():
            pair = key, cluster
            gone = addresses - {endpoint.address for endpoint in stated.get(cluster, ())}
            if not gone:
                self._released.discard(pair)
            elif cluster not in exempt and pair not in self._released:
                withdrawal = Withdrawal(key, cluster, len(gone), len(addresses))
                if cluster in held or self._is_mass(withdrawal):
                    withheld.append(withdrawal)
        for waiting in withheld:
            # A cluster not seen since startup has reported no removal, so there is none to list.
            if waiting.cluster not in self._silence.unheard:
                self._held.setdefault(key, {})[waiting.cluster] = waiting
        return frozenset(waiting.cluster for waiting in withheld)

    def _is_mass(self, withdrawal: Withdrawal) -> bool:
        most = (
            withdrawal.removed * _HALF > withdrawal.written
            and withdrawal.removed >= self._guard.least
        )
        return most or withdrawal.removed == withdrawal.written  # rule mass

    def is_unstable(self, cluster: str) -> bool:
        """Whether a cluster's mass endpoint removals must wait until its heartbeats are steady."""
        wait = self._guard.fresh_for
        return wait > 0 and not self._silence.is_steady(cluster, wait, self._now)  # rule silence

    def _written(self, written: Sequence[Manifest]) -> dict[str, set[str]]:
        """Return the addresses in our EndpointSlices, for clusters without steady heartbeats."""
        addresses: dict[str, set[str]] = {}
        sources = list(map(source_cluster_of, written))
        unstable = {cluster for cluster in set(sources) if cluster and self.is_unstable(cluster)}
        for cluster, manifest in zip(sources, written, strict=True):
            if cluster in unstable and manifest.get("kind") == "EndpointSlice":
                addresses.setdefault(cluster, set()).update(recorded_addresses(manifest))
        return addresses

    def release(self, cluster: str | None, key: ServiceKey | None) -> list[Withdrawal]:
        """Let postponed endpoint removals proceed at an operator's request, and return them.

        ``cluster`` and ``key`` select the removals by cluster and service; None matches all.
        """
        released = [
            withdrawal
            for withdrawal in self.held
            if cluster in {None, withdrawal.cluster} and key in {None, withdrawal.key}
        ]
        self._released.update((withdrawal.key, withdrawal.cluster) for withdrawal in released)
        return released
