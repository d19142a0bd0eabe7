"""The writes that mcs mode plans from remote exports and local objects."""

from typing import Any

import pytest

from clusters.model import (
    ChangeOp,
    Endpoint,
    ExportedService,
    ExportValidity,
    LocalService,
    Port,
    ServiceKey,
    SliceChange,
)
from clusters.settings import API_SERVER_SERVICE, CLOSED_NAMESPACES, NamespaceFilter
from tests.clusters.makers import CART, object_of
from tests.clusters.multicluster.import_store import GRPC, ImportStore, conditions, export
from tests.support.clock import FakeClock
from tests.support.routing import FakeRemoteView, StaticCluster, planner_of

WEB = (Port("http", 8080),)


class PlannerHarness:
    """A planner in cluster ``fjord`` and a fake API server that receives its writes."""

    def __init__(self) -> None:
        self.server = ImportStore()
        self.local = LocalService(CART)
        self.exports: dict[str, ExportedService] = {}
        self.view: dict[str, list[Endpoint]] = {}
        self.known: set[str] = {"mesa"}

    def plan(self, key=CART, stored=(), **settings) -> list[SliceChange]:
        """The first plan of a new agent."""
        others = FakeRemoteView(
            view=lambda _: self.view,
            exports=lambda _: self.exports,
            deletable=self.known.__contains__,
            member=lambda cluster: cluster in {"fjord", "mesa"},
            heard_at=lambda: dict.fromkeys(stored),
        )
        cluster = StaticCluster(lambda _: self.local, lambda _: [*self.server.objects.values()])
        planner = planner_of(cluster, others, FakeClock(), mcs=True, **settings)
        planner.inventory.imports_served = True
        return [change for change in planner.plan(key) if change.kind != "Event"]

    def settle(self) -> None:
        for _ in range(6):
            for change in self.plan():
                self.server.apply(change)
        assert self.plan() == []

    def export_locally(self, **fields: Any) -> None:
        endpoints = (Endpoint("10.1.0.1", WEB),)
        self.local = LocalService(
            CART, endpoints, export(2, **fields), export_validity=ExportValidity.VALID
        )

    def export_remotely(self, **fields: Any) -> None:
        self.exports["mesa"] = export(1, **fields)
        self.view["mesa"] = [Endpoint("10.2.0.1", WEB)]


def test_an_export_known_only_from_the_journal_neither_creates_nor_deletes_an_import() -> None:
    harness = PlannerHarness()
    harness.export_remotely()

    def unconfirmed() -> list[SliceChange]:
        return harness.plan(stored=["mesa"])

    assert unconfirmed() == []
    harness.server.store.put(
        object_of(
            "ServiceExport", "cart", metadata={"uid": "u", "resourceVersion": "1", "generation": 1}
        )
    )
    harness.export_locally()
    harness.settle()
    assert sources(harness) == ["fjord", "mesa"]
    assert unconfirmed() == []
    harness.local = LocalService(CART)
    assert [change.name for change in unconfirmed() if "mesa" in change.name] == []


@pytest.mark.covers("EC69")
def test_imported_objects_are_deleted_from_an_excluded_namespace() -> None:
    harness = PlannerHarness()
    harness.export_locally()
    harness.export_remotely()
    harness.server.store.put(
        object_of(
            "ServiceExport", "cart", metadata={"uid": "u", "resourceVersion": "1", "generation": 1}
        )
    )
    harness.settle()
    for namespaces in (NamespaceFilter(exclude=("sh*",)), NamespaceFilter(include=("bank",))):
        changes = harness.plan(stored=["mesa"], namespaces=namespaces)
        assert {change.op for change in changes} == {ChangeOp.DELETE}
        kinds = sorted(change.kind for change in changes)
        assert kinds == ["EndpointSlice", "EndpointSlice", "Service", "ServiceImport"]
    assert harness.plan(namespaces=NamespaceFilter(("shop",), ("kube-*",))) == []


@pytest.mark.covers("P62", "T11", "PM2")
@pytest.mark.parametrize(
    "key", [API_SERVER_SERVICE, *(ServiceKey(one, "dns") for one in sorted(CLOSED_NAMESPACES))]
)
def test_nothing_is_imported_into_system_namespaces_or_the_kubernetes_service(
    key: ServiceKey,
) -> None:
    harness = PlannerHarness()
    harness.export_remotely()

    def planned(namespaces: NamespaceFilter, key: ServiceKey) -> int:
        return len(harness.plan(key, namespaces=namespaces))

    assert planned(NamespaceFilter(), CART) > 0
    assert planned(NamespaceFilter(), key) == planned(NamespaceFilter(("kube-*", "*")), key) == 0


