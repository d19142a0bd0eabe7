"""The JSON of ``/v1/connections``."""

from typing import NotRequired, TypedDict

from replicator.formats.routing import ServiceSample

COUNT_LIFETIME_SECONDS = 15.0
"""An older count says nothing about the present. A dead node delays a count by less."""


class OpenConnections(TypedDict):
    """Established TCP connections from this cluster's nodes to a service in one cluster.

    ``cluster`` is null if no cluster lists the endpoint. ``stay`` says why the connections stay
    open, and is null if node agents close them after their delay. ``awaited`` is false for those
    that no drain ends or waits for: to members of a database, directly to a single writer's
    replicas, and to ports that no service lists. ``left`` means that the route has left that
    cluster.
    """

    service: str
    cluster: str | None
    connections: int
    stay: str | None
    awaited: NotRequired[bool]
    left: NotRequired[bool]


class FormerRoute(TypedDict):
    """A cluster that a service's route has left. ``until`` is in Unix nanoseconds."""

    service: str
    cluster: str
    until: str


class Uncounted(TypedDict):
    """Nodes or services whose connections are unknown, for one reason."""

    nodes: ServiceSample | None
    services: ServiceSample | None
    reason: str


class ConnectionCount(TypedDict):
    """The latest count of open connections. It is complete only if ``uncounted`` is empty.

    ``age_seconds`` is the time since the count began; null if there is none. ``excluded_nodes`` is
    present if the DaemonSet leaves out nodes on purpose. Their connections are not counted.
    ``counts_direct`` is always true: the count includes the connections that bypass kube-proxy.
    ``former_routes`` are the latest of the places where uncounted connections may remain.
    """

    node_agents: bool
    age_seconds: float | None
    items: list[OpenConnections]
    uncounted: list[Uncounted]
    source_directory: NotRequired[bool]
    """The agent reads a directory, so it cannot have node agents."""
    counts_direct: NotRequired[bool]
    excluded_nodes: NotRequired[ServiceSample]
    former_routes: NotRequired[list[FormerRoute]]
