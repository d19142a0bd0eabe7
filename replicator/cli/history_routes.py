"""The route changes of all services, as plain ``replicator history`` fetches and groups them."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, TypedDict

from replicator.errors import UnreachableError
from replicator.formats import Json
from replicator.reports.api.client import AgentClient
from replicator.units import listed, moment, spoken

if TYPE_CHECKING:
    from replicator.formats.endpoints import PastRoute, RouteChange

_MOST_PAGES = 10_000
_TOGETHER_NS = 2_000_000_000
"""Equal routes share a row if they began within this time, and ended within it too."""
_MOST_NAMES = 3


class RouteRecord(TypedDict):
    """All pages of :class:`~replicator.formats.endpoints.PastRoutes`, oldest route first."""

    items: list[PastRoute]
    began: str
    now: str
    incomplete: list[str]


@dataclass(slots=True)
class _Group:
    """The earliest of some equal routes, and their services."""

    route: PastRoute
    services: list[str]

    def takes(self, route: PastRoute) -> bool:
        first = self.route
        if int(route["at"]) - int(first["at"]) > _TOGETHER_NS or route["service"] in self.services:
            return False
        if route["outcome"] == "normal":
            return True
        if route["until"] is None or first["until"] is None:
            return route["until"] == first["until"]
        return abs(int(route["until"]) - int(first["until"])) <= _TOGETHER_NS


def fetch_routes(client: AgentClient, since_ns: int) -> RouteRecord:
    """Return the routes that were in force at or after ``since_ns``."""
    record: RouteRecord = {"items": [], "began": "0", "now": "0", "incomplete": []}
    after = ""
    for _ in range(_MOST_PAGES):
        page = client.past_routes(since_ns, after)
        try:
            record["items"] += page["items"]
            record["incomplete"] += page["incomplete"]
            record["began"] = page["began"]
            record["now"] = page["now"]
            if page["next"] is None:
                record["items"].sort(key=lambda route: int(route["at"]))
                # Rendering raises here if a value is malformed.
                route_rows("", record, wide=False)
                extent({"": record})
                return record
        except KeyError, TypeError, ValueError, AttributeError, OverflowError:
            break
        after = str(page["next"])
    message = "the agent's list of routes is invalid"
    raise UnreachableError(message, cure="check that it runs the same release as this command")


def routing_event(change: RouteChange) -> str:
    """Describe a change of route or of verdicts."""
    label = "verdict"
    if change["output"] and change["outcome"]:
        shadow = ", shadow, not applied" if change["shadow"] else ""
        label = f"{change['outcome'].replace('_', ' ')} ({change['output']}{shadow})"
    return f"{label}: {change['message']}"


def route_rows(cluster: str, record: RouteRecord, *, wide: bool) -> list[Json]:
    """Return table rows. Unless ``wide``, a fault that moved many services takes one row."""
    routes = record["items"]
    groups = [_Group(route, [route["service"]]) for route in routes] if wide else _grouped(routes)
    return [
        {
            "at": group.route["at"],
            "clients_in": cluster,
            "services": listed(sorted(group.services), _MOST_NAMES),
            "lasted": _lasted(group.route, int(record["now"])),
            "event": routing_event(group.route),
        }
        for group in groups
    ]


def extent(records: Mapping[str, RouteRecord]) -> list[str]:
    """Say whose clients the clusters' records cover, where they begin, and what they lack."""
    began = {cluster: int(record["began"]) for cluster, record in records.items()}
    # The youngest records miss the most, so they are the last to be abbreviated.
    youngest_first = sorted(began, key=began.__getitem__, reverse=True)
    starts = listed([f"{cluster} since {moment(began[cluster])}" for cluster in youngest_first])
    lines = [
        f"This covers the clients in {starts}, when each agent became the leader.",
        "The record holds routes, not errors: requests can fail on a normal route.",
    ]
    incomplete = {service for record in records.values() for service in record["incomplete"]}
    if services := listed(sorted(incomplete)):
        lines.append(f"Of the earlier changes of {services}, only the gravest are kept.")
    return [*lines, "For more, search the agents' logs for route_changed."]


def _grouped(routes: Iterable[PastRoute]) -> list[_Group]:
    groups: list[_Group] = []
    recent: dict[object, list[_Group]] = {}
    for route in routes:
        kind = route["message"], route["output"], route["shadow"], route["first"]
        earliest_ns = int(route["at"]) - _TOGETHER_NS
        similar = [group for group in recent.get(kind, ()) if int(group.route["at"]) >= earliest_ns]
        recent[kind] = similar
        if group := next((group for group in similar if group.takes(route)), None):
            group.services.append(route["service"])
        else:
            groups.append(_Group(route, [route["service"]]))
            similar.append(groups[-1])
    return groups


def _lasted(route: PastRoute, now_ns: int) -> str | None:
    if route["outcome"] == "normal":
        return None
    duration = spoken(max(0, int(route["until"] or now_ns) - int(route["at"])) / 1e9)
    if route["first"]:
        duration = f"at least {duration}"
    return duration if route["until"] else f"{duration} so far"
