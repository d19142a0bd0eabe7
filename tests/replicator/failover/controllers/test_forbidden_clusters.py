"""No slice lists an address that clients must never use, because Envoy's panic mode uses all."""

from dataclasses import replace

import pytest

from clusters.model import Endpoint
from clusters.names import source_cluster_of
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART
from tests.clusters.multicluster.import_store import export
from tests.support.routing_harness import WEB, RoutingHarness

ANNOTATION_BYTES = 256 * 1024
WEST = {"10.2.0.1", "10.2.0.2"}
NORTH = [
    Endpoint("10.3.0.1", WEB, pod="cart-1", zone="a"),
    Endpoint("10.3.0.2", WEB, ready=False, serving=False, pod="cart-2", zone="b"),
    Endpoint("10.3.0.3", WEB, ready=False, terminating=True),
    Endpoint("10.3.0.4", WEB, ready=False, serving=False, terminating=True),
    Endpoint("fd10:3::1", WEB, ready=False, serving=False),
]
NORTH_ADDRESSES = {endpoint.address for endpoint in NORTH}
LAST = ("drain", Subject("north"), "drained-last")


def listed(east, seconds=0.0):
    """Return the conditions of each address that a consumer finds in the slices."""
    east.settle(seconds)
    return {
        address: entry["conditions"]
        for manifest in east.slices()
        for entry in manifest["endpoints"]
        for address in entry["addresses"]
    }


@pytest.fixture(params=["global", "headless", "backend", "import", "headless-import"])
def east(request):
    """A cluster that uses west and north, and changes its failover list through ``permit``."""
    east = RoutingHarness(fallback=True)
    east.remote["north"] = NORTH
    if request.param.endswith("import"):
        kind = "Headless" if request.param == "headless-import" else "ClusterSetIP"
        exported = export(type=kind, ipFamilies=["IPv4", "IPv6"])
        east.exports = dict.fromkeys(("west", "north"), exported)
        east.permit = lambda order: east.annotate_import(failover=order)
    else:
        spec = {"ipFamilies": ["IPv4", "IPv6"]}
        annotations = {}
        if request.param == "headless":
            spec["clusterIP"] = "None"
        if request.param == "backend":
            spec["selector"] = None
            annotations["backend"] = "cart-pods"
        east.permit = lambda order: east.service(spec, failover=order, **annotations)
        east.permit("*")
    assert listed(east).keys() == WEST | NORTH_ADDRESSES
    return east


@pytest.fixture(params=["failover-list", "drain-last"])
def forbid_north(request, east):
    """Return a function that forbids north, or permits it again."""

    def set_forbidden(*, forbidden):
        if request.param == "failover-list":
            east.permit("west" if forbidden else "*")
        else:
            east.decide(*([LAST] if forbidden else []))

    return set_forbidden


def test_a_forbidden_cluster_is_not_listed_even_if_no_other_pod_is_left(east, forbid_north):
    forbid_north(forbidden=True)
    assert listed(east).keys() == WEST
    east.publish(west=0)
    assert listed(east) == {}
    east.remote["north"] = [*NORTH, Endpoint("10.3.0.9", WEB)]
    assert listed(east) == {}


def test_a_new_leader_without_peers_restores_every_endpoint_of_a_cluster_that_is_permitted_again(
    east, forbid_north
):
    before = listed(east)
    forbid_north(forbidden=True)
    east.settle()
    east.replace_agent()
    assert east.settle() == []
    forbid_north(forbidden=False)
    assert listed(east) == before
    view = east.router.read(CART)
    assert set(view.endpoints(view.outputs[0])["north"]) == set(NORTH)


@pytest.mark.parametrize("cause", ["drained", "weight-0", "dark", "in-reserve"])
def test_a_cluster_that_can_be_a_last_resort_stays_listed(east, cause):
    if cause == "drained":
        east.decide(("drain", Subject("north"), "drained"))
    elif cause == "weight-0":
        east.decide(("weight", Subject("north"), 0))
    elif cause == "dark":
        east.set_unreachable("north")
    else:
        east.permit("west,north")
    assert listed(east, 60).keys() == WEST | NORTH_ADDRESSES


def test_an_evacuation_with_last_removes_the_local_pods_from_the_list():
    east = RoutingHarness()
    east.service({"selector": None}, backend="cart-pods")
    east.pods(2, service="cart-pods")
    assert "10.1.0.1" in listed(east)
    local = Subject("east")
    east.decide(("drain", local, "drained-last"), ("evacuate", local, "evacuated"))
    assert not [address for address in listed(east) if address.startswith("10.1.")]


def test_an_address_that_a_permitted_cluster_publishes_too_stays_ready():
    east = RoutingHarness()
    east.remote["north"] = east.remote["west"]
    east.service(failover="west")
    assert {address for address, state in listed(east).items() if state["ready"]} == WEST


def test_a_drain_with_last_lists_only_the_ready_members_of_a_database():
    east = RoutingHarness()
    east.exports = dict.fromkeys(("west", "north"), export(type="Headless"))
    member = Endpoint("10.3.0.1", WEB, hostname="db-0")
    unready_member = replace(member, address="10.3.0.2", hostname="db-1", ready=False)
    east.remote["north"] = [member, unready_member, Endpoint("10.3.0.3", WEB)]
    east.decide(LAST)
    conditions = listed(east)
    assert conditions.keys() == {*WEST, member.address}
    assert conditions[member.address]["ready"]


@pytest.mark.slow
@pytest.mark.parametrize("hostname", ["{}" + "x" * 58, "shared"], ids=["own-names", "one-name"])
def test_the_annotations_of_a_large_headless_import_stay_within_the_api_servers_limit(hostname):
    east = RoutingHarness()
    east.exports = dict.fromkeys(("west", "north"), export(type="Headless"))
    prefix = "fd10:3333:3333:3333:3333:3333:3333"
    east.remote["north"] = [
        Endpoint(f"{prefix}:{n:x}", WEB, hostname=hostname.format(n), pod=f"{n}{'p' * 14}")
        for n in range(0x1000, 0x1000 + 2000)
    ]
    before = listed(east)
    east.annotate_import(failover="west")
    assert listed(east).keys() == WEST
    for manifest in east.slices():
        annotations = manifest["metadata"]["annotations"]
        assert sum(map(len, (*annotations, *annotations.values()))) <= ANNOTATION_BYTES
    east.replace_agent()
    east.annotate_import(failover="*")
    assert listed(east) == before


def test_a_changed_pod_of_a_forbidden_cluster_costs_one_write():
    east = RoutingHarness()
    east.publish(north=250)
    east.service(failover="west")
    east.settle()
    east.remote["north"] = east.remote["north"][1:]
    assert [source_cluster_of(write.manifest) for write in east.settle()] == ["north"]
