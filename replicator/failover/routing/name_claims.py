"""Decides which cluster holds a hostname that several clusters have published. No I/O.

Two pods that ran under one name at the same time are *twins*. The name is then reserved, so that
the holder's twin cannot take it while the holder is being replaced. Only a cluster's own heartbeats
count as evidence that its pod exists or is gone, because its list of pods may be outdated.

Time alone never ends a reservation. No agent can tell a slow replacement from a removal, and peers
that reach the wrong member are worse off than peers that reach none.
"""

from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import NamedTuple

RENAMED_SECONDS = 30.0
"""A cluster gives up a name after it has run a pod with a new name instead for this long."""
SCALED_SECONDS = 300.0
"""A new name that has run beside the clashing ones for this long is no replacement for them."""
RESTART_SECONDS = 10.0
"""The time that a cluster gets to replace its Service, or its new agent to list the pods."""
_POLL_SECONDS = 1.0


class Listing(NamedTuple):
    """What one cluster says about a Service."""

    names: Mapping[str, bool]
    """Each hostname, and whether a pod with that name is not terminating."""
    heard_at: float
    """When the cluster last confirmed this list."""
    exports: bool
    drained: bool
    pinned: bool
    """Its pods are in DNS even if the cluster is drained, as local pods usually are."""

    def yields(self, name: str) -> bool:
        """Whether a drain of the Service keeps this cluster from holding a name."""
        keeps_name = self.pinned and name in self.names
        return self.drained and not keeps_name


class _Wait(NamedTuple):
    until: float
    """The wait ends when the cluster is heard at or after this time."""
    silent_since: float | None = None


class NameClaims:
    """The reserved names of one Service. Call :meth:`begin`, :meth:`holder` and :meth:`end`."""

    def __init__(self, clashes: dict[str, list[str]], settled: dict[str, set[str]]) -> None:
        self.clashes = clashes
        """By hostname: the cluster that holds it, and then the clusters of its twins."""
        self.settled = settled
        """By cluster in a clash: the names that are not new there."""
        self.unconfirmed: set[tuple[str, str]] = set()
        """The name and cluster of each twin that may exist only in an outdated list."""
        self.review_at = inf
        self._listings: Mapping[str, Listing] = {}
        self._now = 0.0
        self._waits: dict[tuple[str, ...], _Wait] = {}
        self._earlier_waits: dict[tuple[str, ...], _Wait] = {}
        """A wait ends unless each round asks about it again."""

    def begin(self, listings: Mapping[str, Listing], now: float) -> None:
        """Start a round, and end the claims that clusters have given up.

        ``listings`` leaves out the clusters that are forgotten or forbidden.
        """
        self._listings = listings
        self._now = now
        self.review_at = inf
        self._earlier_waits = self._waits
        self._waits = {}
        has_new_names = {
            cluster
            for cluster in self.settled.keys() & listings.keys()
            if not self.settled[cluster].issuperset(listings[cluster].names)
        }
        for name, (holder, *twins) in list(self.clashes.items()):
            remaining = [
                cluster
                for cluster in (holder, *twins)
                if not self._gave_up(name, cluster, has_new_names=cluster in has_new_names)
            ]
            if len(remaining) > 1 and remaining[0] == holder and self._may_hold(name, holder):
                self.clashes[name] = remaining
            else:
                del self.clashes[name]

    def _gave_up(self, name: str, cluster: str, *, has_new_names: bool) -> bool:
        if cluster not in self._listings or name in self._listings[cluster].names:
            return False
        if (name, cluster) in self.unconfirmed:
            return True
        return has_new_names and self._has_lasted(RENAMED_SECONDS, cluster, "renamed", name)

    def _may_hold(self, name: str, cluster: str) -> bool:
        listing = self._listings.get(cluster)
        if listing is None or listing.yields(name):
            return False
        return listing.exports or not self._has_lasted(RESTART_SECONDS, cluster, "unexported")

    def release(self, name: str) -> None:
        """End the reservation of a name unless its holder has a pod."""
        if name in self.clashes and name not in self._listings[self.clashes[name][0]].names:
            del self.clashes[name]

    def holder(
        self, name: str, publishers: Sequence[str], choose: Callable[[Sequence[str]], str]
    ) -> str:
        """Return the cluster that holds a published name, and record its twins.

        ``choose`` picks one of several clusters that have the same right to the name.
        """
        listings = self._listings
        claims = self.clashes.pop(name, [])
        eligible = [cluster for cluster in publishers if not listings[cluster].yields(name)]
        # A name may move to a local pod, or to a cluster that never shared it.
        moves = any(listings[cluster].pinned for cluster in eligible) or set(claims).isdisjoint(
            eligible
        )
        holder = (
            claims[0] if claims and not (eligible and moves) else choose(eligible or publishers)
        )
        twins = set(claims) - {holder}
        # A pod that starts while another terminates is its successor, and no twin.
        running = {cluster for cluster in eligible if listings[cluster].names[name]}
        if holder in running:
            for other in running - {holder}:
                if other not in twins and self._confirms(holder, name, other):
                    twins.add(other)
                    self.unconfirmed.add((name, other))
                is_open = other not in twins or (name, other) in self.unconfirmed
                if is_open and self._confirms(other, name, holder):
                    self.unconfirmed.discard((name, other))
        if twins:
            self.clashes[name] = [holder, *sorted(twins)]
        return holder

    def end(self) -> None:
        """Finish a round: note the other names of each cluster that is in a clash."""
        claimed: dict[str, set[str]] = {}
        for name, clusters in self.clashes.items():
            for cluster in clusters:
                claimed.setdefault(cluster, set()).add(name)
        self.unconfirmed = {
            (name, twin)
            for name, twin in self.unconfirmed
            if twin in self.clashes.get(name, ())[1:]
        }
        self.settled = {
            cluster: self._settled_names(cluster, claimed[cluster])
            for cluster in claimed.keys() & self._listings.keys()
        }

    def _settled_names(self, cluster: str, claimed: set[str]) -> set[str]:
        names = self._listings[cluster].names.keys()
        settled = claimed.union(self.settled.get(cluster, names))
        added = names - settled if names >= claimed else ()
        return settled | {
            name for name in added if self._has_lasted(SCALED_SECONDS, cluster, "added", name)
        }

    def _confirms(self, cluster: str, name: str, other: str) -> bool:
        """Whether ``cluster`` has confirmed its pod since the one in ``other`` appeared.

        The first heartbeat after a silence may precede the changes made during it. The cluster must
        therefore go on listing the pod for as long again, up to :data:`RESTART_SECONDS`.
        """
        key = (cluster, "twin", name, other)
        heard_at = self._listings[cluster].heard_at
        wait = self._earlier_waits.get(key, _Wait(self._now, silent_since=heard_at))
        if wait.silent_since is not None and heard_at >= wait.until:
            wait = _Wait(heard_at + min(heard_at - wait.silent_since, RESTART_SECONDS))
        return self._is_over(key, wait)

    def _has_lasted(self, seconds: float, cluster: str, *condition: str) -> bool:
        """Whether a cluster has confirmed a condition ``seconds`` after it began."""
        key = cluster, *condition
        return self._is_over(key, self._earlier_waits.get(key, _Wait(self._now + seconds)))

    def _is_over(self, key: tuple[str, ...], wait: _Wait) -> bool:
        self._waits[key] = wait
        if self._listings[key[0]].heard_at >= wait.until:
            return True
        self.review_at = min(self.review_at, max(wait.until, self._now + _POLL_SECONDS))
        return False
