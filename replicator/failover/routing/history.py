"""Remembers each service's changes of route and of verdicts, for ``history`` and for the log.

The limits apply per service, so no service displaces the entries of another. Routes and verdicts
have separate limits, so a flapping standby cluster does not displace a failover. The gravest
abnormal routes outlast the limit, so a service's own restarts do not displace its outage either.
A service that has always been routed normally takes only a timestamp. A deleted service keeps its
history if it had an abnormal route, until too many others have been deleted after it.
"""

import sys
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from clusters.model import ServiceKey
from replicator.failover.routing.describe import (
    describe,
    end_of_verdicts,
    recovery_from,
    verdicts_on,
)
from replicator.failover.routing.faults import has_fault
from replicator.failover.routing.model import (
    HEALTHY,
    Condition,
    Output,
    Route,
    RouteOutcome,
    Summary,
)

MOST_CHANGES = 20
MOST_DELETED = 1000
MOST_UNLOGGED = 20_000
"""Transitions that wait for the log. Only a log that takes no lines lets so many gather."""
_RECENT_NS = 7 * 86_400 * 10**9


@dataclass(slots=True)
class Change:
    """A new route of one output or, without an ``output``, verdicts that began or ended."""

    at_ns: int
    message: str
    output: Output | None = None
    outcome: RouteOutcome | None = None
    is_fault: bool = False
    is_first: bool = False
    """This agent saw no earlier route, so the state may have begun before ``at_ns``."""
    ended_ns: int | None = None
    """When the route was replaced or removed."""
    causes: tuple[str, ...] = ()
    """The clusters that make the route abnormal."""

    @property
    def is_abnormal(self) -> bool:
        """Whether this is a route that has failed over or worse."""
        return self.outcome not in {None, RouteOutcome.NORMAL}

    def gravity(self, now_ns: int) -> tuple[bool, bool, bool, int]:
        """Rank a route: one in force, then one of the last week, a fault, and a long one."""
        end_ns = self.ended_ns or now_ns
        is_recent = now_ns - end_ns < _RECENT_NS
        return self.ended_ns is None, is_recent, self.is_fault, end_ns - self.at_ns


class Transition(NamedTuple):
    """A change of route with the clusters on both sides."""

    key: ServiceKey
    output: Output
    at_ns: int
    message: str
    before: Summary | None
    """None for the first route that this agent computed."""
    after: Summary | None
    """None if the service or this output of it was removed."""


@dataclass(slots=True)
class Timeline:
    """All changes after ``since_ns``, oldest first. If ``truncated``, earlier ones were dropped."""

    since_ns: int
    truncated: bool = False
    changes: list[Change] = field(default_factory=list)
    gravest: list[Change] = field(default_factory=list)
    """Abnormal routes from before ``since_ns``, oldest first."""

    def add(self, change: Change) -> None:
        """Append a change, and drop an earlier one if there are too many."""
        self.changes.append(change)
        if len(self.changes) <= MOST_CHANGES:
            return
        oldest = self.changes.pop(0)
        self.since_ns = oldest.at_ns
        self.truncated = True
        if oldest.is_abnormal:
            self.gravest.append(oldest)
        if len(self.gravest) > MOST_CHANGES:
            self.gravest.remove(min(self.gravest, key=lambda kept: kept.gravity(change.at_ns)))

    def kept(self) -> list[Change]:
        """Return every change that is remembered, oldest first."""
        return [*self.gravest, *self.changes]


class _Verdicts(NamedTuple):
    """The verdicts on a service in one cluster, and the words for their end."""

    text: str
    recovery: str


@dataclass(slots=True)
class ServiceHistory:
    """The past routes and verdicts of one service."""

    routes: Timeline
    verdicts: Timeline
    in_force: Mapping[str, _Verdicts] = field(default_factory=dict)
    """The current verdicts, by cluster."""
    current: dict[Output, tuple[Change, Summary]] = field(default_factory=dict)
    """The latest change of each output, and the route that it led to."""
    left: dict[tuple[Output, str], int] = field(default_factory=dict)
    """When each output last used each cluster that it has left. Its clients may still be there."""


