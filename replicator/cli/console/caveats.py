"""Says where a listing of published state is outdated, or differs from what clients get."""

from collections.abc import Collection, Iterable, Iterator
from typing import TYPE_CHECKING

from replicator.cli.console import tables as c
from replicator.errors import ReplicatorError
from replicator.reports.api.client import AgentClient
from replicator.reports.api.views import Selection
from replicator.reports.diagnosis.document import routing_of

if TYPE_CHECKING:
    from replicator.formats.explain import Explanation
    from replicator.formats.routing import RoutingStatus
    from replicator.formats.status import ClusterRow

type Listed = Collection[tuple[str, str]]
"""The cluster and NAMESPACE/SERVICE of each row of a listing."""
_SET_ASIDE = frozenset(
    {"stale", "withdrawn", "packet_loss", "never_answered", "address_overlap", "address_family"}
)
_AS_PUBLISHED = "the table shows readiness as published"


def silent_clusters(client: AgentClient, only: str | None = None) -> list[str]:
    """Name the clusters whose latest changes the agent may lack."""
    try:
        return list(_silent(client.items("clusters"), only))
    except ReplicatorError:
        return []  # The command's own request reports an unreachable agent.


def _silent(clusters: Iterable[ClusterRow], only: str | None) -> Iterator[str]:
    for row in clusters:
        name = row["cluster"]
        age = row.get("staleness_seconds")
        if row.get("state") == "fresh" or only not in {None, name}:
            continue
        if row.get("self"):
            yield f"{name} cannot publish, so other clusters may have outdated endpoints of it"
        elif age is None:
            yield f"nothing has been heard from {name}, so its endpoints may be missing"
        else:
            yield f"{name} was last heard {c.seconds(age)} ago, so its endpoints may have changed"


def listing_notes(client: AgentClient, chosen: Selection, listed: Listed) -> list[str]:
    """Name the silent clusters, and what keeps clients from the listed endpoints."""
    status = client.status()
    clusters = {cluster for cluster, _ in listed}
    notes = [*_silent(status.get("clusters") or (), chosen.cluster), *_decided(client, listed)]
    if chosen.service and listed:
        explanation = client.explain(str(chosen.namespace), chosen.service, None)
        notes += _unused(explanation, clusters)
    else:
        notes += _avoided(routing_of(status), clusters)
    return notes


def _decided(client: AgentClient, listed: Listed) -> Iterator[str]:
    subjects = {*listed, *((cluster, None) for cluster, _ in listed)}
    rows = (row for row in client.items("decisions") if row["kind"] in {"drain", "weight"})
    for line in c.in_force([row for row in rows if (row["cluster"], row["service"]) in subjects]):
        yield f"{line}; {_AS_PUBLISHED}, before this decision"


def _unused(explanation: Explanation, clusters: Collection[str]) -> Iterator[str]:
    for route in explanation.get("routes", ()):
        for row in route["clusters"]:
            if row["cluster"] in clusters and row["in_use"] < row["ready"]:
                share = f"{row['in_use']} of {row['ready']} ready endpoints in {row['cluster']}"
                yield f"{route['title']}: routing uses {share}: {row['message']}"


def _avoided(routing: RoutingStatus, clusters: Collection[str]) -> Iterator[str]:
    reasons: dict[str, set[str]] = {name: set() for name in clusters}
    for group in routing.get("affected", ()):
        for name, reason in group["causes"].items():
            if name in reasons and (reason in _SET_ASIDE or reason.endswith("unreachable")):
                reasons[name].add(reason.replace("_", " "))
    for path in routing.get("paths", ()):
        state = c.path_state(path)
        if path["cluster"] in reasons and state not in {"reachable", "unverified"}:
            reasons[path["cluster"]].add(state)
    for name, cluster_reasons in sorted(reasons.items()):
        if cluster_reasons:
            avoids = f"routing may avoid endpoints in {name} ({', '.join(sorted(cluster_reasons))})"
            yield f"{avoids}; {_AS_PUBLISHED}, and `replicator explain` what clients get"
