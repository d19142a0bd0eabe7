"""The JSON of ``/v1/services``, ``/v1/changes`` and ``/v1/watch``."""

from __future__ import annotations

from typing import Literal

from typing_extensions import TypedDict

from replicator.api.schema.common import Rows
from replicator.formats.items import EndpointItem


class ChangeEvent(TypedDict):
    """The payload of a watch event."""

    op: Literal["add", "remove"]
    item: EndpointItem
    origin: str
    committed_at: str
    convergence_ms: float | None


class Offer(TypedDict):
    """A service's export status and endpoint counts in one cluster."""

    cluster: str
    exported: bool
    endpoints: int
    ready: int


class ServiceRow(TypedDict):
    """A service and the clusters that export it."""

    namespace: str
    service: str
    clusters: list[Offer]


class StatedChange(TypedDict):
    """A timestamped change to an endpoint or export."""

    op: Literal["add", "remove"]
    tag: str
    kind: Literal["endpoint", "export"]
    namespace: str
    service: str
    address: str | None


class StatedChanges(Rows[StatedChange]):
    """Changes up to timestamp ``to``. More remain unless ``complete`` is true."""

    to: str
    complete: bool
