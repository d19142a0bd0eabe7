"""Remembers each service's latest changes of route and of verdicts, for ``replicator history``.

The limits apply per service, so no service displaces the entries of another. Routes and verdicts
have separate limits, so a flapping standby cluster does not displace a failover. A service that has
always been routed normally takes only a timestamp.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from clusters.model import ServiceKey
from replicator.routing.describe import describe, verdicts_on
from replicator.routing.model import Condition, Output, Route, RouteOutcome, Summary

MOST_CHANGES = 20


class Change(NamedTuple):
    """A new route of one output or, without an ``output``, verdicts that began or ended."""

    at_ns: int
    message: str
    output: Output | None = None
    outcome: RouteOutcome | None = None


@dataclass(slots=True)
class Timeline:
    """All changes after ``since_ns``, oldest first. If ``truncated``, earlier ones were dropped."""

    since_ns: int
    truncated: bool = False
    changes: list[Change] = field(default_factory=list)

    def add(self, change: Change) -> None:
        """Append a change, and drop the oldest one if there are too many."""
        self.changes.append(change)
        if len(self.changes) > MOST_CHANGES:
            self.since_ns = self.changes.pop(0).at_ns
            self.truncated = True


@dataclass(slots=True)
class ServiceHistory:
    """The past routes and verdicts of one service."""

    routes: Timeline
    verdicts: Timeline
    in_force: Mapping[str, str] = field(default_factory=dict)
    """The current verdicts, by cluster."""


class RouteHistory:
    """The histories of all services. Services with the same change share its text."""

    def __init__(self, wall_ns: Callable[[], int]) -> None:
        self._wall_ns = wall_ns
        self._services: dict[ServiceKey, ServiceHistory] = {}
        self._routed_since: dict[ServiceKey, int] = {}

    def of(self, key: ServiceKey) -> ServiceHistory:
        """Return a service's history. It starts at time 0 if the service has no route."""
        since = self._routed_since.get(key, 0)
        return self._services.get(key) or ServiceHistory(Timeline(since), Timeline(since))

    def changed(self) -> Mapping[ServiceKey, ServiceHistory]:
        """Return the histories of the services that have not always been routed normally."""
        return self._services

    def note_route(self, route: Route, output: Output, previous: Summary | None) -> None:
        """Record a route if it differs from the ``previous`` one."""
        self._routed_since.setdefault(route.key, self._wall_ns())
        old, new = previous or Summary(), route.summary
        if (old.outcome, old.active, old.causes) == (new.outcome, new.active, new.causes):
            return
        is_normal = old.outcome is new.outcome is RouteOutcome.NORMAL
        has_grown = is_normal and set(old.active) <= set(new.active)
        if has_grown and not self.of(route.key).routes.changes:
            return  # Clusters join one by one at startup.
        change = Change(self._wall_ns(), sys.intern(describe(new)), output, new.outcome)
        self._open(route.key).routes.add(change)

    def note_verdicts(self, route: Route, conditions: Mapping[str, Condition]) -> None:
        """Record the verdicts on a service's endpoints that began or ended since the last call."""
        new = {
            name: sys.intern(text)
            for name, part in route.clusters.items()
            if name in conditions and (text := verdicts_on(name, part, conditions[name]))
        }
        known = self._services.get(route.key)
        old = known.in_force if known else {}
        if new == old:
            return
        clauses = [text for name, text in new.items() if old.get(name) != text]
        if ended := [name for name in old if name not in new]:
            clauses.append(f"no verdict remains on the endpoints in {', '.join(ended)}")
        history = self._open(route.key)
        history.in_force = new
        history.verdicts.add(Change(self._wall_ns(), sys.intern("; ".join(clauses))))

    def discard(self, key: ServiceKey) -> None:
        """Forget a service that no longer exists."""
        self._services.pop(key, None)
        self._routed_since.pop(key, None)

    def _open(self, key: ServiceKey) -> ServiceHistory:
        self._routed_since.setdefault(key, self._wall_ns())
        return self._services.setdefault(key, self.of(key))
