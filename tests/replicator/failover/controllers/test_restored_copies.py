"""Our objects are removed from a namespace into which a backup restored them."""

from copy import deepcopy

import pytest

from clusters.model import ServiceKey
from clusters.names import derived_name
from clusters.settings import NamespaceFilter
from tests.clusters.makers import CART, object_of
from tests.clusters.multicluster.import_store import export
from tests.support.routing_harness import RoutingHarness

COPY = ServiceKey("copy", "cart")


def restored(*, exported=False):
    east = RoutingHarness()
    east.service(affinity="none")
    east.exports = {"west": export()}
    east.settle(11)
    for manifest in map(deepcopy, east.catalog.owned(CART)):
        manifest["metadata"]["namespace"] = "copy"
        manifest["metadata"].pop("ownerReferences", None)
        east.store.put(manifest)
    if not exported:
        east.remote, east.exports = {"west": [], "north": []}, {}
    return east


def converge(east, key):
    for _ in range(8):
        for change in east.planner.plan(key):
            if change.kind != "Event":
                east.store.apply(change)
    return [(one["kind"], one["metadata"]["name"]) for one in east.catalog.owned(key)]


def test_every_kind_of_restored_object_is_deleted():
    east = restored()
    kinds = {one["kind"] for one in east.catalog.owned(COPY)}
    assert kinds == {"EndpointSlice", "Service", "ServiceImport"}
    converge(east, COPY)
    east.clock.advance(10)
    assert converge(east, COPY) == []


def test_a_restored_derived_service_is_replaced_if_the_new_namespace_imports_the_service():
    left = converge(restored(exported=True), COPY)
    assert [name for kind, name in left if kind == "Service"] == [derived_name(COPY)]


@pytest.mark.parametrize(
    ("name", "annotations", "spec"),
    [
        ("my-copy", {"replicator.dev/derived-from": "cart"}, {}),
        ("derived-0123456789", {"replicator.dev/derived-from": "cart"}, {"selector": {"a": "b"}}),
        ("derived-0123456789", {}, {}),
    ],
)
def test_a_users_service_that_resembles_a_derived_one_is_not_treated_as_managed(
    name, annotations, spec
):
    east = RoutingHarness()
    east.store.put(object_of("Service", name, metadata={"annotations": annotations}, spec=spec))
    assert east.catalog.owned(CART) == ()


@pytest.mark.parametrize("namespaces", [NamespaceFilter(), NamespaceFilter(("other",))])
def test_the_import_and_derived_service_of_another_controller_are_kept(namespaces):
    east = RoutingHarness(namespaces=namespaces)
    owner = {
        "apiVersion": "multicluster.x-k8s.io/v1alpha1",
        "kind": "ServiceImport",
        "name": "cart",
    }
    east.store.put(object_of("ServiceImport", "cart") | {"apiVersion": owner["apiVersion"]})
    east.store.put(object_of("Service", derived_name(CART), metadata={"ownerReferences": [owner]}))
    east.settle(11)
    assert [kind for kind, _ in converge(east, CART)] == ["Service", "ServiceImport"]
