"""Joins a service's recent endpoint changes with the decisions, verdicts and routes around them."""

from itertools import islice

from clusters.model import ServiceKey
from replicator.formats.decisions import FormerDecision
from replicator.formats.endpoints import EndpointHistory
from replicator.formats.items import EndpointItem
from replicator.gossip.origins.decisions import MEMBER
from replicator.reports.api.views import AgentViews, Selection

MOST_CHANGES = 500
_MOST_UNCHANGED = 100
"""These limits keep a response small enough for a peer link."""


def endpoint_history(views: AgentViews, key: ServiceKey, address: str | None) -> EndpointHistory:
    """Return what happened to a service's endpoints, or to those with one address."""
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


def _identity(item: EndpointItem) -> tuple[str, ...]:
    return item["cluster"], item["address"], str(item["ports"])


def _affects(decision: FormerDecision, key: ServiceKey, clusters: set[str]) -> bool:
    """If the endpoints' cluster is unknown, any change of membership may be the reason."""
    if decision["service"] not in {None, str(key)}:
        return False
    if not clusters:
        return decision["kind"] == MEMBER or decision["service"] is not None
    return decision["cluster"] is None or decision["cluster"] in clusters
