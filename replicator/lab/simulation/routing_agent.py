"""The production router, slice planner and probe monitors, attached to a simulated replica."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from clusters.model import (
    ChangeOp,
    Endpoint,
    GlobalService,
    LocalService,
    Manifest,
    Port,
    ServiceKey,
    SliceChange,
)
from clusters.names import source_cluster_of
from clusters.runtime.defects import Uncontained
from clusters.simulated import SimulatedCluster
from replicator.failover.controllers.assembly import build_planner
from replicator.failover.controllers.inventory import InventorySettings
from replicator.failover.controllers.probe_source import ProbeSource
from replicator.failover.controllers.remote_view import RemoteView
from replicator.failover.controllers.renderers import RoutedService
from replicator.failover.controllers.router import Router
from replicator.failover.probing.reachability import PathMonitor, PathState
from replicator.failover.routing.model import Output, Route
from replicator.lab.simulation.process import Process
from replicator.lab.simulation.region import Site, SiteClock


class ApiServer(SimulatedCluster):
    """One global Service and its EndpointSlices, which outlive the agents."""

    def __init__(self, site: Site, key: ServiceKey, annotations: Mapping[str, str]) -> None:
        self.key = key
        self.clock = SiteClock(site)
        self._site = site
        super().__init__(
            cluster=site.name, seed=0, services=0, endpoints=0, churn=0, clock=self.clock
        )
        self._service = GlobalService("uid", (Port("http", 8080),), annotations)
        self._slices: dict[str, Manifest] = {}
        self.writes = 0

    def local(self, key: ServiceKey) -> LocalService:
        """Return the site's service as a global Service."""
        return replace(
            self._site.local(key), global_service=self._service if key == self.key else None
        )

    def owned(self, key: ServiceKey) -> tuple[Manifest, ...]:
        """Return the written slices of a service."""
        return tuple(self._slices.values()) if key == self.key else ()

    def write(self, change: SliceChange) -> None:
        """Apply a planned write immediately."""
        self.writes += 1
        metadata = {**change.manifest["metadata"], "resourceVersion": str(self.writes)}
        if change.op is ChangeOp.DELETE:
            del self._slices[metadata["name"]]
        else:
            self._slices[metadata["name"]] = {**change.manifest, "metadata": metadata}

    def destinations(self) -> set[str]:
        """Return the clusters that kube-proxy would send clients to."""
        remote = {
            str(source_cluster_of(manifest))
            for manifest in self._slices.values()
            if any(endpoint["conditions"]["ready"] for endpoint in manifest["endpoints"])
        }
        local = any(endpoint.ready for endpoint in self._site.local(self.key).endpoints)
        return remote | {self._site.name} if local else remote


class _OneService(ProbeSource):
    """Offers only the imported service for probing, and caches its targets for speed."""

    key: ServiceKey
    targets: dict[str, Sequence[Endpoint]]
    """Must be cleared when any cluster's endpoints change."""

    def imported(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        """No simulated service opts out of probes."""
        return self.probeable(cluster, key)

    def probeable(self, cluster: str, key: ServiceKey) -> Sequence[Endpoint]:
        if cluster not in self.targets:
            self.targets[cluster] = super().probeable(cluster, key)
        return self.targets[cluster]

    def services_of(self, cluster: str) -> tuple[ServiceKey]:
        del cluster
        return (self.key,)


class RoutingAgent:
    """The routing state of one process. ``saved`` holds the checkpointed probe states."""

    def __init__(self, process: Process, api: ApiServer, saved: Mapping[str, PathState]) -> None:
        self.process = process
        self._key = api.key
        self.remote = RemoteView(process.replica, process.peers, api.clock.monotonic)
        settings = InventorySettings(process.cluster, mcs=True)
        planner = build_planner(
            settings, (api, api), self.remote, api.clock, defects=Uncontained(api.clock)
        )
        inventory = planner.inventory
        self._renderer = planner.renderer
        self.router = Router(inventory, api.clock, lambda *_: None, restored=lambda: True)
        self.source = _OneService(self.router)
        self.source.key = api.key
        self.source.targets = {}
        self.monitors = {
            name: PathMonitor(name, self.source, saved=saved.get(name))
            for name in sorted(process.peers)
        }

    def states(self) -> dict[str, PathState]:
        """Return the probe states to checkpoint."""
        return {name: monitor.state for name, monitor in self.monitors.items()}

    def plan(self) -> tuple[Route, Sequence[SliceChange]]:
        """Return the service's route and the writes that it requires."""
        self.router.set_paths({name: monitor.path for name, monitor in self.monitors.items()})
        view = self.router.read(self._key)
        route, _ = self.router.evaluate(view, Output.GLOBAL)
        return route, self._renderer.render(RoutedService(view, {Output.GLOBAL: route}, view.owned))
