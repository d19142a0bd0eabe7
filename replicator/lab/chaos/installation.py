"""Runs chaos scripts against agents installed in Kubernetes clusters.

Each cluster gets a namespace with a global Service for every generated service. The harness writes
the EndpointSlice in the service's home cluster, and agents replicate it to the others. These
Services are headless and have no clients, so they receive no traffic.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from datetime import datetime
from pathlib import Path
from typing import Any

from clusters.names import LABEL_PROXIED, LABEL_SOURCE_CLUSTER
from clusters.policy import PROBE
from clusters.reading.opt_in import GLOBAL_ANNOTATION
from clusters.runtime.clock import Clock, cancel_all
from replicator.cli.console.cluster_access import AGENTS
from replicator.cli.console.output import warn
from replicator.errors import UnreachableError
from replicator.lab.chaos.cluster import Cluster
from replicator.lab.chaos.environment import by_command
from replicator.lab.chaos.folders import NAMESPACE, endpoint_slice
from replicator.lab.chaos.ledger import SERVICES, Element
from replicator.lab.chaos.run import View
from replicator.lab.chaos.script import Fault, Kind, Script
from replicator.lab.chaos.traffic import IMPORTED, Routes, routes_of
from replicator.reports.diagnosis.codes import Trait
from replicator.reports.diagnosis.document import as_status
from replicator.reports.diagnosis.findings import findings_of

_RETRY_SECONDS = 0.1
_NAMESPACES = "/apis/discovery.k8s.io/v1/namespaces"
_SLICES = f"{_NAMESPACES}/{NAMESPACE}/endpointslices"
_REMOTE_SLICES = f"{_SLICES}?labelSelector={LABEL_SOURCE_CLUSTER}"
_SUPPORTED = frozenset({Kind.KILL, Kind.STATE_LOST, Kind.COMMAND})
_FORGOTTEN = "the cluster would stay forgotten until an operator readmits it"
_OTHER_MEANS = "kubectl cannot inject this fault, so use a `command` fault"
_KEPT = "agent state is on a persistent volume"


def unsupported(clusters: Iterable[Cluster]) -> dict[Kind, str]:
    """Return the faults that cannot be injected into these clusters, with the reason."""
    reasons = dict.fromkeys(set(Kind) - _SUPPORTED, _OTHER_MEANS) | {Kind.REGION_LOST: _FORGOTTEN}
    return reasons | (
        {Kind.STATE_LOST: _KEPT} if any(cluster.keeps_state for cluster in clusters) else {}
    )


def objects(regions: Sequence[str], here: str) -> Iterator[dict[str, Any]]:
    """Yield the Services and empty EndpointSlices to create in cluster ``here``."""
    # The addresses are invented and may belong to real hosts, so agents must not probe them.
    about = {"namespace": NAMESPACE, "annotations": {GLOBAL_ANNOTATION: "true", PROBE: "false"}}
    ports = [{"name": "http", "port": 8080, "protocol": "TCP"}]
    for region in regions:
        for number in range(SERVICES):
            name = _name(regions, region, f"shop-{number}")
            yield {
                "apiVersion": "v1",
                "kind": "Service",
                "metadata": {"name": name, **about},
                "spec": {"clusterIP": "None", "ports": ports},
            }
            if region == here:
                yield endpoint_slice(name, ())


def _name(regions: Sequence[str], region: str, service: str) -> str:
    """Name a Service by region index, because a region name may fill a whole DNS label."""
    return f"{service}-of-{regions.index(region)}"


def shown(slices: Iterable[Mapping[str, Any]]) -> tuple[Element, ...]:
    """Return the endpoints that agents added to the generated Services."""
    return tuple(
        Element(labels[LABEL_SOURCE_CLUSTER], service, address)
        for labels, endpoints in (
            (manifest["metadata"]["labels"], manifest.get("endpoints") or ()) for manifest in slices
        )
        for service, of, _ in [labels.get(LABEL_PROXIED, "").partition("-of-")]
        if of
        for endpoint in endpoints
        for address in endpoint["addresses"]
    )


class Installation:
    """Implements :class:`~replicator.lab.chaos.run.Victim` for Kubernetes clusters."""

    def __init__(
        self, folder: Path, clusters: Mapping[str, Cluster], script: Script, clock: Clock
    ) -> None:
        """Use the clusters that the script names. ``folder`` must be private to the user."""
        self._regions = script.regions
        self._clusters = {region: clusters[region] for region in script.regions}
        self._services = script.services
        self._folder = folder
        self._clock = clock
        self._wanted: dict[str, dict[str, Sequence[str]]] = {
            region: {} for region in self._clusters
        }
        self._writers: list[asyncio.Task[None]] = []
        self._since = ""

    async def start(self, now: datetime) -> None:
        self._since = now.isoformat(timespec="seconds")
        for number, (region, cluster) in enumerate(self._clusters.items()):
            # Not in a thread, which would keep creating objects after an interrupt.
            cluster.make(NAMESPACE, [*objects(self._regions, region)])
            await cluster.open(self._folder / str(number))
        self._writers = [asyncio.create_task(self._write(region)) for region in self._clusters]

    async def stop(self) -> None:
        """Delete the created namespaces, and warn about any that remain."""
        await cancel_all(self._writers)
        await asyncio.gather(
            *(asyncio.to_thread(self._remove, cluster) for cluster in self._clusters.values())
        )
        await asyncio.gather(*(cluster.close() for cluster in self._clusters.values()))

    @staticmethod
    def _remove(cluster: Cluster) -> None:
        try:
            cluster.remove()
        except UnreachableError as error:
            warn(f"namespace {NAMESPACE} could not be deleted in {cluster.name}: {error.message}")

    def kill(self) -> None:
        """Do nothing: :meth:`stop` takes at most a minute."""

    def save_log(self, region: str, path: Path) -> None:
        """Save the logs of a region's remaining agent pods since the start of the run."""
        options = "--prefix", "--tail=-1", f"--since-time={self._since}"
        try:
            text = self._clusters[region].of_agents("logs", AGENTS, *options)
        except UnreachableError as error:
            text = f"{error}\n"
        path.write_text(text, encoding="utf-8")

    async def look(self) -> Mapping[str, View]:
        views = await asyncio.gather(*(self._view(*pair) for pair in self._clusters.items()))
        return dict(zip(self._clusters, views, strict=True))

    async def routes(self, region: str) -> Routes | None:
        """Read the slices of the script's services, or else those of the generated Services."""
        namespaces = sorted({name.partition("/")[0] for name in self._services}) or [NAMESPACE]
        slices = []
        for namespace in namespaces:
            path = f"{_NAMESPACES}/{namespace}/endpointslices"
            response = await self._clusters[region].ask("GET", path)
            if response is None:
                return None
            slices += response["items"]
        return {
            name: regions
            for name, regions in routes_of(slices, region).items()
            if not self._services or name.removesuffix(IMPORTED) in self._services
        }

    async def _view(self, region: str, cluster: Cluster) -> View:
        status, slices = await asyncio.gather(cluster.status(), cluster.ask("GET", _REMOTE_SLICES))
        troubles = [] if slices else [f"{region}: its API server does not respond"]
        if status is None:
            troubles.append(f"{region} does not respond")
        else:
            troubles += [
                f"{region}: {finding.message}"
                for finding in findings_of(as_status(status))
                if not (finding.has(Trait.LASTING) or finding.is_about_workload)
            ]
        return View(tuple(troubles), None if slices is None else shown(slices["items"]))

    def state(self, region: str, service: str, addresses: Sequence[str]) -> None:
        self._wanted[region][_name(self._regions, region, service)] = addresses

    async def _write(self, region: str) -> None:
        """Keep reconciling a region's source slices, so failed writes are retried."""
        wanted = self._wanted[region]
        held = dict[str, Sequence[str]]()
        while True:
            await self._clock.sleep(_RETRY_SECONDS)
            for name, addresses in list(wanted.items()):
                if held.get(name) != addresses and await self._put(region, name, addresses):
                    held[name] = addresses

    async def _put(self, region: str, name: str, addresses: Sequence[str]) -> bool:
        """Update a slice. Its resourceVersion stops a delayed write from undoing a later one."""
        cluster = self._clusters[region]
        wanted = endpoint_slice(name, addresses)
        path = f"{_SLICES}/{wanted['metadata']['name']}"
        stored = await cluster.ask("GET", path)
        if stored is None:
            return False
        body = {**stored, "endpoints": wanted["endpoints"]}
        return await cluster.ask("PUT", path, body) is not None

    def broken(self, fault: Fault) -> AbstractAsyncContextManager[None]:
        return by_command(fault) if fault.fault is Kind.COMMAND else self._killed(fault)

    @asynccontextmanager
    async def _killed(self, fault: Fault) -> AsyncIterator[None]:
        """Delete pods. Kubernetes replaces them immediately, with empty local state."""
        all_of_them = fault.fault is Kind.STATE_LOST
        await self._clusters[fault.region].kill(all_of_them=all_of_them)
        yield
