"""The uninstall hook deletes what its own agents wrote, and says what it could not delete."""

import pytest

from replicator.cleanup.__main__ import report
from testbed.virtual.virtual_loop import in_virtual_time

from .fake_api import EVERYWHERE, MANAGED_BY, MCS_NAME, Api

NOON = "2027-01-09T12:00:00Z"


@in_virtual_time
async def test_only_what_the_agents_wrote_is_deleted():
    api = Api()
    copied = {"replicator.dev/companion-of": "cart/cart-health"}
    copied["replicator.dev/companion-writer"] = "prod/east"
    foreign = {
        api.add("endpointslices/shop/other", {MANAGED_BY: "other", MCS_NAME: "cart"}),
        api.add("serviceimports/shop/other"),
        api.add_derived("other", {}),
        api.add("services/shop/cart"),
        api.add("services/shop/copy", {"replicator.dev/companion": "health"}, copied),
        api.add_companion("staging-health", writer="staging/east"),
    }
    for number in range(5):
        api.add_slice(name=f"cart-{number}")
    api.add("serviceimports/shop/cart", annotations={"replicator.dev/exported": "{}"})
    api.add_derived("cart", {"replicator.dev/derived-from": "cart"})
    api.add_companion()
    sweep = await api.clean_up()
    assert api.objects.keys() == foreign
    assert report(sweep) == "Deleted 8 of the objects that Replicator's agents wrote.\n"


@pytest.mark.parametrize(
    ("imports", "kept"),
    [
        ([], {"shop", "shop-eu", "bank"}),
        ([{"exclude": ["bank"]}], {"bank"}),
        ([{"exclude": ["shop-eu"]}, {"include": ["shop*"]}], {"shop-eu", "bank"}),
    ],
)
@in_virtual_time
async def test_slices_stay_where_the_release_did_not_import(imports, kept):
    api = Api()
    slices = {namespace: api.add_slice(namespace) for namespace in ("shop", "shop-eu", "bank")}
    api.add_companion()
    sweep = await api.clean_up({"writer": "prod/east", "imports": imports})
    assert api.objects.keys() == {slices[namespace] for namespace in kept}
    assert not sweep.left


@pytest.mark.parametrize(
    ("other", "kept"),
    [
        (EVERYWHERE, {"shop", "bank", "companion"}),
        ({"writer": "staging/east", "imports": [{"include": ["bank"]}]}, {"bank"}),
        ({"writer": "", "imports": []}, set()),
    ],
)
@in_virtual_time
async def test_what_an_installed_release_manages_stays(other, kept):
    api = Api()
    keys = {namespace: api.add_slice(namespace) for namespace in ("shop", "bank")}
    keys["companion"] = api.add_companion()
    release = api.add_release(other)
    sweep = await api.clean_up()
    assert api.objects.keys() - {release} == {keys[name] for name in kept}
    assert not sweep.left


@pytest.mark.parametrize("declared", [None, {"format": 2}])
@in_virtual_time
async def test_a_release_that_does_not_say_what_it_writes_is_reported(declared):
    api = Api()
    key = api.add_slice()
    api.add_release(declared)
    sweep = await api.clean_up()
    assert key in api.objects
    assert "EndpointSlice/shop/cart: the agents of Deployment mesh/other may" in report(sweep)


@in_virtual_time
async def test_the_last_write_of_a_terminating_agent_is_deleted_too():
    api = Api()
    release = api.add_release(EVERYWHERE, deletionTimestamp="2027-01-01T00:00:00Z")
    pod = api.add("pods/system/agent", {"agent": "true"})
    api.clock.call_later(15, api.add_slice)
    api.clock.call_later(15, lambda: api.objects.pop(pod))
    sweep = await api.clean_up()
    assert api.objects.keys() == {release}
    assert len(sweep.deleted) == 1
    assert not sweep.left


@in_virtual_time
async def test_a_pod_on_a_dead_node_and_a_slow_load_balancer_are_no_failure():
    api = Api()
    api.add("pods/system/agent", {"agent": "true"})
    api.add_companion(finalizers=["service.kubernetes.io/load-balancer-cleanup"])
    sweep = await api.clean_up()
    assert len(sweep.deleted) == 1
    assert not sweep.left


