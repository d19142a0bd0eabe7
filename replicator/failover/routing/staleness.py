"""Decides which remote clusters are stale, from the times at which they were last heard.

State in the journal may be older than the slices written before a restart, so using it could
restore deleted endpoints. Until a stored cluster is heard, its slices therefore stand in for it.
For the first ten seconds it is also *unconfirmed*: no new slices are written from the journal.

An agent withholds its heartbeats while a journal write fails or has taken 5 s. Another agent
applies no stale policy to such a peer while it cannot publish itself, or while it has several
connected peers and none can. A policy that already applied to a peer stays, unless the agent
restarts during that fault.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from itertools import product
from math import inf
from typing import Annotated

from replicator.failover.routing.heartbeats import STATIC_SECONDS, Heartbeats, Liveness
from replicator.units import seconds

_SUSPENSION_SECONDS = 30.0
"""Outlasts a reconnect, and the two heartbeats that end staleness."""
_RELAYED_SECONDS = 10.0
"""Relays may hold different last heartbeats, but all of those arrive soon after the first."""


class Acquaintance:
    """The clusters that have had a direct link, or whose relayed heartbeats have continued.

    Relays keep serving a dead cluster's last state and heartbeat, so receiving those proves
    nothing.
    """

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


class Policy(StrEnum):
    """How the endpoints of a stale cluster are routed."""

    AVOID = "avoid"
    KEEP = "keep"
    NOT_READY = "not-ready"
    WITHDRAW = "withdraw"


_MOVING_TRAFFIC = Policy.AVOID, Policy.NOT_READY, Policy.WITHDRAW


@dataclass(frozen=True, slots=True)
class Rule:
    """Handling of clusters whose agents have gone silent."""

    policy: Policy = Policy.AVOID
    """`avoid` leaves a stale cluster if probes show that its list is out of date and the others can
    take the load. `keep` continues to route to it, `not-ready` uses it only as a last resort, and
    `withdraw` deletes its slices."""
    after: Annotated[float, seconds("1s", "30d")] = 60.0
    """Time without a heartbeat after which a cluster is stale."""
    withdraw_after: Annotated[float, seconds("1s", "365d")] = 3600.0
    """With `withdraw`: time without a heartbeat after which the cluster's slices are deleted."""
    withdraw_last: bool = False
    """With `withdraw`: also delete the last ready endpoints of a service."""

    def limit(self, policy: Policy) -> float:
        """Return the seconds without a heartbeat after which ``policy`` applies to a cluster."""
        return self.withdraw_after if policy is Policy.WITHDRAW else self.after


