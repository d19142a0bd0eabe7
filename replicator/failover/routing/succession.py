"""Follows the one cluster that takes the writes of a single-writer service. No I/O.

1. A service has a single writer if an annotation or a selector says so. That is only *guessed* if
   for five minutes it has had one ready pod in all, beside unready ones elsewhere, and no pod's
   name lacks an ordinal.
2. Its clients use one cluster, at first the one that they already use.
3. They move to another Ready cluster when the writer has no ready pod, fails probes or is unheard
   for 15 s. They move back if that cluster was Ready beforehand, and the writer is Ready again
   within a minute.
4. They do not move to a *replica*: a cluster that was Ready beside the writer at the first route,
   or for five minutes. They move to a *deposed* writer that is still Ready only after a minute.
   Under the annotation, a replica counts as deposed while the writer is known to be unready.
   Clients move back whenever that writer returns, unless the replica was unready meanwhile.
   All that is forgotten five minutes after the writer's cluster has stopped exporting the service.
5. An annotation that names a cluster overrides all that. Without one, two Ready clusters that last
   are a fault.

A guess ends as soon as it has a replica, because no election allows that.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from clusters.model import Endpoints
from replicator.failover.routing.demands import ready_pods
from replicator.failover.routing.model import WriterBasis

SETTLED_SECONDS = 300.0
"""Outlasts a demotion and the readiness probes after it, which can take over a minute together."""
RETURN_SECONDS = 60.0
SILENT_SECONDS = 15.0
_RIVALRY_SECONDS = 15.0
"""Two clusters are Ready for a shorter time in an ordinary switchover."""
_POLL_SECONDS = 1.0
_MOST_SURPLUS = 1
"""During a switchover, a cluster can have one pod too many."""
_ORDINAL = re.compile(r"-\d{1,4}$")
"""The five random characters at the end of a Deployment's pod name can all be digits."""


class Sighting(NamedTuple):
    """What is known about the permitted clusters of one service at one moment."""

    ready: frozenset[str]
    unknown: frozenset[str] = frozenset()
    """This agent has not heard them yet, so they may have a ready pod that it does not see."""
    silent: frozenset[str] = frozenset()
    """Their agents have not been heard for :data:`SILENT_SECONDS`."""
    failing: frozenset[str] = frozenset()
    """Probes reach none of their ready pods."""
    named: frozenset[str] = frozenset()
    """Annotations name them as the writer."""
    has_writer_left: bool = False
    """The writer's cluster has deleted its Service, or has been forgotten."""

    @property
    def working(self) -> frozenset[str]:
        """The clusters whose ready pod is confirmed and answers."""
        return self.ready - self.silent - self.failing


class SavedSuccession(NamedTuple):
    """What the next leader needs. Its waits start anew."""

    basis: WriterBasis
    writer: str
    replicas: tuple[str, ...]
    deposed: tuple[str, ...]
    stands_in_for: str = ""
    """The writer that gets its clients back when it is Ready again."""


def looks_elected(endpoints: Collection[Endpoints]) -> bool:
    """Whether one pod is ready in all, and another cluster has only unready ones."""
    serving = [offered for offered in endpoints if offered.ready]
    if len(serving) != 1 or ready_pods(serving[0]) != 1 or _lacks_an_ordinal(endpoints):
        return False
    return any(not offered.ready and _running_pods(offered) for offered in endpoints)


def is_disproved(basis: WriterBasis, endpoints: Mapping[str, Endpoints], seen: Sighting) -> bool:
    """Whether a service's pods rule out a single writer. An annotation always holds."""
    if basis is WriterBasis.SELECTOR:
        counts = map(_running_pods, endpoints.values())
        return sum(count - 1 for count in counts if count) > _MOST_SURPLUS
    if basis is WriterBasis.READINESS:
        confirmed = sum(ready_pods(endpoints[name]) for name in seen.ready - seen.silent)
        return confirmed - 1 > _MOST_SURPLUS or _lacks_an_ordinal(endpoints.values())
    return False