@pytest.mark.parametrize("versions", [set(), {"v1alpha1"}])
@in_virtual_time
async def test_missing_and_old_crds_are_no_failure(versions):
    api = Api()
    api.import_versions = versions
    api.add_slice()
    if versions:
        api.add("serviceimports/shop/cart", annotations={"replicator.dev/exported": "{}"})
    sweep = await api.clean_up()
    assert not api.objects
    assert not sweep.left


@in_virtual_time
async def test_rbac_that_applies_late_is_awaited():
    api = Api()
    granted_at = api.clock.monotonic() + 10
    api.refuses = lambda _method, _key: api.clock.monotonic() < granted_at
    api.add_slice()
    sweep = await api.clean_up()
    assert not api.objects
    assert not sweep.left


@in_virtual_time
async def test_blocked_objects_are_named_and_do_not_save_the_others():
    api = Api()
    denied = api.add_slice(name="denied")
    held = api.add_slice(name="held", finalizers=["example.com/backup"])
    api.add_slice()
    api.add_companion()
    api.refuses = lambda _method, key: key in {denied, "serviceimports"}
    began = api.clock.monotonic()
    sweep = await api.clean_up()
    assert api.clock.monotonic() - began < 60
    assert api.objects.keys() == {denied, held}
    assert report(sweep).splitlines()[1:-1] == [
        "Left EndpointSlice/shop/denied: 403 Forbidden a policy denied the request",
        "Left EndpointSlice/shop/held: it waits for the finalizers example.com/backup",
        "Left any ServiceImport: 403 Forbidden a policy denied the request",
    ]


@in_virtual_time
async def test_a_slow_api_server_gets_a_report_before_the_jobs_deadline():
    api = Api()
    api.latency = 30
    for number in range(5):
        api.add_slice(name=f"cart-{number}")
    began = api.clock.monotonic()
    sweep = await api.clean_up()
    assert api.clock.monotonic() - began < 200
    assert "time ran out" in report(sweep)


@pytest.mark.parametrize(
    ("versions", "is_kept"),
    [
        ({"begun": "9", "finished": "10"}, False),
        ({"begun": "10", "finished": "9"}, True),
        ({"begun": "9"}, True),
        ({"finished": "10"}, True),
        ({}, True),
    ],
)
@in_virtual_time
async def test_routes_go_only_if_helm_finished_its_last_operation(versions, is_kept):
    api = Api()
    granted_at = api.clock.monotonic() + 10
    api.refuses = lambda _method, _key: api.clock.monotonic() < granted_at
    key = api.add_slice()
    for stage, version in versions.items():
        api.add(f"configmaps/system/helm-{stage}", resourceVersion=version, creationTimestamp=NOON)
    sweep = await api.clean_up(markers="helm")
    assert (key in api.objects) == is_kept
    assert report(sweep).startswith("Kept all routes") == is_kept
    assert not sweep.left


@pytest.mark.parametrize(("edited", "is_kept"), [("finished", True), ("begun", False)])
@in_virtual_time
async def test_a_label_that_is_added_to_the_older_marker_changes_nothing(edited, is_kept):
    api = Api()
    key = api.add_slice()
    for stage in ("begun", "finished"):
        version, created = ("20", NOON) if stage == edited else ("10", "2027-01-09T12:00:01Z")
        name = f"configmaps/system/helm-{stage}"
        api.add(name, resourceVersion=version, creationTimestamp=created)
    await api.clean_up(markers="helm")
    assert (key in api.objects) == is_kept


@in_virtual_time
async def test_nothing_is_deleted_while_the_markers_cannot_be_read():
    api = Api()
    api.refuses = lambda _method, key: key.startswith("configmaps/")
    key = api.add_slice()
    sweep = await api.clean_up(markers="helm")
    assert key in api.objects
    assert "Left all objects: 403" in report(sweep)
