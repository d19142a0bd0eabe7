"""The JSON of ``/v1/services``, ``/v1/changes``, ``/v1/watch`` and the histories."""

from typing import Any, Literal, NotRequired, TypedDict

from replicator.formats.decisions import FormerDecision
from replicator.formats.items import EndpointItem
from replicator.formats.status import HeadRow

Cause = Literal["published", "resynced", "forgotten"]


class ChangeEvent(TypedDict):
    """The payload of a watch event."""

    op: Literal["add", "remove"]
    item: EndpointItem
    origin: str
    committed_at: str
    convergence_ms: float | None


class PastChange(ChangeEvent):
    """A change to an endpoint, as this agent received it."""

    change: Literal["added", "changed", "removed"]
    before: dict[str, Any]
    """The earlier values of the fields that changed."""
    cause: Cause
    """`resynced`: the cluster's whole state arrived without the endpoint or its tombstone."""
    stamp: str | None
    """The `cluster:nanotime` of a published change."""


class RouteChange(TypedDict):
    """A new route or a change of verdicts. Only a route has an ``output`` and an ``outcome``."""

    at: str
    message: str
    output: str | None
    outcome: str | None
    shadow: bool
    """Whether shadow mode keeps the route from being applied."""


class RouteTimeline(TypedDict):
    """The changes after ``since``, oldest first. If ``truncated``, earlier ones were dropped."""

    items: list[RouteChange]
    since: str | None
    """Null if this agent has no route for the service."""
    truncated: bool


class SharedRouteChange(RouteChange):
    """The same change to ``count`` services at about the same time, of which some are named."""

    services: list[str]
    count: int


class RouteChanges(TypedDict):
    """The latest changes of all services, oldest first."""

    items: list[SharedRouteChange]
    truncated: bool
    """Whether earlier changes are left out. Otherwise the list begins when this agent took over."""


class PastRoute(RouteChange):
    """A route that one service took at ``at``."""

    service: str
    until: str | None
    """When the route was replaced or removed; null while it is in force."""
    first: bool
    """Whether this agent saw no earlier route, so that the state may be older than ``at``."""
    causes: NotRequired[list[str]]
    """The clusters whose state makes the route abnormal."""


class PastRoutes(TypedDict):
    """One page of the routes that clients have followed, by service and then by time."""

    items: list[PastRoute]
    next: str | None
    """The `after` value of the next page, if there is one."""
    began: str
    """When this agent became the leader, and began its record."""
    now: str
    """The agent's time."""
    incomplete: list[str]
    """The services of this page that had more changes in the period than the agent keeps."""


class EndpointHistory(TypedDict):
    """The changes that arrived after ``since``, oldest first."""

    items: list[PastChange]
    unchanged: list[EndpointItem]
    """Up to 100 current endpoints that have no listed change."""
    unchanged_total: int
    decisions: list[FormerDecision]
    since: str
    truncated: bool
    """Whether earlier changes are left out. Otherwise `since` is the agent's start."""
    routes: RouteTimeline
    verdicts: RouteTimeline


class UnreachablePart(TypedDict):
    """A service's ready endpoints that fail probes, in a cluster where other endpoints answer."""

    ready: int
    zones: list[str]
    nodes: list[str]
    """The unreachable nodes outside those zones."""
    others: int
    """How many of the endpoints are in none of those zones and nodes."""


class Offer(TypedDict):
    """A service's export status and endpoint counts in one cluster."""

    cluster: str
    exported: bool
    endpoints: int
    ready: int
    unreachable: NotRequired[UnreachablePart]


class Destination(TypedDict):
    """Where this cluster's clients of a service go. Of several routes, this is the worst."""

    outcome: str
    active: list[str]
    fault: bool
    writer: str | None
    """The cluster of the single writer; empty if that is unknown, and null if there is none."""
    several_writers: bool
    within_clusters: NotRequired[bool]
    """Set if the failover avoids only zones, nodes or endpoints of clusters that stay active."""


class ServiceRow(TypedDict):
    """A service and the clusters that export it."""

    namespace: str
    service: str
    clusters: list[Offer]
    route: NotRequired[Destination | None]
    """Null if no client in this cluster follows a route of the service."""


class ServicePage(TypedDict):
    """A page of services."""

    items: list[ServiceRow]
    total: int
    affected: NotRequired[int]
    """The number of services, searched for or not, with an abnormal route or several writers."""
    position: NotRequired[int]
    """The offset of the service to ``locate``, if the list has it."""


class StatedChange(TypedDict):
    """A timestamped change to an endpoint or export."""

    op: Literal["add", "remove"]
    tag: str
    kind: Literal["endpoint", "export"]
    namespace: str
    service: str
    address: str | None


class StatedChanges(TypedDict):
    """Changes up to timestamp ``to``. Continue from there until ``complete`` is true."""

    items: list[StatedChange]
    to: str
    complete: bool
    collected: bool
    """Whether removals after the requested timestamp may be missing. If so, list it all again."""
    head: HeadRow | None
    raw: list[str]
    """The page's entries of every kind, encoded like `raw` in a snapshot."""