class RouteHistory:
    """The histories of all services. Services with the same change share its text."""

    def __init__(self, wall_ns: Callable[[], int]) -> None:
        self.wall_ns = wall_ns
        self._services: dict[ServiceKey, ServiceHistory] = {}
        self._routed_since: dict[ServiceKey, int] = {}
        self._deleted: dict[ServiceKey, None] = {}
        """The deleted services that have a history, oldest first."""
        self.began_ns = wall_ns()
        self.unlogged = deque[Transition]()
        """The transitions that the log has yet to take, oldest first."""
        self.overflow = 0
        """The transitions that did not fit into :attr:`unlogged`. The log resets this."""

    def of(self, key: ServiceKey) -> ServiceHistory:
        """Return a service's history. It starts at time 0 if the service has no route."""
        since = self._routed_since.get(key, 0)
        return self._services.get(key) or ServiceHistory(Timeline(since), Timeline(since))

    def changed(self) -> Mapping[ServiceKey, ServiceHistory]:
        """Return the histories of the services that have not always been routed normally."""
        return self._services

    def note_route(self, route: Route, output: Output, previous: Summary | None) -> None:
        """Record a route if it differs from the ``previous`` one."""
        now_ns = self.wall_ns()
        self._routed_since.setdefault(route.key, now_ns)
        old, new = previous or Summary(), route.summary
        if (old.outcome, old.active, old.causes) == (new.outcome, new.active, new.causes):
            return
        is_normal = old.outcome is new.outcome is RouteOutcome.NORMAL
        has_grown = is_normal and set(old.active) <= set(new.active)
        if has_grown and not self.of(route.key).routes.changes:
            return  # Clusters join one by one at startup.
        history = self._open(route.key)
        if output in history.current:
            replaced, replaced_route = history.current[output]
            replaced.ended_ns = now_ns
            # The router keeps no summary of some outputs while they have no cluster.
            previous = previous or replaced_route
        message = sys.intern(describe(new))
        change = Change(now_ns, message, output, new.outcome, has_fault(new), previous is None)
        change.causes = tuple(new.causes)
        history.current[output] = change, new
        history.routes.add(change)
        history.left |= {(output, name): now_ns for name in old.active}
        for name in new.active:
            history.left.pop((output, name), None)
        self._queue(Transition(route.key, output, now_ns, message, previous, new))

    def note_removal(self, key: ServiceKey, outputs: Iterable[Output]) -> None:
        """End the routes of outputs that no longer exist."""
        current = self.of(key).current
        for output in sorted(current.keys() & outputs):
            change, summary = current.pop(output)
            change.ended_ns = self.wall_ns()
            if change.is_abnormal:
                message = "The service is no longer routed here."
                self._queue(Transition(key, output, change.ended_ns, message, summary, None))

    def _queue(self, transition: Transition) -> None:
        if len(self.unlogged) < MOST_UNLOGGED:
            self.unlogged.append(transition)
        else:
            self.overflow += 1

    def note_verdicts(self, route: Route, conditions: Mapping[str, Condition]) -> None:
        """Record the verdicts on a service's endpoints that began or ended since the last call."""
        new = {
            name: _Verdicts(sys.intern(text), recovery_from(conditions[name]))
            for name, part in route.clusters.items()
            if name in conditions and (text := verdicts_on(name, part, conditions[name]))
        }
        known = self._services.get(route.key)
        old = known.in_force if known else {}
        if new == old:
            return
        clauses = [verdicts.text for name, verdicts in new.items() if old.get(name) != verdicts]
        for name in sorted(old.keys() - new.keys()):
            condition = conditions.get(name, HEALTHY)
            clauses.append(end_of_verdicts(name, old[name].recovery, route, condition))
        history = self._open(route.key)
        history.in_force = new
        history.verdicts.add(Change(self.wall_ns(), sys.intern("; ".join(clauses))))

    def discard(self, key: ServiceKey) -> None:
        """End the routes of a service that no longer exists, and keep only an abnormal past."""
        self.note_removal(key, Output)
        self._routed_since.pop(key, None)
        history = self.of(key)
        if not any(change.is_abnormal for change in history.routes.kept()):
            self._services.pop(key, None)
            return
        self._services[key] = ServiceHistory(history.routes, history.verdicts)
        self._deleted[key] = None
        if len(self._deleted) > MOST_DELETED:
            oldest = next(iter(self._deleted))
            del self._deleted[oldest], self._services[oldest]

    def _open(self, key: ServiceKey) -> ServiceHistory:
        self._deleted.pop(key, None)
        self._routed_since.setdefault(key, self.wall_ns())
        return self._services.setdefault(key, self.of(key))
