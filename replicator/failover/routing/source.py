"""The interfaces through which EndpointSlice writers, xDS and probes use an agent's routes."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

from clusters.model import Endpoint, ServiceKey
from replicator.failover.routing.model import DataPath, Output, Route


class RouteSource(Protocol):
    """Tells consumers such as xDS where each service's traffic goes, and when that changes."""

    @property
    def current(self) -> bool:
        """Whether routes are fit to give to clients; false until startup has loaded all inputs."""
        ...

    @property
    def loaded(self) -> bool:
        """Whether local services, drains and weights are known, even if remote state is missing."""
        ...

    def services(self) -> Collection[ServiceKey]:
        """Return every service that has a route."""
        ...

    def route(self, key: ServiceKey, output: Output) -> Route:
        """Return which endpoints get a service's traffic from clients of the kind ``output``.

        The route of an unknown service has no clusters.
        """
        ...

    def subscribe(self, changed: Callable[[Collection[ServiceKey]], None]) -> None:
        """Register a callback that receives the services whose routes have possibly changed.

        The callback must not block. It also runs, possibly with no services, when :attr:`current`
        becomes true.
        """
        ...


class ProbeTargets(Protocol):
    """What the prober needs from routing: the endpoints to probe, and a place for results."""

    @property
    def local_cluster(self) -> str:
        """The name of the agent's own cluster, whose zones are probed too."""
        ...

    @property
    def without_kubernetes(self) -> bool:
        """Whether the local endpoints come from a directory, so no NetworkPolicy guards them."""
        ...

    @property
    def lacks_imports(self) -> bool:
        """Whether imported services are missing, because their resources cannot be listed."""
        ...

    def is_stale(self, cluster: str) -> bool:
        """Whether a cluster's agent has been silent for ``stale.after``, under any leader."""

    def in_use(self, cluster: str, key: ServiceKey) -> bool:
        """Whether clients of a service go to a cluster, or would if that cluster had no fault.

        The local cluster counts only where routing can move clients off its pods.
        """
        ...

    def is_spread(self, key: ServiceKey) -> bool:
        """Whether clients of a service go to several clusters."""
        ...

    def last_resorts(self, key: ServiceKey) -> int:
        """Count the faulty clusters of a service that has no healthy one to use; else 0."""
        ...

    def remote_clusters(self) -> Collection[str]:
        """Return the remote clusters, even those known only from EndpointSlices that we wrote."""
        ...

    def services_of(self, cluster: str) -> Collection[ServiceKey]:
        """Return the services of a cluster. The cost grows with their number."""
        ...

    def last_heard(self, cluster: str) -> float | None:
        """Return the monotonic time of a cluster's last heartbeat; None if there was none."""
        ...

    def probeable(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        """Return the endpoints of a service in one cluster that probes are allowed to connect to.

        They have the imported ports, and the readiness that their cluster published. Addresses that
        are not permitted for import are left out. The result is empty if the service is not
        imported or has opted out of probes.
        """
        ...

    def imported(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        """Return a service's imported endpoints in a cluster, even if it opted out of probes."""
        ...

    def set_paths(self, paths: Mapping[str, DataPath]) -> None:
        """Give routing the latest probe results by cluster, in place of all earlier ones.

        The reachability of a cluster that is left out counts as unknown.
        """
        ...
