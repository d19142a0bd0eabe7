"""Every slice names a Service, without which CoreDNS answers no reverse lookup."""

from copy import deepcopy

import pytest

from clusters import names
from clusters.model import Endpoint, Port
from tests.clusters.makers import CART
from tests.clusters.multicluster.import_store import ImportStore, export
from tests.support.slice_format_1_0 import in_format_1_0
from tests.support.slice_writes import plan

DERIVED = names.derived_name(CART)
HEADLESS, WITH_IP = {"west": export(type="Headless")}, {"west": export()}
PODS = {"west": [Endpoint("10.2.0.1", (Port("http", 8080),), hostname="db-0")]}


def labels(store):
    (found,) = store.slices()
    return found["metadata"]["labels"]


@pytest.fixture
def store():
    store = ImportStore()
    store.sync(HEADLESS, PODS)
    return store


def test_a_headless_import_has_a_headless_derived_service_and_no_ip(store):
    service, imported = store.of("Service"), store.of("ServiceImport")
    assert (service["metadata"]["name"], service["spec"]["clusterIP"]) == (DERIVED, "None")
    assert service["metadata"]["ownerReferences"] == [names.owner_of(imported)]
    assert "ips" not in imported["spec"]
    assert (labels(store)[names.LABEL_PROXIED], labels(store)[names.LABEL_HEADLESS]) == (
        DERIVED,
        "",
    )


def test_a_slice_without_an_import_names_a_service_too():
    (change,) = plan(CART, PODS, [], deletable=lambda _: True)
    assert change.manifest["metadata"]["labels"][names.LABEL_PROXIED] == DERIVED
    assert names.LABEL_PROXIED not in in_format_1_0(change.manifest)["metadata"]["labels"]


@pytest.mark.parametrize("heard", [True, False])
def test_an_import_of_release_1_6_is_labelled_in_place_before_its_service_is_created(store, heard):
    old = deepcopy(store.of("EndpointSlice"))
    del (
        old["metadata"]["labels"][names.LABEL_PROXIED],
        old["metadata"]["labels"][names.LABEL_HEADLESS],
    )
    del old["metadata"]["annotations"]["replicator.dev/format"]
    store.store.put(old)
    store.remove("Service")
    writes = store.sync(HEADLESS if heard else {}, PODS, lambda _: heard, routed=True)
    assert writes == ["update EndpointSlice", "create Service"]
    assert store.of("Service")["spec"]["clusterIP"] == "None"
    assert store.of("EndpointSlice")["endpoints"] == old["endpoints"]


def test_a_headless_import_whose_exporter_is_unheard_is_not_rewritten(store):
    assert store.sync({}, PODS, lambda _: False, routed=True) == []


def test_a_change_to_a_clusterset_ip_replaces_the_headless_derived_service(store):
    store.sync(WITH_IP, PODS)
    assert store.of("ServiceImport")["spec"]["ips"] == store.of("Service")["spec"]["clusterIPs"]
    assert store.of("Service")["spec"]["clusterIP"] != "None"
    assert names.LABEL_HEADLESS not in labels(store)


def test_the_last_unexport_removes_the_headless_derived_service(store):
    store.sync({})
    assert store.objects == {}
