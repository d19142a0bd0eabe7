"""Remembers which clusters' agents this cluster has ever heard alive.

Relays keep serving a dead cluster's last state and heartbeat, so receiving those proves nothing.
"""

from collections.abc import Callable, Iterable, Mapping

_RELAYED_SECONDS = 10.0
"""Relays may hold different last heartbeats, but all of those arrive soon after the first."""


class Acquaintance:
    """The clusters that have had a direct link, or whose relayed heartbeats have continued."""

    def __init__(self) -> None:
        self._heard = self._presumed = frozenset[str]()
        self._has_record = False
        self._first_at: dict[str, float] = {}

    @property
    def heard(self) -> frozenset[str]:
        """The clusters that count as heard."""
        return self._heard if self._has_record else self._heard | self._presumed

    def add(self, clusters: Iterable[str]) -> None:
        """Record clusters whose agents are alive now."""
        self._heard = self._heard.union(clusters)

    def restore(self, clusters: Iterable[str]) -> None:
        """Take over the previous leader's :attr:`heard`."""
        self._has_record = True
        self.add(clusters)

    def presume(self, clusters: Iterable[str]) -> None:
        """Count clusters that a previous leader knew as heard, unless it left a record.

        An upgrade or a lost checkpoint then moves no traffic.
        """
        self._presumed = self._presumed.union(clusters)

    def note(self, heard_at: Mapping[str, float | None], dropped: Callable[[str], bool]) -> None:
        """Record each cluster's last heartbeat. A ``dropped`` cluster starts as a stranger."""
        times = {name: at for name, at in heard_at.items() if at is not None}
        self._first_at = {name: self._first_at.get(name, at) for name, at in times.items()}
        self.add(name for name in times if times[name] - self._first_at[name] >= _RELAYED_SECONDS)
        gone = {name for name in self.heard if name not in heard_at and dropped(name)}
        self._heard = self._heard - gone
        self._presumed = self._presumed - gone
