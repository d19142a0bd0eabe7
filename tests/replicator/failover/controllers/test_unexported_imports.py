"""A ServiceImport outlasts a gap in its exports, and keeps the user's policy."""

from copy import deepcopy

import pytest

from clusters.model import ExportedService
from tests.clusters.makers import CART
from tests.clusters.multicluster.import_store import export
from tests.support.routing_harness import RoutingHarness


def objects(east, seconds=0.0):
    east.settle(seconds)
    return {one["kind"]: one for one in east.catalog.owned(CART)}


def identities(east, seconds=0.0):
    found = objects(east, seconds)
    found.pop("EndpointSlice", None)
    return {kind: (one["metadata"]["uid"], one["spec"]) for kind, one in found.items()}


@pytest.fixture(params=["ClusterSetIP", "Headless"])
def offer(request):
    return export(type=request.param)


@pytest.fixture
def east(offer):
    east = RoutingHarness()
    east.exports = {"west": offer}
    assert identities(east).keys() == {"Service", "ServiceImport"}
    return east


@pytest.mark.parametrize("gap", [{}, {"west": ExportedService()}], ids=["export", "service"])
def test_an_import_outlasts_each_short_gap_without_endpoints_or_events(east, offer, gap):
    before = identities(east)
    for _ in range(2):
        east.exports = gap
        assert east.active_clusters() == set()
        assert identities(east, 9.9) == before
        east.exports = {"west": offer}
        assert east.active_clusters() == {"west"}
        assert identities(east) == before
    assert east.events == []


def test_an_import_without_a_policy_is_deleted_ten_seconds_after_its_last_export(east):
    east.exports = {}
    assert objects(east)
    assert not objects(east, 10)


def test_a_new_agent_does_not_count_its_initial_sync_as_part_of_a_gap(east):
    east.exports = {}
    before = identities(east)
    east.start()
    east.others.current = False
    assert identities(east) == identities(east, 60) == before
    east.others.current = True
    assert identities(east) == before
    assert not objects(east, 10)


def test_a_failover_list_outlasts_a_long_gap_and_a_new_agent(east, offer):
    east.annotate_import(failover="west")
    east.exports = {}
    before = identities(east)
    east.start()
    assert identities(east) == identities(east, 3600) == before
    status = objects(east)["ServiceImport"]["status"]
    assert (status["clusters"], status["conditions"][0]["status"]) == ([], "False")
    assert east.reasons() == ["ImportWithoutExports"]
    east.exports = {"west": offer, "north": offer}
    assert east.active_clusters() == {"west"}
    assert identities(east) == before
    assert not east.planner.warnings


@pytest.mark.parametrize("removed", ["import", "annotation"])
def test_a_kept_import_is_cleaned_up_when_the_user_removes_it_or_its_policy(east, removed):
    east.annotate_import(probe="false")
    east.exports = {}
    east.settle()
    manifest = deepcopy(objects(east, 60)["ServiceImport"])
    if removed == "import":
        east.delete(manifest)
    else:
        del manifest["metadata"]["annotations"]["replicator.dev/probe"]
        east.store.put(manifest)
    assert not objects(east)
    assert not east.planner.warnings


def test_a_new_agent_finishes_an_interrupted_deletion_without_creating_the_service_again(east):
    east.exports = {}
    east.delete(objects(east)["Service"])
    east.start()
    assert not objects(east)
