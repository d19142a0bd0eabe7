"""Finds the addresses of stale clusters that a fresh cluster has given to another service.

Probes pass at such an address, because they show that something listens, not what. Nothing is
indexed while no cluster is stale.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field

from clusters.model import Endpoint, ServiceKey

_ENDPOINTS_PER_REVIEW = 2000
"""The search of all services is spread over several reviews, so that it delays no probe."""


@dataclass(slots=True)
class _StaleCluster:
    unindexed: set[ServiceKey]
    by_address: dict[str, list[tuple[ServiceKey, Endpoint]]] = field(default_factory=dict)
    reused: dict[ServiceKey, set[str]] = field(default_factory=dict)
    """An address stays here after its new owner is deleted, because the old pod is gone too."""


class ReusedAddresses:
    """Compares the last known endpoints of stale clusters with those of the other clusters."""

    def __init__(
        self,
        services_of: Callable[[str], set[ServiceKey]],
        endpoints_of: Callable[[str, ServiceKey], Iterable[Endpoint]],
    ) -> None:
        """Both functions take a cluster."""
        self._services_of = services_of
        self._endpoints_of = endpoints_of
        self._stale: dict[str, _StaleCluster] = {}
        self._fresh: set[str] = set()
        self._unsearched: dict[tuple[str, ServiceKey], None] = {}

    def of(self, key: ServiceKey) -> dict[str, set[str]]:
        """Return the addresses of a service that must not be used, by stale cluster."""
        clusters = self._stale.items()
        return {name: stale.reused[key] for name, stale in clusters if key in stale.reused}

    def changed(self, cluster: str, services: Collection[ServiceKey]) -> None:
        """Note that a cluster has changed these services."""
        if cluster in self._stale:
            self._stale[cluster].unindexed.update(services)
        elif self._stale:
            self._unsearched |= dict.fromkeys((cluster, key) for key in sorted(services))

    def review(self, silent: set[str], fresh: set[str]) -> set[ServiceKey]:
        """Continue the search, and return the services whose result has changed."""
        changed = set[ServiceKey]()
        for name in self._stale.keys() - silent:
            changed.update(self._stale.pop(name).reused)
        if not silent:
            self._unsearched.clear()
            return changed
        for name in silent - self._stale.keys():
            self._stale[name] = _StaleCluster(self._services_of(name))
        budget = _ENDPOINTS_PER_REVIEW
        for name, stale in sorted(self._stale.items()):
            while stale.unindexed and budget > 0:
                budget -= 1 + self._index(name, stale, stale.unindexed.pop())
                self._fresh = set()  # All of them have to be searched for the new addresses.
        if budget <= 0:
            return changed
        for name in sorted(fresh - self._fresh):
            self.changed(name, self._services_of(name))
        self._fresh = fresh
        while self._unsearched and budget > 0:
            (name, key), _ = self._unsearched.popitem()
            endpoints = list(self._endpoints_of(name, key)) if name in fresh else []
            budget -= 1 + len(endpoints)
            changed |= self._search(name, key, endpoints)
        return changed

    def _index(self, cluster: str, stale: _StaleCluster, key: ServiceKey) -> int:
        """Index one service of a stale cluster, and return the number of its endpoints."""
        endpoints = list(self._endpoints_of(cluster, key))
        for endpoint in endpoints:
            stale.by_address.setdefault(endpoint.address, []).append((key, endpoint))
        return len(endpoints)

    def _search(self, cluster: str, key: ServiceKey, endpoints: list[Endpoint]) -> set[ServiceKey]:
        """Record the addresses that one service of a fresh cluster has taken over."""
        changed = set[ServiceKey]()
        for new in endpoints:
            for stale in self._stale.values():
                for former_key, old in stale.by_address.get(new.address, ()):
                    is_known = old.address in stale.reused.get(former_key, ())
                    # Only a pod owns its address. A machine or load balancer can have many names.
                    if former_key == key or is_known or not (new.pod and old.pod):
                        continue
                    if not self._publishes(cluster, former_key, old.address):
                        stale.reused.setdefault(former_key, set()).add(old.address)
                        changed.add(former_key)
        return changed

    def _publishes(self, cluster: str, key: ServiceKey, address: str) -> bool:
        return any(endpoint.address == address for endpoint in self._endpoints_of(cluster, key))
