"""The service catalog: its answers, and which services each change marks as touched."""

import copy
import json
from collections.abc import Iterable
from typing import Any

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from clusters.errors import ManifestError
from clusters.model import Endpoint, ExportValidity, LocalService, Manifest, Port, ServiceKey
from clusters.names import derived_name
from clusters.reading.catalog import ServiceCatalog, Touched, merged
from clusters.settings import ExportMode, NamespaceFilter
from tests.clusters.makers import (
    CART,
    TRIGGER,
    addresses,
    catalog,
    endpoints_of,
    entry,
    object_of,
    slice_of,
)
from tests.support.slice_writes import plan

NOTHING = Touched()
LOCAL = Touched(local=frozenset({CART}))
OWNED = Touched(owned=frozenset({CART}))


def replace_all(found, kind, manifests, **options):
    return merged(list(found.replace_all(kind, manifests, **options)))


def services_of(
    objects: Iterable[Manifest], namespaces: NamespaceFilter | None = None
) -> dict[ServiceKey, LocalService]:
    """Return the services that a fresh catalog reads from these objects."""
    found = ServiceCatalog(
        cluster="fjord", export=ExportMode.ALL, namespaces=namespaces or NamespaceFilter()
    )
    for manifest in objects:
        found.upsert(manifest)
    return {key: found.local(key) for key in found.services()}


def versioned(manifest: Manifest, version: str, uid: str = "u-1") -> Manifest:
    found = copy.deepcopy(manifest)
    found["metadata"].update(uid=uid, resourceVersion=version)
    return found


def own_slice(service: str = "cart") -> Manifest:
    """Return a slice as the agent writes it for cluster mesa."""
    remote = {"mesa": [Endpoint("10.40.1.4", (Port("http", 8080),))]}
    (change,) = plan(ServiceKey("shop", service), remote, [], deletable=lambda _: True)
    return change.manifest


def test_upsert_and_delete_add_and_remove_a_services_endpoints() -> None:
    found = catalog()
    one = slice_of("cart-1", entry("10.20.1.4"))
    assert found.upsert(one) == LOCAL
    assert found.services() == {CART}
    assert addresses(found) == ["10.20.1.4"]
    assert found.delete(one) == LOCAL
    assert found.services() == frozenset()
    assert found.local(CART).endpoints == ()
    assert found.delete(one) == NOTHING


@pytest.mark.covers("E13")
def test_the_same_version_of_an_object_is_read_once() -> None:
    found = catalog()
    found.upsert(versioned(slice_of("cart-1", entry("10.20.1.4")), "7"))
    before = found.local(CART)
    assert found.upsert(versioned(slice_of("cart-1"), "7")) == NOTHING
    assert found.local(CART) is before


@pytest.mark.covers("W10")
def test_a_forced_relist_rereads_objects_with_an_unchanged_version() -> None:
    found = catalog()
    found.upsert(versioned(slice_of("cart-1", entry("10.20.1.4")), "7"))
    restored = versioned(slice_of("cart-1", entry("10.20.1.5")), "7")
    assert replace_all(found, "EndpointSlice", [restored]) == NOTHING
    assert replace_all(found, "EndpointSlice", [restored], force=True) == LOCAL
    assert addresses(found) == ["10.20.1.5"]


@pytest.mark.covers("E12")
def test_a_change_of_unreplicated_slice_fields_marks_no_service_as_changed() -> None:
    found = catalog()
    plain = versioned(slice_of("cart-1", entry("10.20.1.4")), "1")
    found.upsert(plain)
    before = found.local(CART)
    noisy = versioned(plain, "2")
    noisy["metadata"]["managedFields"] = [{"manager": "kcm"}]
    noisy["metadata"]["labels"]["team"] = "blue"
    noisy["futureTop"] = [1]
    noisy["endpoints"][0]["hints"] = {"forZones": [{"name": "zone-a"}]}
    assert found.upsert(noisy) == NOTHING
    assert found.local(CART) is before


