"""The interface between the HTTP servers and the agent.

Each response is a new JSON-serializable value that the caller may keep or modify. Integers fit in
53 bits; timestamps, epochs and nanosecond times are decimal strings. Synchronous methods show the
state at one instant, except for lazy iterators. No method may block the event loop.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:  # keeps CLI startup fast
    from clusters.model import ServiceKey
    from replicator.api.event_buffer import EventBuffer
    from replicator.api.schema.common import Page
    from replicator.api.schema.decisions import (
        DecisionRow,
        FormerDecision,
        TakenDecision,
        Withdrawn,
    )
    from replicator.api.schema.endpoints import ServiceRow, StatedChanges
    from replicator.api.schema.explain import Explanation
    from replicator.api.schema.explain_probe import ProbeReport
    from replicator.api.schema.impact import DrainProgress, Impact, WhatIf
    from replicator.api.schema.status import ClusterRow, Difference, PeerRow, Status
    from replicator.formats.items import EndpointItem
    from replicator.formats.snapshot import SnapshotDocument
    from replicator.origins.decisions import Decision

Json = dict[str, Any]
"""A decoded JSON object."""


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


class AgentViews(Protocol):
    """The queries and operations that a running agent supports."""

    def status(self) -> Status:
        """Return the ``/v1/status`` document.

        States are compared at equal versions, so churn does not look like divergence. A peer's
        ``digest_equal`` is false if it has a different state for the same version, and null until
        it has reported one. ``converged`` is false if any peer differs or is late.
        """
        ...

    def peers(self) -> list[PeerRow]:
        """Return one row per configured or connected peer, sorted by cluster."""
        ...

    def clusters(self, within: float | None = None) -> list[ClusterRow]:
        """Return one row per known or expected cluster, sorted by name.

        Latencies cover the last thousand changes, or those of the last ``within`` seconds.
        """
        ...

    def services(
        self, search: str = "", first: int = 0, most: int | None = None
    ) -> Page[ServiceRow]:
        """Return the services whose names contain every word of ``search``.

        The page has up to ``most`` rows from offset ``first``, sorted by namespace and name.
        """
        ...

    def endpoints(self, chosen: Selection) -> Iterator[EndpointItem]:
        """Yield the visible endpoints in canonical order.

        Each service is read when the iterator reaches it, so the list is never buffered.
        """
        ...

    def routed(self, chosen: Selection) -> Iterator[EndpointItem]:
        """Like :meth:`endpoints`, with readiness after failover, drains and weights."""
        ...

    def explain(self, key: ServiceKey, address: str | None) -> Explanation:
        """Explain how a service's endpoints, or one address, reach local clients.

        Each endpoint lists where it is committed and written, or why it is not. Its ``told`` field
        gives the same facts as sentences; the top-level ``told`` summarizes all endpoints.
        """
        ...

    async def probe(self, key: ServiceKey, address: str | None) -> ProbeReport:
        """Connect once to a sample of a service's imported endpoints, without affecting routes."""
        ...

    def shadow(self) -> Iterator[Difference]:
        """Yield the differences between planned and existing slices, service by service."""
        ...

    def changes(self, cluster: str, after: int) -> StatedChanges:
        """Return a cluster's locally committed changes after ``after``, in timestamp order."""
        ...

    async def ask(self, cluster: str, path: str) -> tuple[int, bytes]:
        """Send ``NAME?QUERY`` to the agent of ``cluster`` and return its status and body.

        Raises :class:`~replicator.errors.UnreachableError` without a direct link, and
        :class:`~replicator.errors.NotFoundError` for an unknown cluster.
        """
        ...

    def impact(self, what: WhatIf, after: str) -> Impact:
        """Predict the effect of an outage or drain on one page of services."""
        ...

    def drain_progress(self, cluster: str, service: str, order: int) -> DrainProgress:
        """Report how far this agent is with writing a drain."""
        ...

    def snapshot(self) -> SnapshotDocument:
        """Return the committed state as a snapshot (:mod:`replicator.formats.snapshot`)."""
        ...

    def decisions(self) -> list[DecisionRow]:
        """Return the current operator decisions.

        ``holds`` is false once a decision has expired, and ``in_force`` is true if it changes the
        default behaviour. ``ends`` is its expiry, no later than that of its certificate.
        """
        ...

    def history(self) -> list[FormerDecision]:
        """Return current and recently replaced decisions, newest last."""
        ...

    async def decide(self, decision: Decision) -> TakenDecision:
        """Apply a decision; return once it is on disk and peers have had time to confirm it.

        ``about`` describes the local effect. ``told`` lists the clusters that confirmed it,
        ``untold`` the rest except the decision's subject, and ``late`` those in ``untold`` that are
        connected.

        Raises:
            RefusedError: The decision has no valid operator signature.
            CheckFailedError: The current state does not allow the decision.
            InputError: The cluster is unknown.
        """
        ...

    def release(self, cluster: str | None, key: ServiceKey | None) -> list[Withdrawn]:
        """Apply and return this agent's matching deferred withdrawals. None matches everything.

        A forgotten or unknown cluster raises the same errors as in :meth:`decide`.
        """
        ...

    def config(self) -> Json:
        """Return the effective configuration, without secrets."""
        ...

    def news(self) -> EventBuffer[Any]:
        """Return the buffer of recent endpoint changes.

        Applying the events after the current ID to a list started now keeps that list up to date.
        """
        ...

    def ready(self) -> tuple[bool, list[str]]:
        """Return whether the agent is ready, regardless of its peers, and the reasons if not."""
        ...

    def healthy(self) -> tuple[bool, list[str]]:
        """Return whether the process passes its liveness check, and the reasons if not."""
        ...

    def metrics(self) -> bytes:
        """Return the metrics in the Prometheus text format."""
        ...
