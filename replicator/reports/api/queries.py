"""The read-only queries of the operator API, independent of transport.

Local clients send them over HTTP and other clusters over peer links. Only queries that are cheap
and do not reveal the configuration are available to other clusters.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from ipaddress import ip_address
from itertools import islice
from typing import Any, NamedTuple, cast
from urllib.parse import parse_qsl

import orjson

from clusters.model import ServiceKey
from clusters.names import DNS_LABEL, DNS_SUBDOMAIN, LONGEST_NAME, is_dns_label, is_dns_name
from replicator.errors import (
    RefusedError,
    ReplicatorError,
)
from replicator.formats import Json
from replicator.formats.common import Rows
from replicator.formats.connections import ConnectionCount
from replicator.formats.decisions import DecisionRow, FormerDecision
from replicator.formats.endpoints import (
    EndpointHistory,
    PastRoutes,
    RouteChanges,
    ServicePage,
    StatedChanges,
)
from replicator.formats.explain import Explanation
from replicator.formats.impact import OUTAGE, SCENARIOS, DrainProgress, Impact, WhatIf
from replicator.formats.items import EndpointItem
from replicator.formats.refusals import BadRequestError, refused
from replicator.formats.snapshot import SnapshotDocument
from replicator.formats.status import ClusterRow, Difference, PeerRow, Status
from replicator.gossip.origins.decisions import MEMBER
from replicator.gossip.protocol.codec import ANSWER_LIMIT
from replicator.reports.api.views import AgentViews, Selection
from replicator.reports.diagnosis.findings import Finding, with_findings

_MAX_REMOTE_ROWS = ANSWER_LIMIT // 100
"""Row limit for remote queries. A list of this length already exceeds the response size limit."""
QueryString = Iterable[tuple[str, str]]
Params = Mapping[str, str]
"""Validated query parameters."""
MOST_CHANGES = 500
_MOST_UNCHANGED = 100
"""These limits keep a response small enough for a peer link."""


class AssessedStatus(Status):
    """The agent's status with findings and notices, most severe first."""

    findings: list[Finding]
    notices: list[Finding]


def encoded(document: object) -> bytes:
    """Encode a response as JSON with sorted keys."""
    return orjson.dumps(document, option=orjson.OPT_SORT_KEYS) + b"\n"


class Kind(NamedTuple):
    """A parameter type with its description, JSON schema and validator."""

    about: str
    schema: Json
    takes: Callable[[str], object]
    """Returns False or raises ValueError for an invalid value."""


class Parameter(NamedTuple):
    """One parameter of a query."""

    name: str
    kind: Kind
    about: str
    needed: bool = False


class Query(NamedTuple):
    """A query. Its handler's docstring and return type appear in the OpenAPI document.

    A handler that returns an iterator produces a streamed list.
    """

    ask: Callable[[AgentViews, Params], Any]
    parameters: tuple[Parameter, ...] = ()
    remote_allowed: bool = False
    """Whether other clusters may send this query."""


_MAX_NUMBER = 2**63 - 1


def _is_number(text: str) -> bool:
    return (
        text.isascii()
        and text.isdecimal()
        and len(text) <= len(str(_MAX_NUMBER))
        and int(text) <= _MAX_NUMBER
    )


def _text(pattern: str) -> Json:
    return {"type": "string", "pattern": f"^{pattern}$", "maxLength": LONGEST_NAME}


_IP = {"type": "string", "anyOf": [{"format": "ipv4"}, {"format": "ipv6"}]}
LABEL = Kind("a DNS label", _text(DNS_LABEL.pattern), is_dns_label)
_NAME = Kind("a DNS name", _text(DNS_SUBDOMAIN.pattern), is_dns_name)
_NUMBER = Kind(
    "a whole number", {"type": "integer", "minimum": 0, "maximum": _MAX_NUMBER}, _is_number
)
_TEXT = Kind("a string", {"type": "string"}, lambda _: True)
_ADDRESS = Kind("an IP address", _IP, ip_address)
_SCENARIO = Kind(
    "outage, drain, evacuate or weight",
    {"type": "string", "enum": [*SCENARIOS]},
    SCENARIOS.__contains__,
)
_KEY = f"({DNS_LABEL.pattern}/{DNS_SUBDOMAIN.pattern})?"
_SERVICE = Parameter(
    "service",
    Kind("NAMESPACE/SERVICE", _text(_KEY), lambda text: re.fullmatch(_KEY, text) is not None),
    "Only this NAMESPACE/SERVICE.",
)

