"""Renders the past routes and verdicts of one service for ``replicator history``."""

from __future__ import annotations

from collections.abc import Collection

from clusters.model import ServiceKey
from replicator.api.schema.endpoints import RouteTimeline
from replicator.controllers.service_planner import ServicePlanner
from replicator.routing.history import Timeline
from replicator.routing.model import Output

_WRITTEN = Output.GLOBAL, Output.IMPORT, Output.SLICES


def timelines_of(planner: ServicePlanner, key: ServiceKey) -> tuple[RouteTimeline, RouteTimeline]:
    """Return a service's past routes, and the past verdicts on its endpoints."""
    history = planner.router.history.of(key)
    shadowed = () if planner.renderer.writes(key) else _WRITTEN
    return _document(history.routes, shadowed), _document(history.verdicts, shadowed)


def _document(timeline: Timeline, shadowed: Collection[Output]) -> RouteTimeline:
    return {
        "items": [
            {
                "at": str(change.at_ns),
                "message": change.message,
                "output": change.output.value if change.output else None,
                "outcome": change.outcome.value if change.outcome else None,
                "shadow": change.output in shadowed,
            }
            for change in timeline.changes
        ],
        "since": str(timeline.since_ns) if timeline.since_ns else None,
        "truncated": timeline.truncated,
    }
