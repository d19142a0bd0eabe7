"""Our slices as the last known state: agent replacement, upgrade, rollback and write order."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from clusters.addresses import AllowLists
from clusters.model import ChangeOp, Endpoint, Priority
from clusters.names import LABEL_PROXIED, derived_name, source_cluster_of
from replicator.failover.routing.model import Output
from replicator.failover.routing.staleness import Policy, Rule
from replicator.gossip.origins.decisions import Subject
from testbed.virtual.object_store import content_of
from tests.clusters.makers import CART
from tests.clusters.multicluster.import_store import export
from tests.support.routing_harness import WEB, RoutingHarness
from tests.support.slice_format_1_0 import in_format_1_0

BOTH = {"west", "north"}
DRAIN_WEST = "drain", Subject("west"), "drained"
DECISIONS = [
    DRAIN_WEST,
    ("weight", Subject("north"), 50),
    ("drain", Subject("north"), "drained-last"),
]


def exporting(pods=0, settings=None, **policy):
    east = RoutingHarness(**settings or {})
    east.exports = {"west": export(1), "north": export(2)}
    east.service(**policy)
    east.pods(pods)
    east.settle()
    return east


@pytest.mark.extended
@example(policy={"pods": 2, "affinity": "none"}, dark=set(), decisions={DRAIN_WEST}, shared=0)
@given(
    st.fixed_dictionaries(
        {
            "pods": st.integers(0, 2),
            "affinity": st.sampled_from(["local", "none"]),
            "min_ready": st.sampled_from(["1", "3"]),
            "failover": st.sampled_from(["all", "nearest", "north", "north,*"]),
        }
    ),
    st.sets(st.sampled_from(sorted(BOTH))),
    st.sets(st.sampled_from(DECISIONS)),
    st.integers(0, 3),
)
def test_xds_and_discovery_match_the_slices_and_a_new_agent_rewrites_nothing(
    policy, dark, decisions, shared
):
    east = exporting(**policy)
    for endpoints in east.remote.values():
        endpoints += [Endpoint(f"10.9.0.{n + 1}", WEB) for n in range(shared)]
    east.set_unreachable(*dark)
    east.decide(*decisions)
    east.settle()
    active = east.active_clusters(10, "cart") | ({"east"} if policy["pods"] else set())
    objects = east.catalog.owned(CART)
    for _ in range(2):
        for output in (Output.XDS, Output.DISCOVERY):
            assert set(east.router.route(CART, output).active) == active
        east.replace_agent()
        assert east.settle() == east.settle(100) == []
        assert east.catalog.owned(CART) == objects


def test_a_new_agent_without_peers_fails_over_drains_and_forgets_using_existing_slices():
    east = exporting(pods=1)
    east.replace_agent()
    east.pods(0)
    assert (
        east.active_clusters(proxied="cart")
        == east.active_clusters(proxied=derived_name(CART))
        == BOTH
    )
    east.decide(DRAIN_WEST)
    assert east.active_clusters() == {"north"}
    assert [one.ready for one in east.probe_source.probeable("west", CART)] == [True, True]
    east.set_unreachable("north")
    assert east.active_clusters() == {"west"}
    east.router.subscribe((touched := []).extend)
    east.others.dropped = lambda _: True
    east.settle()
    east.settle(10)
    assert (east.catalog.owned(CART), set(touched)) == ((), {CART})


def test_a_new_agent_fails_over_to_a_cluster_whose_only_address_was_omitted_as_a_duplicate():
    east = RoutingHarness()
    east.remote = {name: [Endpoint("10.9.0.1", WEB)] for name in BOTH}
    east.service(failover="west,north")
    assert east.active_clusters() == {"west"}
    assert sorted(len(in_format_1_0(one)["endpoints"]) for one in east.slices()) == [0, 1]
    east.replace_agent()
    assert east.settle() == []
    east.decide(("drain", Subject("west"), "drained-last"))
    assert east.active_clusters() == {"north"}


def test_slices_of_an_unknown_cluster_are_reported():
    east = exporting()
    east.replace_agent()
    east.others.member = lambda name: name == "west"
    east.settle(10)
    problems = {one.code: one.cure for one in east.planner.problems()}
    assert problems["unknown_cluster_slices"].endswith("which may know north")
    assert "west" in problems["view_unconfirmed"]


@pytest.mark.parametrize(
    "allowed",
    [AllowLists("east", {"west": ["10.9.0.0/16"]}), AllowLists("east", {}, {"shop": ["north"]})],
)
def test_networks_and_accept_also_filter_endpoints_recovered_from_slices(allowed):
    east = exporting()
    east.settings["allowed"] = allowed
    east.replace_agent()
    assert east.active_clusters() == {"north"}
    assert not east.probe_source.probeable("west", CART)


def test_a_cluster_stays_stale_across_a_pause_and_a_new_leader():
    east = exporting(settings={"stale": Rule(Policy.NOT_READY)})
    east.heard["west"] = east.clock.monotonic()
    assert east.active_clusters(60) == {"north"}
    east.planner.inventory.staleness.silence.note_running(east.clock.monotonic())
    assert east.settle(1) == []
    since = east.router.stale_since()
    east.replace_agent()
    assert east.settle(20) == []
    assert east.router.stale_since() == since
    east.heard.clear()
    east.publish(west=2)
    assert (east.active_clusters(1), east.active_clusters(1)) == ({"north"}, BOTH)


def test_a_new_agent_without_peers_treats_its_routes_as_current_after_30_seconds():
    east = RoutingHarness()
    east.replace_agent()
    east.settle(29)
    assert not east.router.current
    east.settle(1)
    assert east.router.current


@pytest.mark.parametrize(("dark", "seconds"), [((), 10), (("west",), 10), (BOTH, 0)])
def test_a_new_agent_delays_routes_for_clusters_known_only_from_slices_unless_unreachable(
    dark, seconds
):
    """Services without slices would lose these clusters' endpoints."""
    east = exporting()
    east.set_unreachable(*dark)
    east.replace_agent()
    east.settle()
    assert east.router.current == (not seconds)
    east.settle(seconds)
    assert east.router.current