SELECTION = (
    Parameter("namespace", LABEL, "Filter by namespace."),
    Parameter("service", _NAME, "Filter by service name."),
    Parameter("cluster", LABEL, "Filter by exporting cluster."),
)

CONFIRMED = Parameter("confirmed", _NUMBER, "1 to admit a name that resembles a known cluster's.")
AT = Parameter("cluster", LABEL, "The cluster whose agent serves the query.", needed=True)


def read(parameters: tuple[Parameter, ...], pairs: QueryString) -> Params:
    """Validate a query string, raising :class:`BadRequestError` for an invalid parameter."""
    allowed = {parameter.name: parameter.kind for parameter in parameters}
    chosen = dict[str, str]()
    for name, value in pairs:
        if name not in allowed:
            takes = f"use {', '.join(allowed)}" if allowed else "this path takes no parameters"
            raise BadRequestError(f"unknown parameter {name[:40]!r}", cure=takes)
        if name in chosen:
            message = f"parameter {name!r} is given twice"
            raise BadRequestError(message, cure="give it once")
        if not _is_valid(allowed[name], value):
            message = f"parameter {name!r} is not {allowed[name].about}: {value[:80]!r}"
            raise BadRequestError(message, cure=f"give {allowed[name].about}")
        chosen[name] = value
    for parameter in parameters:
        if parameter.needed and parameter.name not in chosen:
            message = f"parameter {parameter.name!r} is missing"
            raise BadRequestError(message, cure=f"give {parameter.kind.about}")
    return chosen


def _is_valid(kind: Kind, value: str) -> bool:
    try:
        return kind.takes(value) is not False
    except ValueError:
        return False


# ---- query handlers ----------------------------------------------------------------------------


def _status(views: AgentViews, _: Params) -> AssessedStatus:
    """Get the agent's status and its view of the clusterset."""
    return cast("AssessedStatus", with_findings(views.status()))


def _peers(views: AgentViews, _: Params) -> Rows[PeerRow]:
    """List the peers and their connection status."""
    return {"items": views.connections.peers()}


def _clusters(views: AgentViews, params: Params) -> Rows[ClusterRow]:
    """List the clusters and the freshness of their state."""
    return {"items": views.state.clusters(int(params["within"]) if "within" in params else None)}


def _services(views: AgentViews, params: Params) -> ServicePage:
    """List the services, the clusters that export them, and where local clients go."""
    most = int(params["most"]) if "most" in params else None
    first = int(params.get("first", 0))
    only_affected = bool(int(params.get("affected", 0)))
    search = params.get("search", "")
    locate = params.get("locate", "")
    return views.state.services(search, first, most, only_affected=only_affected, locate=locate)


def _endpoints(views: AgentViews, params: Params) -> Iterator[EndpointItem]:
    """List the visible endpoints as their clusters export them."""
    return views.state.endpoints(Selection(**params))


def _routed(views: AgentViews, params: Params) -> Iterator[EndpointItem]:
    """List the endpoints after applying failover, drains and weights."""
    return views.state.routed(Selection(**params))


def _shadow(views: AgentViews, _: Params) -> Iterator[Difference]:
    """List the differences between shadow-mode output and the existing EndpointSlices."""
    return views.explanations.shadow()


def _explain(views: AgentViews, params: Params) -> Explanation:
    """Explain which endpoints of a service local clients get, and why."""
    address = str(ip_address(params["address"])) if "address" in params else None
    return views.explanations.explain(ServiceKey(params["namespace"], params["service"]), address)


def _changes(views: AgentViews, params: Params) -> StatedChanges:
    """List the latest change to each of a cluster's elements after a timestamp.

    `complete` is false if more pages follow, or if removals may have been collected (`collected`).
    """
    return views.state.changes(params["cluster"], int(params["after"]))