def sources(harness: PlannerHarness) -> list[str]:
    label = "multicluster.kubernetes.io/source-cluster"
    return sorted(item["metadata"]["labels"][label] for item in harness.server.slices())


def test_an_import_has_slices_of_local_and_remote_exports() -> None:
    harness = PlannerHarness()
    harness.export_locally()
    harness.export_remotely()
    harness.settle()
    assert sources(harness) == ["fjord", "mesa"]
    clusters = harness.server.of("ServiceImport")["status"]["clusters"]
    assert clusters == [{"cluster": "fjord"}, {"cluster": "mesa"}]


def test_an_import_omits_local_endpoints_that_are_not_exported() -> None:
    harness = PlannerHarness()
    harness.export_locally()
    harness.local = LocalService(
        CART, harness.local.endpoints, None, export_validity=ExportValidity.VALID
    )
    harness.export_remotely()
    harness.settle()
    assert sources(harness) == ["mesa"]


def test_a_service_export_gets_valid_ready_and_conflict_conditions() -> None:
    harness = PlannerHarness()
    harness.server.store.put(
        object_of(
            "ServiceExport", "cart", metadata={"uid": "u", "resourceVersion": "1", "generation": 1}
        )
    )
    harness.settle()
    assert conditions(harness.server.of("ServiceExport"))["Valid"]["reason"] == "NoService"
    harness.export_locally(ports=[GRPC])
    harness.export_remotely()
    harness.settle()
    found = conditions(harness.server.of("ServiceExport"))
    assert found["Valid"]["status"] == found["Ready"]["status"] == "True"
    assert found["Conflict"]["reason"] == "PortConflict"


def test_a_removed_local_export_applies_at_once_but_a_remote_one_awaits_its_clusters_state() -> (
    None
):
    harness = PlannerHarness()
    harness.export_locally()
    harness.export_remotely()
    harness.settle()
    harness.local = LocalService(CART)
    harness.settle()
    assert sources(harness) == ["mesa"]
    harness.exports, harness.view, harness.known = {}, {}, set()
    assert harness.plan() == []
    harness.known = {"mesa"}
    harness.settle()
    assert sources(harness) == []
    assert harness.server.of("ServiceImport")["status"]["clusters"] == []


def test_an_unknown_cluster_is_removed_from_the_service_import_status() -> None:
    harness = PlannerHarness()
    harness.export_remotely()
    harness.settle()
    harness.server.of("ServiceImport")["status"]["clusters"] = [{"cluster": "moon"}]
    harness.settle()
    assert sources(harness) == ["mesa"]
    assert harness.server.of("ServiceImport")["status"]["clusters"] == [{"cluster": "mesa"}]


class ReadCountingManifest(dict[str, Any]):
    """An object that counts how often its endpoints are read."""

    times = 0

    def get(self, name: str, default: Any = None, /) -> Any:
        self.times += name == "endpoints"
        return super().get(name, default)


def plan_writes(
    planner, view: list[Endpoint], existing: list[ReadCountingManifest]
) -> list[SliceChange]:
    planner.inventory.remote_view.view = lambda _: {"mesa": view}
    planner.inventory.owned = lambda _: existing
    return list(planner.plan(CART))


def test_a_change_in_a_big_service_reads_only_the_slices_that_changed() -> None:
    planner = planner_of(StaticCluster(), FakeRemoteView(), FakeClock())
    view = [Endpoint(f"10.2.{number // 250}.{number % 250}", WEB) for number in range(300)]
    existing = [ReadCountingManifest(change.manifest) for change in plan_writes(planner, view, [])]
    assert len(existing) == 3
    assert plan_writes(planner, view, existing) == []
    assert [one.times for one in existing] == [1, 1, 1]

    view[7] = Endpoint(view[7].address, WEB, ready=False)
    (change,) = plan_writes(planner, view, existing)
    assert change.op is ChangeOp.UPDATE
    existing = [
        ReadCountingManifest(change.manifest) if one["metadata"]["name"] == change.name else one
        for one in existing
    ]
    assert plan_writes(planner, view, existing) == []
    assert sorted(one.times for one in existing) == [1, 1, 1]

    emptied = ReadCountingManifest({**existing[1], "endpoints": []})
    (repair,) = plan_writes(planner, view, [existing[0], emptied, existing[2]])
    assert repair.name == emptied["metadata"]["name"]
    assert len(plan_writes(planner, [], existing)) == 3
    assert plan_writes(planner, [], []) == []
