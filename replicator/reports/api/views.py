"""The interfaces between the HTTP servers and the agent, implemented in ``agent/views``.

Each response is a new JSON-serializable value that the caller may keep or modify. Integers fit in
53 bits; timestamps, epochs and nanosecond times are decimal strings. Synchronous methods show the
state at one instant, except for lazy iterators. No method may block the event loop.
"""

from collections.abc import Awaitable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from replicator.formats import Json

if TYPE_CHECKING:  # keeps CLI startup fast
    from clusters.model import ServiceKey
    from replicator.agent.feed import Feed
    from replicator.formats.connections import ConnectionCount
    from replicator.formats.decisions import DecisionRow, FormerDecision, TakenDecision
    from replicator.formats.endpoints import (
        PastRoutes,
        RouteChanges,
        RouteTimeline,
        ServicePage,
        StatedChanges,
    )
    from replicator.formats.explain import Explanation
    from replicator.formats.explain_probe import ProbeReport
    from replicator.formats.impact import DrainProgress, Impact, WhatIf
    from replicator.formats.items import EndpointItem
    from replicator.formats.snapshot import SnapshotDocument
    from replicator.formats.status import ClusterRow, Difference, PeerRow, Status, Withdrawn
    from replicator.gossip.origins.decisions import Decision


@dataclass(frozen=True, slots=True)
class Selection:
    """An endpoint filter. None matches any value."""

    namespace: str | None = None
    service: str | None = None
    cluster: str | None = None

    def admits(self, item: Json, origin: str | None) -> bool:
        """Return whether ``item``, exported by cluster ``origin``, matches the filter."""
        return (
            self.namespace in {None, item.get("namespace")}
            and self.service in {None, item.get("service")}
            and self.cluster in {None, origin}
        )


class HealthChecks(Protocol):
    """Readiness and liveness, each with the reasons for a failure."""

    def ready(self) -> tuple[bool, list[str]]: ...
    def healthy(self) -> tuple[bool, list[str]]: ...


class StateQueries(Protocol):
    """The replicated state. Iterators read each service when they reach it."""

    def clusters(self, within: float | None) -> list[ClusterRow]: ...
    def services(
        self, search: str, first: int, most: int | None, *, only_affected: bool, locate: str
    ) -> ServicePage: ...
    def endpoints(self, chosen: Selection) -> Iterator[EndpointItem]: ...
    def routed(self, chosen: Selection) -> Iterator[EndpointItem]: ...
    def changes(self, cluster: str, after: int) -> StatedChanges: ...
    async def snapshot(self) -> SnapshotDocument: ...


class PeerQueries(Protocol):
    """Peer connections, and queries sent over them."""

    def peers(self) -> list[PeerRow]: ...
    async def ask(self, cluster: str, path: str) -> tuple[int, bytes]: ...


class ExplainQueries(Protocol):
    """Why local clients get, or do not get, an endpoint."""

    def explain(self, key: ServiceKey, address: str | None) -> Explanation: ...
    async def probe(self, key: ServiceKey, address: str | None) -> ProbeReport: ...
    def timelines(self, key: ServiceKey) -> tuple[RouteTimeline, RouteTimeline]: ...
    def route_changes(self) -> RouteChanges: ...
    def past_routes(self, since_ns: int, after: str) -> PastRoutes: ...
    def shadow(self) -> Iterator[Difference]: ...


class DrainQueries(Protocol):
    """The predicted effect of a drain, and its progress."""

    def impact(self, what: WhatIf, after: str) -> Impact: ...
    def progress(self, cluster: str, service: str, order: int) -> DrainProgress: ...


class CensusQueries(Protocol):
    """The open connections of local clients."""

    @property
    def has_node_agents(self) -> bool: ...
    def count(self, cluster: str, service: str, within: float | None) -> ConnectionCount: ...


class DecisionOperations(Protocol):
    """Operator decisions and deferred withdrawals. Only these operations change state."""

    def decisions(self) -> list[DecisionRow]: ...
    def history(self) -> list[FormerDecision]: ...
    async def decide(self, decision: Decision) -> TakenDecision: ...
    def release(self, cluster: str | None, key: ServiceKey | None) -> list[Withdrawn]: ...


class HealthViews(Protocol):
    """The parts of an agent that the health server reads."""

    @property
    def health(self) -> HealthChecks: ...
    def scrape(self) -> Awaitable[bytes]: ...


class AgentViews(HealthViews, Protocol):
    """The parts of an agent that the operator API uses.

    A standby raises ``standing_by`` for every component except ``health``, so a handler must look
    up its component for each request.
    """

    def status(self) -> Status: ...
    def effective_config(self) -> Json: ...
    @property
    def state(self) -> StateQueries: ...
    @property
    def connections(self) -> PeerQueries: ...
    @property
    def explanations(self) -> ExplainQueries: ...
    @property
    def drains(self) -> DrainQueries: ...
    @property
    def census(self) -> CensusQueries: ...
    @property
    def operations(self) -> DecisionOperations: ...
    @property
    def feed(self) -> Feed: ...