def test_a_new_trigger_time_changes_a_service_only_if_another_slice_conflicts() -> None:
    found = catalog()
    old, new = "2025-12-02T06:00:01Z", "2025-12-02T06:00:09Z"
    found.upsert(slice_of("a", entry("10.20.1.4", uid="p", ready=True), trigger=old))
    late = slice_of("a", entry("10.20.1.4", uid="p", ready=True), trigger=new)
    assert found.upsert(late) == NOTHING
    rival = "2025-12-02T06:00:05Z"
    found.upsert(slice_of("b", entry("10.20.1.4", uid="p", ready=False), trigger=rival))
    assert [item.ready for item in found.local(CART).endpoints] == [True]
    assert (
        found.upsert(slice_of("a", entry("10.20.1.4", uid="p", ready=True), trigger=old)) == LOCAL
    )
    assert [item.ready for item in found.local(CART).endpoints] == [False]


@pytest.mark.covers("E2")
def test_a_metadata_update_does_not_make_an_old_slice_win() -> None:
    found = catalog()
    old = slice_of("a", entry("10.20.1.4", uid="p", ready=True))
    found.upsert(old)
    found.upsert(slice_of("b", entry("10.20.1.4", uid="p", ready=False)))
    touched = copy.deepcopy(old)
    touched["metadata"]["labels"]["team"] = "blue"
    assert found.upsert(touched) == NOTHING
    assert [item.ready for item in found.local(CART).endpoints] == [False]
    again = slice_of("a", entry("10.20.1.4", uid="p", ready=True), entry("10.20.1.9"))
    found.upsert(again)
    assert [item.ready for item in found.local(CART).endpoints] == [True, True]


@pytest.mark.covers("E9")
def test_an_endpoints_object_is_used_only_after_all_slices_are_deleted() -> None:
    found = catalog()
    one = slice_of("cart-1", entry("10.20.1.4"))
    found.upsert(one)
    assert found.upsert(endpoints_of("cart", {"addresses": [{"ip": "10.20.1.5"}]})) == NOTHING
    assert addresses(found) == ["10.20.1.4"]
    assert found.delete(one) == LOCAL
    assert addresses(found) == ["10.20.1.5"]
    assert found.upsert(endpoints_of("cart", {"addresses": [{"ip": "10.20.1.6"}]})) == LOCAL
    late = endpoints_of(
        "cart",
        {"addresses": [{"ip": "10.20.1.6"}]},
        annotations={"endpoints.kubernetes.io/last-change-trigger-time": "2025-12-02T06:00:05Z"},
    )
    assert found.upsert(late) == NOTHING


@pytest.mark.covers("E14")
def test_a_late_delete_with_an_old_uid_does_not_remove_the_recreated_slice() -> None:
    found = catalog()
    found.upsert(versioned(slice_of("cart-1", entry("10.20.1.4")), "9", uid="new"))
    assert found.delete(versioned(slice_of("cart-1"), "8", uid="old")) == NOTHING
    assert addresses(found) == ["10.20.1.4"]
    assert found.delete(slice_of("cart-1")) == LOCAL


@pytest.mark.covers("E14")
def test_recreating_a_service_loses_no_endpoints() -> None:
    found = catalog()
    service = versioned(object_of("Service", "cart", spec={}), "1", uid="old")
    found.upsert(service)
    found.upsert(slice_of("cart-1", entry("10.20.1.4")))
    assert found.delete(service) == LOCAL
    assert addresses(found) == ["10.20.1.4"]
    found.upsert(versioned(service, "2", uid="new"))
    assert found.delete(service) == NOTHING
    assert found.local(CART).export is not None


def test_a_slice_relabelled_to_another_service_marks_both_services_as_changed() -> None:
    found = catalog()
    found.upsert(slice_of("s", entry("10.20.1.4"), service="cart"))
    other = ServiceKey("shop", "till")
    touched = found.upsert(slice_of("s", entry("10.20.1.4"), service="till"))
    assert touched == Touched(local=frozenset({CART, other}))
    assert (addresses(found), addresses(found, other)) == ([], ["10.20.1.4"])