def _endpoint_history(views: AgentViews, params: Params) -> EndpointHistory:
    """List the latest 500 changes to a service's endpoints, and the decisions that affect them."""
    key = ServiceKey(params["namespace"], params["service"])
    address = str(ip_address(params["address"])) if "address" in params else None
    feed = views.feed
    changes = list(islice(feed.newest_first(key, address), MOST_CHANGES + 1))
    since = str(feed.since)
    truncated = feed.truncated
    if len(changes) > MOST_CHANGES:
        since = changes.pop()["committed_at"]
        truncated = True
    changed = {_identity(change["item"]) for change in changes}
    unchanged = [
        item
        for item in views.state.endpoints(Selection(key.namespace, key.name))
        if address in {None, item["address"]} and _identity(item) not in changed
    ]
    clusters = {change["origin"] for change in changes} | {item["cluster"] for item in unchanged}
    routes, verdicts = views.explanations.timelines(key)
    return {
        "items": changes[::-1],
        "unchanged": unchanged[:_MOST_UNCHANGED],
        "unchanged_total": len(unchanged),
        "decisions": [row for row in views.operations.history() if _affects(row, key, clusters)],
        "since": since,
        "truncated": truncated,
        "routes": routes,
        "verdicts": verdicts,
    }


def _route_history(views: AgentViews, _: Params) -> RouteChanges:
    """List the latest 100 changes of routes and verdicts, each with the services that share it."""
    return views.explanations.route_changes()


def _past_routes(views: AgentViews, params: Params) -> PastRoutes:
    """List the changes of each service's routes, with the time at which each route ended."""
    return views.explanations.past_routes(int(params.get("since", 0)), params.get("after", ""))


def _decisions(views: AgentViews, _: Params) -> Rows[DecisionRow]:
    """List the current operator decisions."""
    return {"items": views.operations.decisions()}


def _history(views: AgentViews, _: Params) -> Rows[FormerDecision]:
    """List current and recently replaced operator decisions, newest last."""
    return {"items": views.operations.history()}


def _impact(views: AgentViews, params: Params) -> Impact:
    """The services whose clients in this cluster would be affected by an outage or drain."""
    scenario = params.get("scenario", OUTAGE)
    last = bool(int(params.get("last", 0)))
    what = WhatIf(params["cluster"], scenario, params.get("service", ""), last)
    return views.drains.impact(what, params.get("after", ""))


def _drain_progress(views: AgentViews, params: Params) -> DrainProgress:
    """The progress of this agent in writing a drain."""
    return views.drains.progress(params["cluster"], params.get("service", ""), int(params["order"]))


def _connections(views: AgentViews, params: Params) -> ConnectionCount:
    """Get the node agents' latest count of this cluster's open connections."""
    within = int(params["within_ms"]) / 1000 if "within_ms" in params else None
    return views.census.count(params.get("cluster", ""), params.get("service", ""), within)


async def _snapshot(views: AgentViews, _: Params) -> SnapshotDocument:
    """Export all committed state with each origin's signature and certificate chain."""
    return await views.state.snapshot()


def _config(views: AgentViews, _: Params) -> Json:
    """Get the effective configuration, without secrets."""
    return views.effective_config()