def _lacks_an_ordinal(endpoints: Iterable[Endpoints]) -> bool:
    """Whether a pod is unlike a database's. Machines and node ports have no pod name to judge."""
    names = (endpoint.pod for offered in endpoints for endpoint in offered if endpoint.pod)
    return not all(map(_ORDINAL.search, names))


def _running_pods(endpoints: Endpoints) -> int:
    running = (endpoint for endpoint in endpoints if not endpoint.terminating)
    pods = {(endpoint.family, endpoint.pod or endpoint.address) for endpoint in running}
    ipv6 = sum(family == "IPv6" for family, _ in pods)
    return max(ipv6, len(pods) - ipv6)


@dataclass(slots=True)
class Succession:
    """Which cluster is the writer, and which Ready ones are not."""

    basis: WriterBasis
    writer: str = ""
    """Empty while the agent cannot tell. Routing then treats the service like any other."""
    replicas: frozenset[str] = frozenset()
    deposed: frozenset[str] = frozenset()
    """The former writers that have not been seen unready since."""
    review_at: float = inf
    """When :meth:`follow` may decide differently although nothing else has changed."""
    _lost_since: float | None = None
    _former: str = ""
    """The writer that gave way to a cluster that was Ready beside it, which may be a replica."""
    _former_until: float = -inf
    _changing_since: dict[str, float] = field(default_factory=dict)
    """Since when a cluster has been Ready beside the writer, or a replica has been unready."""

    @classmethod
    def restored(cls, saved: SavedSuccession) -> Succession:
        """Continue from a previous leader's :attr:`saved`."""
        known = cls(saved.basis, saved.writer, frozenset(saved.replicas), frozenset(saved.deposed))
        if saved.stands_in_for:
            known._former = saved.stands_in_for
            known._former_until = inf
        return known

    @property
    def saved(self) -> SavedSuccession:
        """The part that belongs in the checkpoint."""
        replicas = tuple(sorted(self.replicas))
        deposed = tuple(sorted(self.deposed))
        former = self._former if self._stands_in else ""
        return SavedSuccession(self.basis, self.writer, replicas, deposed, former)

    @property
    def has_begun(self) -> bool:
        """Whether any cluster has been seen Ready."""
        return bool(self.writer or self.replicas)

    @property
    def retires_at(self) -> float:
        """When a lost writer counts as retired, if its cluster no longer exports the service."""
        return inf if self._lost_since is None else self._lost_since + SETTLED_SECONDS

    def begin(self, seen: Sighting, in_use: Collection[str]) -> None:
        """Continue with the cluster that clients use, and do not guess among several."""
        self.writer = min(in_use) if len(in_use) == 1 else ""
        self.replicas = seen.working - {self.writer}
        self.deposed = seen.ready - seen.working - {self.writer}

    def follow(self, seen: Sighting, now: float) -> None:
        """Choose the writer."""
        self.deposed &= seen.ready | seen.unknown
        if self._stands_in and self.writer not in seen.ready | seen.unknown:
            self._former_until = -inf  # So its readiness does mean something.
        is_awaited = self.writer in seen.unknown - seen.silent - seen.failing - seen.ready
        if self.writer in seen.working or is_awaited:
            self._lost_since = None
        elif self._lost_since is None:
            self._lost_since = now
        if (successor := self._successor(seen, now)) != self.writer:
            self._move_to(successor, seen, now)
        self._judge_replicas(seen, now)
        # Nothing announces a short silence or its end, so poll while either could move clients.
        has_candidates = seen.ready - self._barred(seen) - {self.writer} or self._changing_since
        self.review_at = now + _POLL_SECONDS if has_candidates else inf

    @property
    def _stands_in(self) -> bool:
        """Whether the writer is a replica that nothing but the former one's loss has chosen."""
        return self._former_until == inf

    def _barred(self, seen: Sighting) -> frozenset[str]:
        """Return the replicas that cannot become the writer now."""
        # The annotation declares that only an elected pod is Ready. So one that stays Ready after
        # the writer has stepped down has won an election.
        has_stepped_down = self.writer not in seen.ready | seen.unknown and not seen.has_writer_left
        if self.basis is WriterBasis.ANNOTATION and has_stepped_down:
            return frozenset()
        return self.replicas

    def heirs(self, seen: Sighting) -> frozenset[str]:
        """Return the clusters that may succeed the writer, at once or after a wait."""
        allowed = seen.ready & seen.named if seen.named else seen.ready - self._barred(seen)
        return allowed - {self.writer}

    def rivals(self, seen: Sighting, now: float) -> frozenset[str]:
        """Return the clusters that have been Ready beside the writer for more than a switchover."""
        changing = self._changing_since.items()
        lasting = {name for name, since in changing if now - since >= _RIVALRY_SECONDS}
        return (seen.ready - seen.silent - {self.writer}) & (self.replicas | lasting)

    def _successor(self, seen: Sighting, now: float) -> str:
        if seen.named and self.writer not in seen.named:
            return min(seen.named & seen.working or seen.named)
        if not self.writer:
            suspects = seen.ready | self.replicas
            return min(suspects) if len(suspects) == 1 else ""
        if not seen.named and now < self._former_until and self._former in seen.working:
            return self._former
        if self._lost_since is None:
            return self.writer
        return self._replacement(seen, lost_for=now - self._lost_since)

    def _replacement(self, seen: Sighting, lost_for: float) -> str:
        """Return the cluster that takes over from a lost writer, or the writer if none may."""
        heirs = self.heirs(seen)
        choices = [heirs - self.deposed - (self.replicas - seen.named)]
        if lost_for >= RETURN_SECONDS:
            choices.append(heirs)
        for clusters in choices:
            if clusters & seen.working:
                return min(clusters & seen.working)
            if clusters and self.writer not in seen.ready:
                return min(clusters)  # A pod that may be unreachable is still better than none.
        return self.writer

    def _move_to(self, successor: str, seen: Sighting, now: float) -> None:
        is_undone = successor == self._former and now < self._former_until
        if not is_undone:
            self.deposed |= seen.ready & {self.writer}
        elif self._stands_in:
            self.replicas |= {self.writer}
        was_ready_beforehand = successor in self._changing_since and successor not in self.replicas
        # A pod that turned Ready around the start of a silence has probably been elected.
        ready_for = now - self._changing_since.get(successor, now)
        is_only_silent = self.writer in seen.silent - seen.failing
        predates_silence = is_only_silent and ready_for >= SILENT_SECONDS + _RIVALRY_SECONDS
        is_doubtful = was_ready_beforehand and (self.writer not in seen.ready or predates_silence)
        self._former = self.writer
        self._former_until = now + RETURN_SECONDS if is_doubtful else -inf
        if self.writer and successor in self.replicas - seen.named:
            self._former_until = inf
        self.writer = successor
        self.deposed -= {successor}
        self.replicas -= {successor}
        self._lost_since = None
        self._changing_since = {}

    def _judge_replicas(self, seen: Sighting, now: float) -> None:
        """Only time beside a working writer counts, because a shared outage proves nothing."""
        confirmed = seen.ready - seen.silent
        has_writer = self.writer in confirmed if self.writer else bool(confirmed)
        changing = (seen.ready ^ self.replicas) - seen.silent - seen.unknown - {self.writer}
        since = {name: self._changing_since.get(name, now) for name in changing if has_writer}
        settled = {name for name in since if now - since[name] >= SETTLED_SECONDS}
        self.replicas ^= settled
        self._changing_since = {name: since[name] for name in since.keys() - settled}