def test_a_relist_marks_only_modified_and_removed_services_as_changed() -> None:
    found = catalog()
    gone, same, changed = (
        slice_of(name, entry(f"10.20.1.{n}"), service=name)
        for n, name in enumerate(("gone", "same", "changed"), 4)
    )
    for manifest in (gone, same, changed):
        found.upsert(manifest)
    fresh = slice_of("changed", entry("10.20.1.99"), service="changed")
    bare = {key: value for key, value in same.items() if key not in {"kind", "apiVersion"}}
    broken: Any = {"metadata": {"name": "???"}}
    touched = replace_all(found, "EndpointSlice", [bare, fresh, broken])
    assert {key.name for key in touched.local} == {"gone", "changed"}
    assert len(touched.errors) == 1
    assert {key.name for key in found.services()} == {"same", "changed"}
    assert replace_all(found, "EndpointSlice", [bare, fresh])[:3] == NOTHING[:3]


def test_the_last_copy_wins_when_a_list_contains_a_slice_twice() -> None:
    found = catalog()
    replace_all(found, "EndpointSlice", [slice_of("s", entry("10.20.1.4")), slice_of("s")])
    assert addresses(found) == []


@pytest.mark.covers("E9")
def test_a_truncated_endpoints_object_keeps_its_earlier_addresses() -> None:
    def held(*listed: str, **annotations: str) -> Manifest:
        subset = {"addresses": [{"ip": address} for address in listed], "ports": [{"port": 80}]}
        marks = {f"endpoints.kubernetes.io/{name}": text for name, text in annotations.items()}
        return endpoints_of("cart", subset, annotations=marks)

    found = catalog()
    found.upsert(held("10.20.1.4", "10.20.1.5"))
    found.upsert(held("10.20.1.5", "10.20.1.6", **{"over-capacity": "truncated"}))
    assert addresses(found) == ["10.20.1.4", "10.20.1.5", "10.20.1.6"]
    found.upsert(held("10.20.1.6"))
    assert addresses(found) == ["10.20.1.6"]
    found.upsert(versioned(held("10.20.1.6"), "7", uid="u-1"))
    found.upsert(versioned(held("10.20.1.7", **{"over-capacity": "truncated"}), "8", uid="u-2"))
    assert addresses(found) == ["10.20.1.7"], "another object of that name"


def test_a_relist_of_one_kind_keeps_other_kinds() -> None:
    found = catalog()
    found.upsert(slice_of("cart-1", entry("10.20.1.4")))
    assert replace_all(found, "Endpoints", []) == NOTHING
    assert addresses(found) == ["10.20.1.4"]


