"""A restored import keeps a working clusterset IP while one of its exporters is silent."""

import pytest

from clusters.model import Endpoint, Port
from tests.clusters.multicluster.import_store import ImportStore, export
from tests.clusters.slices.slice_store import no

pytestmark = pytest.mark.parametrize("known", [{}, {"fjord": export(2)}], ids=["none", "one"])


def imported(**fields):
    server = ImportStore()
    server.sync(
        {"mesa": export(1, **fields)}, {"mesa": [Endpoint("10.2.0.1", (Port("http", 80),))]}
    )
    return server


def lose_derived(server):
    return server.remove("Service")


def test_a_derived_services_owner_reference_is_updated_to_the_restored_imports_uid(known):
    server = imported()
    server.of("ServiceImport")["metadata"]["uid"] = "restored"
    server.sync(known, {}, no)
    assert [one["uid"] for one in server.of("Service")["metadata"]["ownerReferences"]] == [
        "restored"
    ]


def test_a_missing_derived_service_is_rebuilt_from_the_import(known):
    server = imported(sessionAffinity="ClientIP")
    lost, spec = lose_derived(server), dict(server.of("ServiceImport")["spec"])
    server.of("ServiceImport")["spec"]["ips"] = ["10.96.9.9"]
    assert server.sync(known, {}, no) == ["create Service", "update ServiceImport"]
    rebuilt = server.of("Service")["spec"]
    assert rebuilt == lost["spec"] | {name: rebuilt[name] for name in ("clusterIP", "clusterIPs")}
    assert server.of("ServiceImport")["spec"] == spec | {"ips": rebuilt["clusterIPs"]}


def test_a_headless_import_gets_no_derived_service(known):
    assert imported(type="Headless").sync(known, {}, no) == []


def test_an_import_that_is_being_deleted_gets_no_derived_service(known):
    server = imported()
    lose_derived(server)
    server.of("ServiceImport")["metadata"]["deletionTimestamp"] = "2026-03-01T12:00:00Z"
    assert server.sync(known, {}, no) == []
