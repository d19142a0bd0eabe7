"""Global Services against an in-memory API server: attached slices, failover and write counts."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from clusters.kubernetes import KubernetesSettings
from clusters.model import Endpoint, ExportedService, Port
from clusters.runtime.work_queue import WorkQueue
from clusters.settings import ExportMode
from tests.support.backend_harness import CART, BackendHarness, cart_slice, running_backend
from tests.support.memory_api import MemoryApi, Object
from tests.support.routing import FakeRemoteView, planner_of, writer_of
from tests.support.scripted_api import eventually

HTTP = Port("http", 9090)
EXPORT = ExportedService(
    "2026-03-01T10:00:00Z",
    (("ports", [{"name": "http", "port": 80, "protocol": "TCP"}]), ("type", "ClusterSetIP")),
)
SPEC = {"selector": {"app": "cart"}, "ports": [{"name": "http", "port": 80}]}


def cart(spec: Object | None = None, **annotations: str) -> Object:
    """The Service, global unless annotations say otherwise."""
    named = {
        f"replicator.dev/{name}": text for name, text in {"global": "true", **annotations}.items()
    }
    metadata = {"name": "cart", "namespace": "shop", "annotations": named}
    return {"metadata": metadata, "spec": spec or SPEC}


class ImportingCluster:
    """A cluster whose importer reconciles only on request."""

    def __init__(self, backend: BackendHarness) -> None:
        self.backend = backend
        self.view: dict[str, list[Endpoint]] = {}
        self.exports: dict[str, ExportedService] = {}
        self.complete = True
        clock, cluster = backend.clock, backend.cluster
        self.queue = queue = WorkQueue(clock)
        others = FakeRemoteView(
            view=lambda _: self.view,
            exports=lambda _: self.exports,
            deletable=lambda _: self.complete,
            heard_at=lambda: dict.fromkeys(self.view, clock.monotonic()),
        )
        self.planner = planner_of(cluster, others, clock, queue, mcs=True)
        self.writer = writer_of(self.planner, queue, clock)

    def due(self) -> list:
        """The services that a tick of the agent would plan again."""
        found = []
        self.planner.router.subscribe(found.extend)
        self.planner.review()
        return list(found)

    async def reconcile_twice(self) -> list[str]:
        """Return the HTTP methods of the first pass. The second must write nothing."""
        before = len(self.backend.memory.writes)
        await self.writer.reconcile(CART)
        for event in list(self.writer.events):
            await self.writer.reconcile(event)
        done = [method for method, _ in self.backend.memory.writes[before:]]
        await self.writer.reconcile(CART)
        assert len(self.backend.memory.writes) == before + len(done)
        return done

    async def set_local_endpoints(self, *addresses: str, ready: bool = True) -> None:
        """Write the local EndpointSlice and wait until the agent has seen it."""
        one = cart_slice(None, *addresses)
        for entry in one["endpoints"]:
            entry["conditions"]["ready"] = ready
        self.backend.memory.put("endpointslices", one)
        wanted = [(address, ready) for address in addresses]
        local = self.backend.cluster.local
        await eventually(
            lambda: [(one.address, one.ready) for one in local(CART).endpoints] == wanted
        )

    async def put(self, service: Object) -> None:
        """Change the Service, and wait until it is seen."""
        stored = self.backend.memory.put("services", service)
        before = len(self.backend.local)
        if service["metadata"]["annotations"]:
            await eventually(lambda: len(self.backend.local) > before)
        assert stored["metadata"]["name"] == "cart"

    def joined(self) -> list[Object]:
        held = self.backend.memory.objects("endpointslices").values()
        label = "multicluster.kubernetes.io/source-cluster"
        return [one for one in held if label in one["metadata"].get("labels", {})]

    def ready(self) -> dict[str, bool]:
        """Return the readiness of each attached remote address."""
        return {
            entry["addresses"][0]: entry["conditions"]["ready"]
            for one in self.joined()
            for entry in one["endpoints"]
        }

    def events(self) -> list[tuple[str, str]]:
        """Reasons and messages of the events, in the order of time."""
        held = sorted(self.backend.memory.objects("events").items())
        return [(one["reason"], one["message"]) for _, one in held]


@asynccontextmanager
async def importing_cluster(
    service: Object, *set_local_endpoints: str, **settings: Any
) -> AsyncIterator[ImportingCluster]:
    """Yield a cluster with ``service`` and the ready local addresses ``own``."""
    memory = MemoryApi(**settings)
    memory.put("services", service)
    if set_local_endpoints:
        memory.put("endpointslices", cart_slice(None, *set_local_endpoints))
    async with running_backend(
        memory=memory,
        export=ExportMode.SERVICE_EXPORT,
        settings=KubernetesSettings(multicluster=True),
    ) as backend:
        for _ in range(50):
            await backend.api.nothing_for(0.2)
            if backend.cluster.health().synced:
                break
        await backend.cluster.wait_synced()
        yield ImportingCluster(backend)


async def test_remote_endpoints_are_attached_without_the_mcs_crds() -> None:
    async with importing_cluster(cart(affinity="none"), "10.1.0.1") as here:
        here.view = {"mesa": [Endpoint("10.2.0.1", (HTTP,)), Endpoint("fd00::2", (HTTP,))]}
        assert await here.reconcile_twice() == ["POST", "POST"]
        assert here.ready() == {"10.2.0.1": True, "fd00::2": False}
        for one in here.joined():
            assert one["metadata"]["labels"] == {
                "kubernetes.io/service-name": "cart",
                "endpointslice.kubernetes.io/managed-by": "crdt-replicator",
                "multicluster.kubernetes.io/source-cluster": "mesa",
            }
            assert [(port["name"], port["port"]) for port in one["ports"]] == [("http", 9090)]
        assert sorted(one["addressType"] for one in here.joined()) == ["IPv4", "IPv6"]
        assert here.events() == []


async def test_an_attached_slice_is_not_exported_even_without_its_labels() -> None:
    async with importing_cluster(cart(affinity="none"), "10.1.0.1") as here:
        here.view = {"mesa": [Endpoint("10.2.0.1", (HTTP,))]}
        await here.reconcile_twice()
        assert here.backend.addresses() == ["10.1.0.1"]
        (one,) = here.joined()
        labels = {"kubernetes.io/service-name": "cart"}
        metadata = {**one["metadata"], "labels": labels, "annotations": {}}
        before = len(here.backend.owned)
        here.backend.memory.put("endpointslices", {**one, "metadata": metadata})
        await eventually(lambda: len(here.backend.owned) > before)
        assert here.backend.addresses() == ["10.1.0.1"]
        await here.writer.reconcile(CART)
        assert await here.reconcile_twice() == ["PUT"], (
            "the previous pass only recorded the external edit"
        )
        assert len(here.joined()) == 1


async def test_failover_and_failback_each_cost_one_write_per_slice() -> None:
    async with importing_cluster(cart(), "10.1.0.1") as here:
        mesa = [Endpoint(f"10.2.{n // 100}.{n % 100 + 1}", (HTTP,)) for n in range(150)]
        here.view = {"mesa": mesa, "pine": [Endpoint("10.3.0.1", (HTTP,))]}
        assert await here.reconcile_twice() == ["POST"] * 3
        assert set(here.ready().values()) == {False}

        await here.set_local_endpoints("10.1.0.1", ready=False)
        assert await here.reconcile_twice() == [*["PUT"] * 3, "POST"]
        assert set(here.ready().values()) == {True}

        await here.set_local_endpoints("10.1.0.1")
        assert await here.reconcile_twice() == []
        here.backend.clock.advance(9.0)
        assert (here.due(), await here.reconcile_twice()) == ([], [])
        here.backend.clock.advance(1.0)
        assert here.due() == [CART]
        assert await here.reconcile_twice() == [*["PUT"] * 3, "POST"]
        assert set(here.ready().values()) == {False}
        here.backend.clock.advance(60.0)
        assert (here.due(), await here.reconcile_twice()) == ([], [])


async def test_remote_endpoints_kept_during_an_incomplete_sync_still_fail_over_and_back() -> None:
    async with importing_cluster(cart(), "10.1.0.1") as here:
        here.view = {"mesa": [Endpoint("10.2.0.1", (HTTP,))]}
        await here.reconcile_twice()
        here.view, here.complete = {}, False
        assert await here.reconcile_twice() == []
        for ready, pause in ((False, 0.0), (True, 10.0)):
            await here.set_local_endpoints("10.1.0.1", ready=ready)
            await here.writer.reconcile(CART)
            here.backend.clock.advance(pause)
            await here.writer.reconcile(CART)
            assert here.ready() == {"10.2.0.1": not ready}
        here.complete = True
        assert await here.reconcile_twice() == ["DELETE", "POST", "POST"]
        assert [reason for reason, _ in here.events()] == ["Failover", "Recovered"]


async def test_a_flapping_local_endpoint_does_not_cause_a_failback() -> None:
    async with importing_cluster(cart(), "10.1.0.1") as here:
        here.view = {"mesa": [Endpoint("10.2.0.1", (HTTP,))]}
        await here.set_local_endpoints("10.1.0.1", ready=False)
        assert await here.reconcile_twice() == ["POST"]
        for ready in (True, False, True, False, True):
            await here.set_local_endpoints("10.1.0.1", ready=ready)
            assert await here.reconcile_twice() == []
            here.backend.clock.advance(6.0)
            assert await here.reconcile_twice() == []
        assert here.ready() == {"10.2.0.1": True}


async def test_ports_that_the_service_lacks_are_omitted_with_one_event() -> None:
    async with importing_cluster(cart(affinity="none"), "10.1.0.1") as here:
        debug = Port("debug", 6060)
        both = Endpoint("10.2.0.1", (debug, HTTP))
        here.view = {"mesa": [both, Endpoint("10.2.0.2", (debug,))]}
        assert await here.reconcile_twice() == ["POST", "POST"]
        assert here.ready() == {"10.2.0.1": True}
        ((reason, message),) = here.events()
        assert reason == "PortsLeftOut"
        assert "debug of mesa" in message
        (event,) = here.backend.memory.objects("events").values()
        service = here.backend.memory.objects("services")["shop", "cart"]
        assert event["involvedObject"]["uid"] == service["metadata"]["uid"]


async def test_a_local_traffic_policy_and_an_unknown_affinity_each_emit_an_event() -> None:
    spec = {**SPEC, "internalTrafficPolicy": "Local"}
    async with importing_cluster(cart(spec, affinity="far"), "10.1.0.1") as here:
        await here.reconcile_twice()
        assert sorted(reason for reason, _ in here.events()) == [
            "RemoteEndpointsExcluded",
            "UnknownAffinity",
        ]


async def test_a_selectorless_service_with_foreign_slices_gets_no_remote_endpoints() -> None:
    async with importing_cluster(cart({"ports": SPEC["ports"]}), "10.1.0.1") as here:
        here.view = {"mesa": [Endpoint("10.2.0.1", (HTTP,))]}
        assert await here.reconcile_twice() == ["POST"]
        assert (here.joined(), [reason for reason, _ in here.events()]) == ([], ["SlicesOfOthers"])


async def test_a_service_without_selector_or_slices_uses_remote_endpoints() -> None:
    async with importing_cluster(cart({"ports": SPEC["ports"]})) as here:
        here.view = {"mesa": [Endpoint("10.2.0.1", (HTTP,))]}
        assert await here.reconcile_twice() == ["POST"]
        assert here.ready() == {"10.2.0.1": True}


async def test_a_headless_service_without_ports_gets_addresses_without_hostnames() -> None:
    spec = {"selector": {"app": "cart"}, "clusterIP": "None"}
    async with importing_cluster(cart(spec, affinity="none"), "10.1.0.1") as here:
        here.view = {"mesa": [Endpoint("10.2.0.1", None, hostname="db-0")]}
        await here.reconcile_twice()
        ((entry,),) = (one["endpoints"] for one in here.joined())
        assert (entry["addresses"], entry.get("hostname")) == (["10.2.0.1"], None)
        assert "service.kubernetes.io/headless" in here.joined()[0]["metadata"]["labels"]


async def test_attached_slices_are_deleted_when_a_service_stops_being_global() -> None:
    async with importing_cluster(cart(), "10.1.0.1") as here:
        here.view = {"mesa": [Endpoint("10.2.0.1", (HTTP,))]}
        assert here.backend.cluster.local(CART).export is not None
        await here.reconcile_twice()
        await here.put(cart(**{"global": "false"}))
        assert here.backend.cluster.local(CART).export is None
        assert await here.reconcile_twice() == ["DELETE"]


async def test_a_service_can_be_both_global_and_imported_through_mcs() -> None:
    async with importing_cluster(cart(), "10.1.0.1", not_served=frozenset()) as here:
        here.view = {"mesa": [Endpoint("10.2.0.1", (HTTP,))]}
        here.planner.inventory.imports_served = True
        assert await here.reconcile_twice() == ["POST"]
        assert here.backend.memory.objects("serviceimports") == {}, "only global: no import"
        here.exports = {"mesa": EXPORT}
        await here.writer.reconcile(CART)
        await here.writer.reconcile(CART)
        assert list(here.backend.memory.objects("serviceimports")) == [("shop", "cart")]
        names = {one["metadata"]["labels"]["kubernetes.io/service-name"] for one in here.joined()}
        assert len(names) == 2
        assert "cart" in names
