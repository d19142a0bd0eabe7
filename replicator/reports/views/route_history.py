"""Renders past routes and verdicts, for ``replicator history`` and the status page's timeline."""

import heapq
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from clusters.model import ServiceKey
from clusters.runtime.fairness import names_in_turns
from replicator.failover.controllers.service_planner import ServicePlanner
from replicator.failover.routing.history import Change, Timeline
from replicator.failover.routing.model import Output
from replicator.formats.endpoints import RouteChange, RouteChanges, RouteTimeline

MOST_ROWS = 100
_MOST_READ = 20_000
"""No further row is begun after this many changes, so that the event loop is not held up."""
_MOST_NAMES = 5
_TOGETHER_NS = 2_000_000_000
"""Equal changes within this time share a row."""
_WRITTEN = Output.GLOBAL, Output.IMPORT, Output.SLICES


class _ServiceChange(NamedTuple):
    change: Change
    key: ServiceKey


@dataclass(slots=True)
class _Row:
    """The latest of some equal changes, and their services."""

    change: Change
    shadowed: Collection[Output]
    keys: set[ServiceKey]


def timelines_of(planner: ServicePlanner, key: ServiceKey) -> tuple[RouteTimeline, RouteTimeline]:
    """Return a service's past routes, and the past verdicts on its endpoints."""
    history = planner.router.history.of(key)
    shadowed = shadowed_outputs(planner, key)
    return _document(history.routes, shadowed), _document(history.verdicts, shadowed)


def latest_changes(planner: ServicePlanner) -> RouteChanges:
    """Merge the timelines of all services. A fault that moves many of them takes one row."""
    timelines = [
        (key, timeline)
        for key, history in planner.router.history.changed().items()
        for timeline in (history.routes, history.verdicts)
    ]
    truncated = any(timeline.truncated for _, timeline in timelines)
    streams = (_newest_first(key, timeline) for key, timeline in timelines)
    merged = heapq.merge(*streams, key=lambda entry: entry.change.at_ns, reverse=True)
    rows: list[_Row] = []
    oldest_rows: dict[object, _Row] = {}
    for number, (change, key) in enumerate(merged):
        shadowed = shadowed_outputs(planner, key)
        kind = change.message, change.output, shadowed
        row = oldest_rows.get(kind)
        if row and row.change.at_ns - change.at_ns <= _TOGETHER_NS and key not in row.keys:
            row.keys.add(key)
        elif len(rows) < MOST_ROWS and number < _MOST_READ:
            oldest_rows[kind] = _Row(change, shadowed, {key})
            rows.append(oldest_rows[kind])
        else:
            truncated = True
            break
    return {
        "items": [
            {
                **change_document(row.change, row.shadowed),
                "services": names_in_turns(row.keys)[:_MOST_NAMES],
                "count": len(row.keys),
            }
            for row in reversed(rows)
        ],
        "truncated": truncated,
    }


def _newest_first(key: ServiceKey, timeline: Timeline) -> Iterator[_ServiceChange]:
    return (_ServiceChange(change, key) for change in reversed(timeline.changes))


def shadowed_outputs(planner: ServicePlanner, key: ServiceKey) -> tuple[Output, ...]:
    """Return the outputs of a service that shadow mode keeps from being written."""
    return () if planner.renderer.writes(key) else _WRITTEN


def _document(timeline: Timeline, shadowed: Collection[Output]) -> RouteTimeline:
    return {
        "items": [change_document(change, shadowed) for change in timeline.kept()],
        "since": str(timeline.since_ns) if timeline.since_ns else None,
        "truncated": timeline.truncated,
    }


def change_document(change: Change, shadowed: Collection[Output]) -> RouteChange:
    """Render one change. Shadow mode keeps the ``shadowed`` outputs from being written."""
    return {
        "at": str(change.at_ns),
        "message": change.message,
        "output": change.output.value if change.output else None,
        "outcome": change.outcome.value if change.outcome else None,
        "shadow": change.output in shadowed,
    }
