"""Tells the prober which endpoints it may connect to, and passes its results to the router."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from itertools import groupby

from clusters.model import ADDRESS_OF, Endpoint, Endpoints, ExportedService, Fallback, ServiceKey
from clusters.names import texts
from clusters.properties import PROBE, SKIPPED_PORTS
from clusters.reading.objects import read_ports
from clusters.skipped_ports import skipped_names, skipping
from clusters.slices.published import ANNOTATION_PUBLISHED
from replicator.failover.controllers.own_slices import serving_addresses
from replicator.failover.controllers.router import Router
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.routing.applicability import moves_local_clients
from replicator.failover.routing.model import DataPath, Output, RouteOutcome


class ProbeSource:
    """Implements :class:`~..routing.source.ProbeTargets`. It keeps no state of its own."""

    def __init__(self, router: Router) -> None:
        self._router = router
        self._inventory = router.inventory

    @property
    def local_cluster(self) -> str:
        """The name of the agent's own cluster."""
        return self._router.local_cluster

    @property
    def without_kubernetes(self) -> bool:
        """Whether the local endpoints come from a directory."""
        return self._inventory.settings.source_directory

    @property
    def lacks_imports(self) -> bool:
        """Whether imported services are missing, because their resources cannot be listed."""
        return self._inventory.lacks_custom_resources

    def remote_clusters(self) -> Collection[str]:
        """Return the remote clusters, including those known only from our own slices."""
        return self._inventory.remote_clusters()

    def services_of(self, cluster: str) -> Collection[ServiceKey]:
        """Return the services of a cluster."""
        return self._inventory.services_of(cluster)

    def last_heard(self, cluster: str) -> float | None:
        """Return the monotonic time of a cluster's last heartbeat; None if there was none."""
        return self._inventory.remote_view.heard_at().get(cluster)

    def is_stale(self, cluster: str) -> bool:
        """Whether a cluster's agent has been silent for ``stale.after``, under any leader."""
        return cluster in self._inventory.staleness.silent_since

    def in_use(self, cluster: str, key: ServiceKey) -> bool:
        """Whether clients of a service go to a cluster, or would if it had no fault."""
        inventory = self._inventory
        remote = cluster != inventory.settings.cluster
        for output, summary in self._router.summaries.get(key, {}).items():
            used = cluster in summary.active or cluster in summary.causes
            if used and (remote or moves_local_clients(inventory.source.local(key), output)):
                return True
        return False

    def is_spread(self, key: ServiceKey) -> bool:
        """Whether clients of a service go to several clusters."""
        summaries = self._router.summaries.get(key, {}).values()
        return any(len(summary.active) > 1 for summary in summaries)

    def last_resorts(self, key: ServiceKey) -> int:
        """Return how many clusters are a service's last resorts; 0 if it has anything better."""
        summaries = self._router.summaries.get(key, {}).values()
        failed_open = (
            summary for summary in summaries if summary.outcome is RouteOutcome.LAST_RESORT
        )
        return max((len(summary.causes) for summary in failed_open), default=0)

    def probeable(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        """Return the endpoints of one cluster and service that probes may connect to."""
        view = self._inventory.read(key, only=cluster)
        return () if self.opts_out(view, cluster) else self._imported(view, cluster)

    def imported(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        """Return the endpoints of one cluster and service that a verdict could move."""
        return self._imported(self._inventory.read(key, only=cluster), cluster)

    def _imported(self, view: ServiceView, cluster: str) -> Sequence[Endpoint]:
        outputs = view.outputs or tuple(self._router.summaries.get(view.key, ()))
        local = cluster == view.cluster
        for output in outputs if self._inventory.target is not None else (Output.DISCOVERY,):
            endpoints = view.endpoints(output, only=cluster).get(cluster)
            if endpoints and (local or self._router.inputs.permits(view, output, cluster)):
                # A local pod might answer in place of a remote one.
                inside = None if local else self._inventory.in_pod_cidr
                if inside and any(map(inside, map(ADDRESS_OF, endpoints))):
                    endpoints = Endpoints(
                        endpoint for endpoint in endpoints if not inside(endpoint.address)
                    )
                families = view.families(output)
                if families and any(family not in families for _, family, _ in endpoints.census):
                    endpoints = Endpoints(
                        endpoint for endpoint in endpoints if endpoint.family in families
                    )
                return skipping(self.skipped_ports(view), endpoints)
        return ()

    def skipped_ports(self, view: ServiceView) -> frozenset[str]:
        """Return the names of the ports that a Service in any cluster declares as SSH or MySQL."""
        return _declared_as_skipped(view, self._inventory.exports_of(view).values())

    def opts_out(self, view: ServiceView, cluster: str) -> bool:
        """Whether an annotation forbids probes of one cluster's endpoints of a service."""
        # Only the endpoints' owner and this cluster can opt out. A third cluster has no say.
        exports = self._inventory.exports_of(view).get(cluster), view.local.routed
        if any(PROBE.of(export) is False for export in exports):
            return True
        manifest = view.imported.manifest if view.imported else None
        annotations = {**view.local.policy, **texts(manifest or {}, "annotations")}
        return PROBE.annotated(annotations) is False

    def would_turn_on(self, key: ServiceKey) -> dict[str, set[str]]:
        """Return the addresses, by cluster, that slices have turned off but the route uses."""
        view = self._inventory.read(key)
        by_cluster = dict[str, set[str]]()
        for output in view.outputs:
            slices = view.slices_of(output)
            turned_off = (
                own_slice
                for own_slice in slices
                if ANNOTATION_PUBLISHED in texts(own_slice.manifest, "annotations")
            )
            off = {
                endpoint.address
                for own_slice in turned_off
                for endpoint in own_slice.published
                if endpoint.ready
            }
            if off := off and off.difference(
                *(serving_addresses(own_slice.manifest) for own_slice in slices)
            ):
                for name, part in self._router.preview(view, output).route.clusters.items():
                    used = (
                        endpoint.address
                        for endpoint in part.endpoints
                        if endpoint.ready or isinstance(endpoint, Fallback)
                    )
                    if addresses := off.intersection(used):
                        by_cluster.setdefault(name, set()).update(addresses)
        return by_cluster

    def set_paths(self, paths: Mapping[str, DataPath]) -> None:
        """Replace all probe results."""
        self._router.set_paths(paths)


class ReportingSource(ProbeSource):
    """The same for tests and reports that move no traffic. They skip a service that meets a bug."""

    def probeable(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        read = partial(super().probeable, cluster, key)
        return self._router.defects.attempt(f"listing pods in {cluster}", key, read) or ()

    def imported(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        read = partial(super().imported, cluster, key)
        return self._router.defects.attempt(f"listing pods in {cluster}", key, read) or ()


def _declared_as_skipped(view: ServiceView, remote: Iterable[ExportedService]) -> frozenset[str]:
    """Return the names of these ports, from the local objects and the ``remote`` exports.

    An endpoint has the number of the pod's port or of a node port, so it does not show this itself.
    """
    names = skipped_names(view.local.ports)
    specs = [
        dict(export.properties) for export in (*remote, view.local.routed) if export is not None
    ]
    if view.imported is not None:
        specs.append(view.imported.spec)
    # Most clusters declare the same ports.
    for ports, _ in groupby(spec.get("ports") or None for spec in specs):
        names |= skipped_names(read_ports(ports, "", []) or ())
    for spec in specs:
        if isinstance(listed := spec.get(SKIPPED_PORTS.name), list):
            names.update(name for name in listed if isinstance(name, str))
    return frozenset(names)
