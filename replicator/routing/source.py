"""The interfaces through which EndpointSlice writers, xDS and probes use an agent's routes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

from clusters.model import Endpoint, ServiceKey
from replicator.routing.model import DataPath, Output, Route


class RouteSource(Protocol):
    """Gives the current route of each service, and announces changes."""

    @property
    def current(self) -> bool:
        """Whether routes may be served. False after startup while inputs are still missing."""
        ...

    @property
    def loaded(self) -> bool:
        """Whether the local services, drains and weights are known, even if a peer is missing."""
        ...

    def services(self) -> Collection[ServiceKey]:
        """Return every service that has a route."""
        ...

    def route(self, key: ServiceKey, output: Output) -> Route:
        """Return the current route. The route of an unknown service has no clusters."""
        ...

    def subscribe(self, changed: Callable[[Collection[ServiceKey]], None]) -> None:
        """Call ``changed`` with services whose routes may have changed. It must not block.

        It is also called, possibly with no services, when :attr:`current` becomes true.
        """
        ...


class ProbeTargets(Protocol):
    """What the prober needs from routing: the endpoints to probe, and a place for results."""

    @property
    def local_cluster(self) -> str:
        """The name of the agent's own cluster, whose zones are probed too."""
        ...

    def in_use(self, cluster: str, key: ServiceKey) -> bool:
        """Whether clients of a service go to a cluster, or would if it had no fault.

        The local cluster counts only where routing can turn its endpoints off.
        """
        ...

    def last_resorts(self, key: ServiceKey) -> int:
        """Return how many faulty clusters a service uses for lack of healthy ones; else 0."""
        ...

    def remote_clusters(self) -> Collection[str]:
        """Return the remote clusters, including those known only from our own slices."""
        ...

    def services_of(self, cluster: str) -> Collection[ServiceKey]:
        """Return the services of a cluster. The cost grows with their number."""
        ...

    def last_heard(self, cluster: str) -> float | None:
        """Return the monotonic time of a cluster's last heartbeat; None if there was none."""
        ...

    def probeable(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        """Return a service's endpoints in a cluster that may be probed, with the imported ports.

        They are the permitted ones, as published. The result is empty if the service is not
        imported or has opted out of probes.
        """
        ...

    def imported(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        """Return a service's imported endpoints in a cluster, even if it opted out of probes."""
        ...

    def set_paths(self, paths: Mapping[str, DataPath]) -> None:
        """Replace all probe results. A cluster that is left out is unverified."""
        ...
