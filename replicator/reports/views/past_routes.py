"""Lists the past routes of all services in pages, for ``history`` and the status page."""

from heapq import nsmallest

from clusters.model import ServiceKey
from replicator.agent.import_pipeline import ImportPipeline
from replicator.failover.routing.history import Change
from replicator.formats.endpoints import PastRoute, PastRoutes
from replicator.reports.views.route_history import change_document, shadowed_outputs

PAGE_SERVICES = 200
_PAGE_BYTES = 128 << 10
"""No further service is begun after this size, so that a page fits into a peer link's frame."""
_ROW_BYTES = 300
"""The size of a row without its message."""


def page_of_routes(imports: ImportPipeline, since_ns: int, after: str) -> PastRoutes:
    """Return the routes of the next services that sort after ``after``."""
    history = imports.router.history
    page: PastRoutes = {
        "items": [],
        "next": None,
        "began": str(history.began_ns),
        "now": str(history.wall_ns()),
        "incomplete": [],
    }
    start = tuple(after.split("/"))
    keys = nsmallest(PAGE_SERVICES, (key for key in history.changed() if key > start))
    size = 0
    for number, key in enumerate(keys, 1):
        rows = _rows(imports, key, since_ns)
        page["items"] += rows
        timeline = history.of(key).routes
        if timeline.truncated and timeline.since_ns >= since_ns:
            page["incomplete"].append(str(key))
        size += sum(_ROW_BYTES + len(row["message"]) for row in rows)
        if size >= _PAGE_BYTES or number == PAGE_SERVICES:
            page["next"] = str(key)
            break
    return page


def _rows(imports: ImportPipeline, key: ServiceKey, since_ns: int) -> list[PastRoute]:
    shadowed = shadowed_outputs(imports.planner, key)
    rows: list[PastRoute] = []
    for change in imports.router.history.of(key).routes.kept():
        output = change.output
        # Shadow mode exists to show what would happen. Other unused routes would only mislead.
        is_relevant = output is not None and (
            output in shadowed or imports.has_clients(key, output)
        )
        if is_relevant and _reaches(change, since_ns):
            rows.append(
                {
                    **change_document(change, shadowed),
                    "service": str(key),
                    "until": None if change.ended_ns is None else str(change.ended_ns),
                    "first": change.is_first,
                    "causes": list(change.causes),
                }
            )
    return rows


def _reaches(change: Change, since_ns: int) -> bool:
    """Whether a change happened in the period, or began an abnormal state that lasted into it."""
    if change.at_ns >= since_ns:
        return True
    return change.is_abnormal and (change.ended_ns is None or change.ended_ns > since_ns)