class Staleness:
    """Tracks which remote clusters are stale, because their agents send no heartbeats."""

    def __init__(self, rule: Rule, start: float, stored: Iterable[str] = ()) -> None:
        """Start watching for missing heartbeats at monotonic time ``start``.

        ``stored`` names the clusters known from state saved before a restart.
        """
        self.rule = rule
        self.silence = Heartbeats(start, rule.after, stored)
        self._started_at = start
        self._wait_until = start + STATIC_SECONDS
        self.unconfirmed = self.silence.unheard
        self.silent_since: dict[str, float] = {}
        """When each stale cluster was last heard. An entry stays until the cluster has resumed."""
        self._heard_while_stale: dict[str, float | None] = {}
        self._suspended_until: dict[tuple[str, Policy], float] = {}
        self._verdicts: dict[str, dict[Policy, bool | None]] = {
            cluster: {} for cluster in self.unconfirmed
        }
        self.unheard = self.unconfirmed
        """Clusters that were not heard since startup, however long ago that was."""
        self.acquaintance = Acquaintance()
        self.strangers = frozenset[str]()
        """The stale clusters whose agents no leader of this cluster has heard alive."""

    @property
    def doubtful(self) -> frozenset[str]:
        """Clusters whose saved endpoints are in use although no heartbeat came since startup."""
        return self.silence.unheard - self.unconfirmed

    def restore(self, silent_since: Mapping[str, float]) -> None:
        """Take over the previous leader's record of when each silent cluster was last heard.

        Call this before the first :meth:`review`, so that a change of leader does not restart the
        timeouts.
        """
        self.silent_since.update(silent_since)
        self.silence.expect(silent_since)

    def suspend(self, clusters: Iterable[str], now: float) -> None:
        """Keep the stale policies from applying to these clusters for a while.

        A fault that all agents share, such as full disks, must not end all remote traffic. A policy
        that already applies stays, unless this agent applied it before it could know of the fault.
        """
        is_starting = now < self._started_at + _SUSPENSION_SECONDS
        for cluster, policy in product(clusters, _MOVING_TRAFFIC):
            if is_starting or not self.is_stale(cluster, policy):
                self._suspended_until[cluster, policy] = now + _SUSPENSION_SECONDS

    def is_stale(self, cluster: str, policy: Policy) -> bool | None:
        """Whether a cluster has sent no heartbeat for so long that ``policy`` applies to it.

        The result is None if that is not yet known, and always false for ``keep``.
        """
        if policy is Policy.KEEP or cluster not in self._verdicts:
            return False
        return self._verdicts[cluster].get(policy)

    def review(
        self,
        heard_at: Mapping[str, float | None],
        now: float,
        policies: Collection[Policy],
        *,
        current: bool,
    ) -> list[str]:
        """Update which clusters have stopped sending heartbeats; return those to route anew.

        ``heard_at`` has every remote cluster's last heartbeat, and ``policies`` are those that
        services use. No cluster is declared stale until ``current`` says that this agent's
        replicated state has caught up.
        """
        self.silence.note(heard_at)
        unheard = self.silence.unheard
        unconfirmed = unheard if now < self._wait_until else frozenset()
        changed = {*(self.unconfirmed - unconfirmed), *(self.unheard - unheard)}
        self.unconfirmed = unconfirmed
        self.unheard = unheard
        for cluster in self.silent_since.keys() - heard_at.keys():
            self._resume(cluster)
        before = self._verdicts
        self._verdicts = {
            cluster: self._judge(cluster, heard, now, current=current)
            for cluster, heard in heard_at.items()
        }
        for cluster, old in before.items():
            new = self._verdicts.get(cluster)
            if new == old:
                continue
            if new is None or any(old.get(policy) != new.get(policy) for policy in policies):
                changed.add(cluster)
        unknown = heard_at.keys() - self.acquaintance.heard
        strangers = frozenset(name for name in unknown if self.is_stale(name, Policy.NOT_READY))
        changed |= strangers ^ self.strangers
        self.strangers = strangers
        return sorted(changed)

    def _judge(
        self, cluster: str, heard: float | None, now: float, *, current: bool
    ) -> dict[Policy, bool | None]:
        rule = self.rule
        liveness = self.silence.liveness(cluster, min(rule.after, rule.withdraw_after), now)
        if liveness is Liveness.SILENT and current:
            self.silent_since.setdefault(cluster, self.silence.began(cluster))
            self._heard_while_stale[cluster] = heard
        elif liveness is Liveness.HEARD and heard != self._heard_while_stale.get(cluster):
            # A pause of this agent restarts the silence, but only a heartbeat ends staleness.
            self._resume(cluster)
        since = self.silent_since.get(cluster)
        silent_for = -inf if since is None else now - since
        is_unknown = heard is None or liveness is Liveness.UNSURE
        below_limit = None if is_unknown else False
        verdicts = {
            policy: True if silent_for >= rule.limit(policy) else below_limit
            for policy in _MOVING_TRAFFIC
        }
        verdicts[Policy.AVOID] = bool(verdicts[Policy.AVOID])  # It acts only on what is known.
        for policy in verdicts:
            if now < self._suspended_until.get((cluster, policy), now):
                verdicts[policy] = False
        return verdicts

    def _resume(self, cluster: str) -> None:
        self.silent_since.pop(cluster, None)
        self._heard_while_stale.pop(cluster, None)