@pytest.mark.parametrize(
    "manifest",
    [
        {"kind": "Pod", "metadata": {"name": "p"}},
        {"kind": "EndpointSlice", "apiVersion": "example.com/v1", "metadata": {"name": "p"}},
        {"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 410},
        {"kind": "ClusterRole", "metadata": {"name": "system:node"}},
    ],
)
def test_objects_of_unrelated_kinds_do_not_change_the_catalog(manifest: Manifest) -> None:
    found = catalog()
    assert found.upsert(manifest) == NOTHING
    assert found.delete(manifest) == NOTHING
    assert found.unassigned() == ()


@pytest.mark.parametrize(
    ("manifest", "field"),
    [({"kind": "EndpointSlice", "metadata": {}}, "metadata.name"), ({"kind": 5}, "kind")],
)
def test_an_object_without_a_name_is_refused_and_changes_nothing(
    manifest: Manifest, field: str
) -> None:
    found = catalog()
    with pytest.raises(ManifestError, match=field):
        found.upsert(manifest)
    assert found.services() == frozenset()


@pytest.mark.covers("E11", "EC70")
def test_unlabelled_and_imported_objects_are_listed_as_unassigned() -> None:
    found = catalog()
    found.upsert(slice_of("stray", entry("10.20.1.4"), service=None))
    found.upsert(slice_of("stray2", entry("10.20.1.4"), service=""))
    imported = slice_of("imported", entry("10.40.0.9"))
    imported["metadata"]["labels"]["multicluster.kubernetes.io/source-cluster"] = "mesa"
    assert found.upsert(imported) == NOTHING
    by_karmada = slice_of("mesa-cart", entry("10.40.0.8"))
    by_karmada["metadata"]["annotations"] = {"endpointslice.karmada.io/provision-cluster": "mesa"}
    assert found.upsert(by_karmada) == NOTHING
    by_linkerd = endpoints_of("cart-mesa", {"addresses": [{"ip": "10.40.0.7"}]})
    by_linkerd["metadata"]["labels"] = {"mirror.linkerd.io/cluster-name": "mesa"}
    assert found.upsert(by_linkerd) == NOTHING
    locked = slice_of("lock", entry("10.20.1.4"))
    locked["metadata"]["annotations"] = {"control-plane.alpha.kubernetes.io/leader": "{}"}
    found.upsert(locked)
    assert [(item.reason, item.object) for item in found.unassigned()] == [
        ("imported", "EndpointSlice/shop/imported"),
        ("leader_election", "EndpointSlice/shop/lock"),
        ("imported", "EndpointSlice/shop/mesa-cart"),
        ("no_service_label", "EndpointSlice/shop/stray"),
        ("no_service_label", "EndpointSlice/shop/stray2"),
        ("imported", "Endpoints/shop/cart-mesa"),
    ]
    assert found.services() == frozenset()
    found.delete(imported)
    assert len(found.unassigned()) == 5


def test_a_slice_that_loses_its_label_leaves_its_service() -> None:
    found = catalog()
    found.upsert(slice_of("s", entry("10.20.1.4")))
    assert found.upsert(slice_of("s", entry("10.20.1.4"), service=None)).local == LOCAL.local
    assert found.services() == frozenset()


def test_a_slice_without_a_service_label_is_reported_once() -> None:
    found = catalog()
    stray = slice_of("stray", entry("10.20.1.4"), service=None)
    (error,) = found.upsert(stray).errors
    assert "EndpointSlice/shop/stray" in str(error)
    assert "kubernetes.io/service-name" in str(error)
    again = slice_of("stray", entry("10.20.1.5"), service=None)
    assert found.upsert(again).errors == ()
    assert replace_all(found, "EndpointSlice", [again]).errors == ()
    mirrored = slice_of("mirrored", entry("10.20.1.4"), service=None)
    manager = {"endpointslice.kubernetes.io/managed-by": "mirror.networks.example"}
    mirrored["metadata"]["labels"] = manager
    assert found.upsert(mirrored).errors == (), "its controller left the label out on purpose"


@pytest.mark.covers("EC70", "M8")
def test_managed_slices_stay_owned_after_their_metadata_is_stripped() -> None:
    mine = own_slice()
    assert catalog().upsert(mine) == OWNED
    for stripped in (("labels",), ("annotations",), ("labels", "annotations")):
        found = catalog()
        found.upsert(mine)
        bare = copy.deepcopy(mine)
        for field in stripped:
            bare["metadata"].pop(field)
        bare["metadata"]["labels"] = {"kubernetes.io/service-name": "cart"}
        assert found.upsert(bare) == OWNED
        assert found.owned(CART) == (bare,)
        assert found.services() == frozenset()
        assert found.delete(bare) == OWNED
        assert found.owned_services() == frozenset()


@pytest.mark.covers("M8")
def test_a_stripped_managed_slice_is_recognized_by_its_name() -> None:
    found = catalog()
    bare = own_slice()
    del bare["metadata"]["annotations"], bare["metadata"]["labels"]
    assert found.upsert(bare) == NOTHING
    assert [item.reason for item in found.unassigned()] == ["own_output"]


@pytest.mark.covers("M8")
def test_a_renamed_managed_slice_is_recognized_by_label_or_annotation() -> None:
    for field in ("labels", "annotations"):
        copied = own_slice()
        copied["metadata"] = {
            "name": "cart-x",
            "namespace": "shop",
            field: copied["metadata"][field],
        }
        assert catalog().upsert(copied) == OWNED


def test_a_managed_slice_is_marked_as_changed_only_when_its_content_changes() -> None:
    found = catalog()
    found.upsert(versioned(own_slice(), "1"))
    newer = versioned(own_slice(), "2")
    newer["metadata"]["managedFields"] = []
    assert found.upsert(newer) == NOTHING
    assert found.owned(CART)[0]["metadata"]["resourceVersion"] == "2"
    edited = versioned(newer, "3")
    edited["endpoints"] = []
    assert found.upsert(edited) == OWNED


@pytest.mark.covers("E15")
def test_system_namespaces_are_excluded_unless_included_explicitly() -> None:
    system = ServiceKey("kube-system", "dns")
    objects = [
        slice_of("dns-1", entry("10.20.1.4"), service="dns", namespace="kube-system"),
        endpoints_of("dns", namespace="kube-system"),
        object_of("Service", "dns", namespace="kube-system"),
        slice_of("kubernetes", entry("192.168.2.1"), service="kubernetes", namespace="default"),
        slice_of("cart-1", entry("10.20.1.5")),
    ]
    found = catalog()
    for manifest in objects:
        found.upsert(manifest)
    assert found.services() == {CART}
    assert [(item.reason, item.object) for item in found.unassigned()] == [
        ("api_server", "EndpointSlice/default/kubernetes"),
        ("namespace_excluded", "EndpointSlice/kube-system/dns-1"),
        ("namespace_excluded", "Endpoints/kube-system/dns"),
    ]
    asked = NamespaceFilter(("*", "kube-system"))
    assert set(services_of(objects, asked)) == {system, CART}


@pytest.mark.covers("E15")
def test_a_service_export_takes_effect_in_any_event_order() -> None:
    export = object_of("ServiceExport", "cart")
    one = slice_of("cart-1", entry("10.20.1.4"))
    for order in ([export, one], [one, export]):
        found = catalog(ExportMode.SERVICE_EXPORT)
        states = []
        for manifest in order:
            assert found.upsert(manifest) == LOCAL
            states.append(found.local(CART).export is not None)
        assert states == [False, True]
        assert found.delete(export) == LOCAL
        assert found.local(CART).export is None
        assert addresses(found) == ["10.20.1.4"]


def test_namespace_events_update_the_namespaces_uid_and_whether_it_is_usable() -> None:
    found = catalog()
    shop = versioned(object_of("Namespace", "shop"), "1")
    assert found.namespace_usable("shop") is None
    assert found.namespace_uid("shop") is None
    found.upsert(own_slice())
    changed = Touched(owned=frozenset({CART}), namespaces=frozenset({"shop"}))
    assert found.upsert(shop) == changed
    assert found.namespace_usable("shop") is True
    assert found.namespace_uid("shop") == "u-1"
    assert found.namespace_usable("other") is False
    assert found.upsert(versioned(shop, "2")) == NOTHING
    ending = versioned({**shop, "status": {"phase": "Terminating"}}, "3")
    assert found.upsert(ending) == changed
    assert found.namespace_usable("shop") is False
    assert found.delete(ending) == changed
    again = versioned(object_of("Namespace", "shop"), "4", uid="u-2")
    assert found.upsert(again) == changed
    doomed = versioned(again, "5", uid="u-2")
    doomed["metadata"]["deletionTimestamp"] = "2025-12-02T06:00:00Z"
    assert found.upsert(doomed) == changed


def test_an_empty_namespace_list_makes_every_namespace_unusable() -> None:
    found = catalog()
    replace_all(found, "Namespace", [])
    assert found.namespace_usable("shop") is False


# ---- comparison with a rebuilt catalog ---------------------------------------------------------

NAMES = st.sampled_from(["a", "b", "c"])
SERVICES = st.sampled_from(["cart", "till", None])
ENTRIES = st.lists(
    st.builds(
        entry,
        st.sampled_from(["10.20.1.4", "10.20.1.5", "10.20.1.6", "127.0.0.1"]),
        uid=st.sampled_from(["p", "q"]),
        ready=st.booleans(),
    ),
    max_size=3,
)
OBJECTS = st.one_of(
    st.builds(
        lambda name, service, entries: slice_of(name, *entries, service=service),
        NAMES,
        SERVICES,
        ENTRIES,
    ),
    st.builds(
        lambda name, ip: endpoints_of(name, {"addresses": [{"ip": ip}]}),
        st.sampled_from(["cart", "till"]),
        st.sampled_from(["10.20.1.4", "10.20.1.7"]),
    ),
    st.builds(
        lambda name, kind, spec: object_of("Service", name, spec={"type": kind, **spec}),
        st.sampled_from(["cart", "till"]),
        st.sampled_from(["ClusterIP", "ExternalName"]),
        st.sampled_from([{}, {"clusterIP": "None"}]),
    ),
)


class CatalogMachine(RuleBasedStateMachine):
    """Any event order gives the same state as a rebuilt catalog, and every change is reported."""

    def __init__(self) -> None:
        super().__init__()
        self.catalog = catalog()
        self.objects: dict[tuple[str, str], Manifest] = {}
        self.told: dict[ServiceKey, object] = {}
        self.time = 0

    def _timed(self, manifest: Manifest) -> Manifest:
        """Give each object a unique trigger time, so that arrival order is irrelevant."""
        self.time += 1
        found = copy.deepcopy(manifest)
        found["metadata"]["annotations"] = {TRIGGER: f"2025-12-02T06:00:00.{self.time:09}Z"}
        return found

    def _follow(self, touched: Touched) -> None:
        for key in touched.local:
            self.told[key] = self.catalog.local(key)

    @initialize(manifests=st.lists(OBJECTS, max_size=3))
    def start(self, manifests: list[Manifest]) -> None:
        for manifest in manifests:
            self.put(manifest)

    @rule(manifest=OBJECTS)
    def put(self, manifest: Manifest) -> None:
        timed = self._timed(manifest)
        self.objects[timed["kind"], timed["metadata"]["name"]] = timed
        self._follow(self.catalog.upsert(timed))

    @rule(manifest=OBJECTS)
    def drop(self, manifest: Manifest) -> None:
        self.objects.pop((manifest["kind"], manifest["metadata"]["name"]), None)
        self._follow(self.catalog.delete(manifest))

    @rule(kind=st.sampled_from(["EndpointSlice", "Endpoints", "Service"]), data=st.data())
    def relist(self, kind: str, data: st.DataObject) -> None:
        kept = [item for item in self.objects.values() if item["kind"] == kind]
        kept = [item for item in kept if data.draw(st.booleans())]
        self.objects = {
            name: item
            for name, item in self.objects.items()
            if item["kind"] != kind or item in kept
        }
        self._follow(replace_all(self.catalog, kind, data.draw(st.permutations(kept))))

    @invariant()
    def matches_a_rebuilt_catalog(self) -> None:
        fresh = services_of(self.objects.values())
        assert self.catalog.services() == set(fresh)
        for key in {*fresh, *self.told}:
            answer = self.catalog.local(key)
            if key in fresh:
                assert answer == fresh[key]
            assert self.told.get(key, answer) == answer


TestCatalogMachine = CatalogMachine.TestCase


# ---- the Multi-Cluster Services API ----------------------------------------------------------


def multicluster() -> ServiceCatalog:
    return ServiceCatalog(
        cluster="fjord",
        export=ExportMode.SERVICE_EXPORT,
        namespaces=NamespaceFilter(),
        multicluster=True,
    )


OF_IMPORT = {
    "apiVersion": "multicluster.x-k8s.io/v1beta1",
    "kind": "ServiceImport",
    "name": "cart",
    "uid": "1",
}


def derived(**metadata: Any) -> dict[str, Any]:
    metadata.setdefault("ownerReferences", [OF_IMPORT])
    return object_of("Service", derived_name(CART), metadata=metadata)


def service_import(**fields: Any) -> dict[str, Any]:
    found = object_of("ServiceImport", "cart", **fields)
    return {**found, "apiVersion": "multicluster.x-k8s.io/v1beta1"}


def test_a_derived_service_is_never_a_local_service() -> None:
    for found in (catalog(ExportMode.ALL), multicluster()):
        found.upsert(derived())
        found.upsert(object_of("Service", "derived-x", metadata={"ownerReferences": [OF_IMPORT]}))
        assert found.services() == frozenset()
        assert found.unassigned() == ()


def test_imports_and_derived_services_are_owned_only_in_mcs_mode() -> None:
    plain = catalog(ExportMode.ALL)
    assert plain.upsert(service_import()).owned == frozenset()
    assert plain.upsert(derived()).owned == frozenset()
    assert plain.owned_services() == frozenset()
    found = multicluster()
    assert found.upsert(service_import()).owned == {CART}
    assert found.upsert(derived()).owned == {CART}
    assert [item["kind"] for item in found.owned(CART)] == ["Service", "ServiceImport"]
    assert found.delete(derived()).owned == {CART}
    assert replace_all(found, "ServiceImport", []).owned == {CART}
    assert found.owned_services() == frozenset()


def test_a_service_export_status_change_marks_owned_objects_but_not_the_local_service() -> None:
    found = multicluster()
    found.upsert(object_of("Service", "cart", spec={"ports": [{"port": 80}]}))
    export = object_of("ServiceExport", "cart", metadata={"generation": 1})
    assert found.upsert(export) == Touched(frozenset({CART}), frozenset({CART}))
    told = {**export, "status": {"conditions": []}}
    assert found.upsert(told) == Touched(owned=frozenset({CART}))
    assert found.owned(CART) == (told,)
    again = {**told, "metadata": {**told["metadata"], "resourceVersion": "7"}}
    assert found.upsert(again) == Touched()
    newer = {**told, "metadata": {**told["metadata"], "generation": 2}}
    assert found.upsert(newer) == Touched(owned=frozenset({CART}))
    labelled = {**newer, "spec": {"exportedLabels": {"a": "b"}}}
    assert found.upsert(labelled) == Touched(frozenset({CART}), frozenset({CART}))
    assert found.delete(labelled) == Touched(frozenset({CART}), frozenset({CART}))
    assert found.owned_services() == frozenset()
    assert catalog(ExportMode.SERVICE_EXPORT).upsert(export).owned == frozenset()


def test_export_validity_reflects_the_services_existence_and_type() -> None:
    found = multicluster()
    assert found.local(CART).export_validity is ExportValidity.NO_SERVICE
    found.upsert(object_of("ServiceExport", "cart"))
    assert found.local(CART).export_validity is ExportValidity.NO_SERVICE
    found.upsert(object_of("Service", "cart", spec={"type": "ExternalName"}))
    assert found.local(CART).export_validity is ExportValidity.INVALID_TYPE
    found.upsert(object_of("Service", "cart", spec={"type": "ClusterIP"}))
    assert found.local(CART).export_validity is ExportValidity.VALID


@pytest.mark.parametrize(
    "name", ["\ud800", "a\nb", "x" * 254], ids=["surrogate", "newline", "long"]
)
def test_ownership_annotations_with_an_invalid_service_name_are_ignored(name: str) -> None:
    """A lone surrogate in a service name would make `status` fail."""
    found, ours = multicluster(), slice_of("x")
    key = json.dumps([name, "mesa", "IPv4", "x", 0])
    ours["metadata"]["annotations"] = {"replicator.dev/slice-key": key}
    found.upsert(ours)
    if name.isascii():
        derived = derived_name(ServiceKey("shop", name))
        told = {"annotations": {"replicator.dev/derived-from": name}}
        found.upsert(object_of("Service", derived, metadata=told))
    assert found.owned_services() == frozenset()


def test_slices_of_other_importers_are_owned_only_where_the_target_is_shared() -> None:
    label = "multicluster.kubernetes.io/"
    derived = slice_of("other-1", entry("10.9.0.1"), service="derived-x")
    derived["metadata"]["labels"] |= {f"{label}service-name": "cart", f"{label}source-cluster": "b"}
    joined = slice_of("other-2", entry("10.9.0.2"))
    joined["metadata"]["labels"] |= {f"{label}source-cluster": "b"}
    shared = ServiceCatalog(
        cluster="fjord", export=ExportMode.ALL, namespaces=NamespaceFilter(), shared=True
    )
    for found, names in ((shared, ["other-1", "other-2"]), (catalog(), [])):
        for one in (derived, joined):
            assert found.upsert(one).owned == ({CART} if names else set())
        assert [one["metadata"]["name"] for one in found.owned(CART)] == names
        assert found.local(CART).endpoints == ()