QUERIES = {
    "status": Query(_status, remote_allowed=True),
    "peers": Query(_peers, remote_allowed=True),
    "clusters": Query(
        _clusters,
        (Parameter("within", _NUMBER, "Latency statistics window, in seconds."),),
        remote_allowed=True,
    ),
    "services": Query(
        _services,
        (
            Parameter("search", _TEXT, "Words that must all occur in NAMESPACE/NAME."),
            Parameter("affected", _NUMBER, "1 for only abnormal routes and several writers."),
            Parameter("first", _NUMBER, "Zero-based offset of the first row."),
            Parameter("most", _NUMBER, "Maximum number of rows."),
            Parameter("locate", _TEXT, "Also return the offset of this NAMESPACE/NAME."),
        ),
        remote_allowed=True,
    ),
    "endpoints": Query(_endpoints, SELECTION),
    "routed": Query(_routed, SELECTION),
    "shadow": Query(_shadow, remote_allowed=True),
    "explain": Query(
        _explain,
        (
            Parameter("namespace", LABEL, "The namespace of the service.", needed=True),
            Parameter("service", _NAME, "The name of the service.", needed=True),
            Parameter("address", _ADDRESS, "Explain only this address. The default is all."),
        ),
        remote_allowed=True,
    ),
    "changes": Query(
        _changes,
        (
            Parameter("cluster", LABEL, "The cluster that made the changes.", needed=True),
            Parameter("after", _NUMBER, "A timestamp in Unix nanoseconds.", needed=True),
        ),
        remote_allowed=True,
    ),
    "endpoint-history": Query(
        _endpoint_history,
        (
            Parameter("namespace", LABEL, "The namespace of the service.", needed=True),
            Parameter("service", _NAME, "The name of the service.", needed=True),
            Parameter("address", _ADDRESS, "Only this address. The default is all."),
        ),
        remote_allowed=True,
    ),
    "route-history": Query(_route_history),
    "past-routes": Query(
        _past_routes,
        (
            Parameter("since", _NUMBER, "Omit what ended before this time, in Unix nanoseconds."),
            Parameter("after", _TEXT, "The `next` value of the previous page."),
        ),
        remote_allowed=True,
    ),
    "decisions": Query(_decisions, remote_allowed=True),
    "history": Query(_history, remote_allowed=True),
    "impact": Query(
        _impact,
        (
            Parameter("cluster", LABEL, "The cluster that is lost or drained.", needed=True),
            Parameter(
                "scenario", _SCENARIO, "The default is outage; weight uses the weight in force."
            ),
            _SERVICE,
            Parameter("last", _NUMBER, "1 if the drain also takes the last ready endpoints."),
            Parameter("after", _TEXT, "The `next` value of the previous page."),
        ),
        remote_allowed=True,
    ),
    "drain-progress": Query(
        _drain_progress,
        (
            Parameter("cluster", LABEL, "The drained cluster.", needed=True),
            _SERVICE,
            Parameter("order", _NUMBER, "The `order` of the drain decision.", needed=True),
        ),
        remote_allowed=True,
    ),
    "connections": Query(
        _connections,
        (
            Parameter("cluster", LABEL, "Only the connections to this cluster."),
            _SERVICE,
            Parameter("within_ms", _NUMBER, "Start a count if the latest is older than this."),
        ),
        remote_allowed=True,
    ),
    "snapshot": Query(_snapshot),
    "config": Query(_config),
}
"""All queries, by their path under ``/v1``."""


class Queries:
    """Runs queries against an agent's views."""

    def __init__(self, views: AgentViews) -> None:
        self._views = views

    def answer(self, name: str, pairs: QueryString) -> Any:  # noqa: ANN401 - varies by query
        """Return the response to ``/v1/NAME?QUERY``, or raise :class:`ReplicatorError`."""
        query = QUERIES[name]
        return query.ask(self._views, read(query.parameters, pairs))

    def answer_remote(self, path: str) -> tuple[int, bytes]:
        """Return the HTTP status and body for another cluster's ``NAME?QUERY`` request."""
        name, _, pairs = path.partition("?")
        try:
            if name not in QUERIES or not QUERIES[name].remote_allowed:
                message = f"{name[:80]!r} is not available to other clusters"
                raise RefusedError(
                    message, cure="query that cluster's agent directly", code="not_abroad"
                )
            document = self.answer(name, parse_qsl(pairs, keep_blank_values=True))
            if isinstance(document, Iterator):
                document = {"items": [*islice(document, _MAX_REMOTE_ROWS)]}
            return 200, encoded(document)
        except ReplicatorError as error:
            return refused(error)


def _identity(item: EndpointItem) -> tuple[str, ...]:
    return item["cluster"], item["address"], str(item["ports"])


def _affects(decision: FormerDecision, key: ServiceKey, clusters: set[str]) -> bool:
    """If the endpoints' cluster is unknown, any change of membership may be the reason."""
    if decision["service"] not in {None, str(key)}:
        return False
    if not clusters:
        return decision["kind"] == MEMBER or decision["service"] is not None
    return decision["cluster"] is None or decision["cluster"] in clusters