def test_a_cluster_that_returns_with_new_pods_gets_no_traffic_to_the_old_ones():
    east = exporting()
    east.heard["west"] = east.clock.monotonic()
    east.set_unreachable("west")
    east.settle(120)
    east.heard.clear()
    east.remote["west"] = [Endpoint("10.2.9.9", WEB)]
    east.settle(1)
    east.set_unreachable()
    assert east.active_clusters(10) == BOTH
    assert "10.2.0.1" not in str(east.slices())


def test_slices_survive_a_rollback_and_an_upgrade_while_peers_are_silent():
    east = exporting(pods=1)
    original = east.slices()
    for new in original:
        assert new["metadata"]["name"].startswith(new["metadata"]["labels"][LABEL_PROXIED])
        old = in_format_1_0(new)
        assert old["metadata"]["name"].startswith(
            ("crdt-replicator-global.cart.", "crdt-replicator.cart.")
        )
        assert [one["conditions"] for one in old["endpoints"]] == [
            {**one["conditions"], "serving": True} for one in new["endpoints"]
        ]
        assert in_format_1_0(old) is None
        east.store.put(old)
        east.delete(new)
    east.replace_agent()
    assert [change.op for change in east.settle()] == (
        [ChangeOp.CREATE] * 2 + [ChangeOp.DELETE] * 2
    ) * 2
    assert [*map(content_of, east.slices())] == [*map(content_of, original)]


def test_new_endpoints_are_turned_on_first_and_a_services_first_one_has_top_priority():
    def writes():
        return [(source_cluster_of(change.manifest), change.priority) for change in east.settle()]

    east = RoutingHarness()
    east.service(failover="west,north")
    east.pods(1)
    assert writes() == [("north", Priority.LIVE), ("west", Priority.LIVE)]
    east.pods(0)
    assert writes() == [("west", Priority.RESTORE)]
    east.decide(DRAIN_WEST)
    assert writes() == [("north", Priority.REROUTE), ("west", Priority.REROUTE)]
    east.set_unreachable("north")
    assert writes() == [("west", Priority.RESTORE), ("north", Priority.REROUTE)]


@pytest.mark.parametrize(
    "invalid",
    [{"failover": "a b"}, {"failover": "neareset"}, {"min_ready": "x"}, {"affinity": "far"}],
)
def test_the_last_valid_policy_survives_an_agent_replacement(invalid):
    valid = {"affinity": "local", "min_ready": "2", "failover": "north,*"}
    east, written = exporting(pods=1), []
    for values in (valid, valid | invalid):
        east.service(**values)
        east.annotate_import(**values)
        east.settle()
        assert east.active_clusters(10) == {"north"}
        written.append(east.slices())
    east.others.current, east.others.member = False, lambda _: True
    east.replace_agent()
    assert east.settle() == east.settle(100) == []
    assert "last-valid" not in str([in_format_1_0(one) for one in east.slices()])
    east.service(**valid)
    east.annotate_import(**valid)
    east.settle()
    assert [*map(content_of, east.slices())] == [*map(content_of, written[0])]


@pytest.mark.parametrize("record", ["{", "[]", '{"replicator.dev/failover": 1}'])
def test_a_corrupt_policy_record_allows_no_remote_cluster(record):
    east = exporting()
    east.service(failover="a b")
    for one in east.slices():
        one["metadata"]["annotations"]["replicator.dev/last-valid"] = record
    east.replace_agent()
    assert east.active_clusters(proxied="cart") == set()


def test_an_import_outlasts_its_exporters_until_a_new_leader_has_heard_the_other_peers():
    east = RoutingHarness()
    east.exports = {"west": export(1)}
    east.settle()
    east.others.current = False
    east.replace_agent()
    east.publish(west=0)
    assert east.active_clusters() == set()
    assert {"ServiceImport", "Service"} <= {one["kind"] for one in east.catalog.owned(CART)}
    east.others.current = True
    east.settle()
    east.settle(10)
    assert not east.catalog.owned(CART)


def test_a_drain_is_pending_until_written_even_if_the_cluster_serves_another_ip_family():
    east = RoutingHarness()
    east.service()
    east.remote["west"].append(Endpoint("fd00::1", WEB))
    east.settle()
    east.decide(DRAIN_WEST)
    east.planner.reroute({CART})
    assert east.planner.plan(CART)[0].priority is Priority.REROUTE
    assert east.planner.rerouting == {CART}
    east.settle()
    assert not east.planner.rerouting
