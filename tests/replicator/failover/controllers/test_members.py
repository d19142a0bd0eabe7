"""The members of a database keep their DNS names, and other headless endpoints are routed."""

from copy import deepcopy
from dataclasses import replace

import pytest

from clusters.model import Endpoint, Port
from clusters.names import LABEL_PROXIED, derived_name, source_cluster_of
from replicator.failover.routing.model import (
    DataPath,
    Loss,
    Output,
    Reachability,
    Reason,
    RouteOutcome,
)
from replicator.failover.routing.staleness import Policy, Rule
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART, object_of
from tests.clusters.multicluster.import_store import export
from tests.replicator.failover.controllers.members import (
    HEADLESS,
    clashing,
    names,
    publish,
    run_locally,
)
from tests.support.routing_harness import WEB, RoutingHarness, unreachable_in

WEST, WEST_CART = Subject("west"), Subject("west", "shop", "cart")
EVERYONE = {"west-0": {"10.2.0.1"}, "west-1": {"10.2.0.2"}, "north-0": {"10.3.0.1"}}
ONLY_NORTH = {"north-0": {"10.3.0.1"}}


def database(kind, **settings):
    east = RoutingHarness(**settings)
    if kind == "import":
        east.exports = {name: export(type="Headless") for name in ("west", "north")}
    else:
        east.service(HEADLESS, hostnames="true")
        run_locally(east, "east-0")
    publish(east, "west", "west-0", "west-1")
    publish(east, "north", "north-0")
    assert names(east) == EVERYONE
    return east


def summary(east):
    (found,) = east.router.summaries[CART].values()
    return found


@pytest.fixture(params=["import", "global"])
def kind(request):
    return request.param


@pytest.fixture
def east(kind):
    return database(kind)


LOSSY = DataPath(Reachability.REACHABLE, loss=Loss(70, severe=True))
VERDICTS = {
    "cluster": DataPath(Reachability.UNREACHABLE),
    "zone": unreachable_in("z1"),
    "service": unreachable_in(service=CART),
    "loss": LOSSY,
}
DECISIONS = {
    "drain": [("drain", WEST, "drained")],
    "drain-last": [("drain", WEST, "drained-last")],
    "evacuation": [("drain", WEST, "drained"), ("evacuate", WEST, "evacuated")],
    "weight-0": [("weight", WEST, 0)],
    "weight-50": [("weight", WEST, 50)],
    "service-weight": [("weight", WEST_CART, 0)],
}


@pytest.mark.parametrize("verdict", VERDICTS)
def test_a_verdict_keeps_the_names_and_is_reported_as_failing_members(east, verdict):
    east.router.set_paths({"west": VERDICTS[verdict]})
    assert east.settle() == []
    assert (summary(east).outcome, summary(east).failing_members) == ("normal", ("west",))
    assert "Failover" not in east.reasons()


@pytest.mark.parametrize("decisions", DECISIONS)
def test_a_decision_about_the_cluster_or_a_weight_keeps_the_names(east, decisions):
    east.decide(*DECISIONS[decisions])
    assert east.settle() == []
    assert (summary(east).outcome, summary(east).failing_members) == ("normal", ())


def test_a_drain_of_the_service_removes_the_names_until_it_ends(east):
    east.decide(("drain", WEST_CART, "drained"))
    assert names(east) == ONLY_NORTH
    east.decide(("drain", WEST_CART, "undrained"), ("drain", WEST, "drained"))
    assert names(east) == EVERYONE


def test_a_member_that_its_cluster_marks_unready_loses_its_name_during_a_drain(east):
    east.decide(("drain", WEST, "drained"))
    east.remote["west"] = [replace(east.remote["west"][0], ready=False), east.remote["west"][1]]
    assert names(east) == ONLY_NORTH | {"west-1": {"10.2.0.2"}}


def test_a_member_that_is_replaced_during_a_drain_gets_its_name(east):
    east.decide(("drain", WEST, "drained"))
    east.remote["west"] = [Endpoint("10.2.0.9", WEB, hostname="west-0")]
    assert names(east) == ONLY_NORTH | {"west-0": {"10.2.0.9"}}


@pytest.mark.parametrize(
    ("policy", "expected"), [(Policy.NOT_READY, EVERYONE), (Policy.WITHDRAW, ONLY_NORTH)]
)
def test_only_a_stale_policy_that_withdraws_removes_the_names(kind, policy, expected):
    east = database(kind, stale=Rule(policy, after=5, withdraw_after=5))
    east.heard["west"] = east.clock.monotonic()
    for _ in range(10):
        east.settle(1)
    assert east.router.stale_since().keys() == {"west"}
    assert names(east) == expected


@pytest.mark.parametrize(("order", "expected"), [("north,*", EVERYONE), ("north", ONLY_NORTH)])
def test_a_failover_list_removes_the_names_only_of_a_cluster_that_it_forbids(
    kind, east, order, expected
):
    if kind == "import":
        east.annotate_import(failover=order)
    else:
        east.service(HEADLESS, hostnames="true", failover=order)
    assert names(east, 20) == expected


def test_members_that_the_policy_does_not_need_are_reported_as_in_use():
    east = database("global")
    route = east.router.route(CART, Output.GLOBAL)
    assert (route.summary.active, route.summary.standby) == (("east", "north", "west"), ())
    assert {route.clusters[name].reason for name in ("west", "north")} == {Reason.BALANCED}


def test_a_new_agent_without_peers_keeps_the_names_during_a_drain_and_an_outage(east):
    east.decide(("drain", WEST, "drained"))
    east.set_unreachable("north")
    east.replace_agent()
    assert east.settle() == east.settle(120) == []


def test_a_member_whose_only_port_conflicts_keeps_its_name_also_under_a_new_agent(east):
    if east.exports:
        east.exports["west"] = export(1, type="Headless", ports=[{"name": "http", "port": 81}])
    else:
        east.remote["west"] = [replace(e, ports=(Port("gossip", 81),)) for e in east.remote["west"]]
    assert names(east) == EVERYONE
    assert [one["ports"] for one in east.slices() if source_cluster_of(one) == "west"] == [None]
    east.replace_agent()
    assert east.settle(60) == []


def test_the_named_pods_of_a_cluster_without_a_service_export_are_not_imported():
    east = database("import")
    del east.exports["west"]
    assert names(east) == ONLY_NORTH


def test_unnamed_pods_beside_members_leave_a_drained_cluster(kind, east):
    if kind == "global":
        east.service(HEADLESS, hostnames="true", affinity="none")
    publish(east, "west", "west-0", None)
    assert names(east)[None] == {"10.2.0.2"}
    east.decide(("drain", WEST, "drained"))
    assert names(east) == ONLY_NORTH | {"west-0": {"10.2.0.1"}}
    assert CART not in east.planner.rerouting


@pytest.mark.parametrize("verdict", VERDICTS)
def test_a_headless_import_without_hostnames_leaves_failing_pods(verdict):
    east = database("import")
    publish(east, "west", None)
    publish(east, "north", None)
    east.router.set_paths({"west": VERDICTS[verdict]})
    assert names(east) == {None: {"10.3.0.1"}}
    assert summary(east).outcome is RouteOutcome.FAILOVER


@pytest.mark.parametrize("output", [Output.XDS, Output.DISCOVERY])
def test_discovery_clients_leave_a_drained_cluster_with_members(east, output):
    east.decide(("drain", WEST, "drained"))
    assert "west" not in east.router.route(CART, output).active


def test_pods_with_hostnames_behind_a_clusterset_ip_are_no_members():
    east = RoutingHarness()
    east.exports = {name: export() for name in ("west", "north")}
    publish(east, "west", "west-0")
    publish(east, "north", "north-0")
    east.set_unreachable("west")
    assert east.active_clusters(proxied=derived_name(CART)) == {"north"}


@pytest.mark.parametrize("verdict", VERDICTS)
@pytest.mark.parametrize("cause", ["drain", "withdrawal"])
def test_removed_members_stay_off_after_a_verdict_on_the_remaining_ones(verdict, cause):
    east = database("import", stale=Rule(Policy.WITHDRAW, after=5, withdraw_after=5))
    if cause == "drain":
        east.decide(("drain", WEST_CART, "drained"))
    else:
        east.heard["west"] = east.clock.monotonic()
    for _ in range(10):
        east.settle(1)
    east.router.set_paths({"north": VERDICTS[verdict]})
    assert names(east) == ONLY_NORTH
    assert summary(east).active == ("north",)
    publish(east, "north")
    assert names(east).keys() == {"west-0", "west-1"}


@pytest.mark.parametrize("hostnames", ["false", "true"])
@pytest.mark.parametrize("cause", ["affinity", "evacuation"])
def test_a_backends_hostnames_make_members_only_after_an_opt_in(cause, hostnames):
    east = RoutingHarness()
    affinity = "remote" if cause == "affinity" else "local"
    east.service(
        HEADLESS | {"selector": None}, backend="db", affinity=affinity, hostnames=hostnames
    )
    run_locally(east, "db-0", service="db")
    if cause == "evacuation":
        east.store.put(object_of("ServiceExport", "cart"))
        east.exports = {"west": export(type="Headless")}
        east.decide(
            ("drain", Subject("east"), "drained"), ("evacuate", Subject("east"), "evacuated")
        )
    assert ("east" in east.active_clusters()) == (hostnames == "true")


@pytest.mark.parametrize(
    ("second", "stays"),
    [
        ({"pod": "api-b"}, False),
        ({"pod": None}, False),
        ({"pod": "api-b", "ready": False}, False),
        ({"pod": "api-b", "terminating": True}, True),
        ({"pod": "api-a"}, True),
        ({"pod": None, "address": "fd00::2"}, True),
    ],
)
def test_a_hostname_makes_a_member_only_if_one_pod_of_its_cluster_has_it(east, second, stays):
    publish(east, "west", "api", "api", "west-2", pod="api-a")
    east.remote["west"][1] = replace(east.remote["west"][1], **second)
    east.decide(("drain", WEST, "drained"))
    assert ("api" in names(east, 20), "west-2" in names(east)) == (stays, True)


# ---- the annotation ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("spec", "value", "warnings"),
    [
        (HEADLESS, "false", []),
        (HEADLESS, "yes", ["InvalidHostnames"]),
        ({}, "true", ["PolicyHasNoEffect"]),
    ],
)
def test_remote_pods_have_no_names_without_a_valid_opt_in_on_a_headless_service(
    spec, value, warnings
):
    east = RoutingHarness()
    east.service(spec, hostnames=value, affinity="none")
    publish(east, "west", "west-0")
    assert names(east).keys() == {None}
    assert east.reasons() == warnings


def test_remote_names_are_written_under_the_users_service():
    east = database("global")
    assert {one["metadata"]["labels"][LABEL_PROXIED] for one in east.slices()} == {"cart"}


@pytest.mark.parametrize(("local", "holder"), [(True, "east"), (False, "west")])
def test_a_clashing_name_stays_with_the_local_pod_or_its_holder_and_is_reported(local, holder):
    east = clashing(local=local)
    assert names(east).get("db-0") == (None if local else {"10.2.0.1"})
    assert names(east)["db-2"] == {"10.3.0.1"}
    (message,) = (text for reason, text in east.events if reason == "HostnameClash")
    assert f"db-0 belongs to {holder}" in message


@pytest.mark.parametrize("local", [True, False])
@pytest.mark.parametrize("new_agent", [False, True])
def test_a_twin_does_not_take_the_name_while_both_pods_are_replaced(local, new_agent):
    east = clashing(local=local)
    east.settle()
    run_locally(east)
    publish(east, "west")
    publish(east, "north", "db-2")
    east.settle(30)
    if new_agent:
        east.start()
    publish(east, "north", "db-2", "db-0")
    assert "db-0" not in names(east, 600)
    publish(east, "west", "db-0")
    assert names(east).get("db-0") == (None if local else {"10.2.0.1"})


def test_a_local_pod_takes_its_name_from_a_remote_holder():
    east = clashing(local=False)
    east.settle()
    run_locally(east, "db-0")
    assert "db-0" not in names(east)


def test_a_twin_takes_the_name_when_the_holders_cluster_is_forgotten():
    east = clashing(local=False)
    east.settle()
    del east.remote["west"]
    east.others.dropped = {"west"}.__contains__
    assert names(east)["db-0"] == {"10.3.0.2"}


def test_a_twin_takes_the_name_of_a_pod_that_is_gone_after_a_new_opt_in():
    east = clashing(local=False)
    east.settle()
    publish(east, "west")
    east.settle()
    east.service(HEADLESS, affinity="none")
    east.settle()
    east.service(HEADLESS, affinity="none", hostnames="true")
    assert names(east)["db-0"] == {"10.3.0.2"}


def test_a_name_moves_to_a_pod_that_starts_while_its_holder_terminates():
    east = database("global")
    publish(east, "west", "west-0", terminating=True)
    publish(east, "north", "west-0")
    assert names(east)["west-0"] == {"10.2.0.1"}
    publish(east, "west")
    assert names(east)["west-0"] == {"10.3.0.1"}
    assert "HostnameClash" not in east.reasons()


def test_a_cluster_that_the_failover_list_forbids_holds_no_name():
    east = clashing(local=False)
    east.settle()
    east.service(HEADLESS, affinity="none", hostnames="true", failover="north")
    assert names(east)["db-0"] == {"10.3.0.2"}


# ---- the end of a reservation ------------------------------------------------------------------


def run_holder(east, *hostnames, local=False):
    if local:
        run_locally(east, *hostnames)
    else:
        publish(east, "west", *hostnames)
    east.settle()


def warnings_of(east):
    return {one.reason: one.message for one in east.planner.warnings.get(CART, ())}


@pytest.mark.parametrize("local", [True, False])
@pytest.mark.parametrize("between", [(), ("db-0", "db-1")], ids=["stops-first", "starts-first"])
@pytest.mark.parametrize("new_agent", [False, True])
def test_a_name_is_released_after_its_holders_cluster_has_renamed_the_pod(
    local, between, new_agent
):
    east = clashing(local=local)
    east.settle()
    run_holder(east, *between, local=local)
    if new_agent:
        east.start()
    run_holder(east, "db-1", local=local)
    assert "db-0" not in names(east, 29)
    assert names(east, 1)["db-0"] == {"10.3.0.2"}
    assert "HostnameWithheld" not in warnings_of(east)


@pytest.mark.parametrize(("seconds", "released"), [(299, True), (300, False)])
def test_a_pod_from_an_earlier_scale_up_is_no_replacement_for_the_holder(seconds, released):
    east = clashing(local=False)
    east.settle()
    run_holder(east, "db-0", "db-1")
    east.settle(seconds)
    run_holder(east)
    east.start()
    run_holder(east, "db-1")
    assert ("db-0" in names(east, 600)) == released


def test_a_name_can_move_to_a_cluster_that_has_renamed_its_twin():
    east = clashing(local=False)
    east.settle()
    publish(east, "north", "db-2", "db-3")
    east.settle()
    east.settle(30)
    run_holder(east)
    publish(east, "north", "db-0")
    assert names(east)["db-0"] == {"10.3.0.1"}


def moved_during_silence():
    """West's agent stops, and west-0 then starts in north."""
    east = database("global")
    east.heard["west"] = east.clock.monotonic()
    east.settle(3)
    publish(east, "north", "north-0", "west-0")
    assert names(east)["west-0"] == {"10.2.0.1"}
    return east


@pytest.mark.parametrize(("listed_for", "is_twin"), [(0, False), (9, False), (10, True)])
def test_a_pod_is_a_twin_only_if_the_holders_cluster_confirms_its_own(listed_for, is_twin):
    east = moved_during_silence()
    east.settle(10)
    del east.heard["west"]
    east.settle()
    east.settle(listed_for)
    east.remote["west"] = east.remote["west"][1:]
    assert names(east).get("west-0") == (None if is_twin else {"10.3.0.2"})
    assert ("HostnameClash" in east.reasons()) == is_twin


def test_a_pod_that_moved_here_during_a_silence_can_move_back():
    east = database("global")
    east.heard["north"] = east.clock.monotonic()
    run_locally(east, "north-0")
    assert "north-0" not in names(east, 3)
    del east.heard["north"]
    publish(east, "north")
    east.settle()
    run_locally(east)
    publish(east, "north", "north-0")
    assert names(east) == EVERYONE


@pytest.mark.parametrize("new_agent", [False, True])
def test_the_advised_drain_gives_a_lost_clusters_name_to_the_restored_pod(new_agent):
    east = moved_during_silence()
    east.settle(21)
    assert not warnings_of(east)
    if new_agent:
        del east.remote["west"]
        east.start()
    east.settle(1)
    assert "`replicator drain west --service shop/cart`" in warnings_of(east)["HostnameWithheld"]
    east.decide(("drain", WEST_CART, "drained"))
    assert names(east) == ONLY_NORTH | {"west-0": {"10.3.0.2"}}
    assert not warnings_of(east)
    east.decide()
    assert names(east)["west-0"] == {"10.3.0.2"}


@pytest.mark.parametrize(("subject", "address"), [(WEST, "10.2.0.1"), (WEST_CART, "10.3.0.2")])
def test_only_a_drain_of_the_service_gives_the_holders_name_to_its_twin(subject, address):
    east = clashing(local=False)
    east.settle()
    east.decide(("drain", subject, "drained"))
    assert names(east)["db-0"] == {address}


def test_a_drained_twin_does_not_get_the_name_as_a_last_resort():
    east = clashing(local=False)
    east.settle()
    east.decide(("drain", Subject("north", "shop", "cart"), "drained"))
    publish(east, "west")
    assert names(east).keys() == {None, "db-2"}


def test_a_local_pod_keeps_its_name_in_a_drain_of_the_service_until_it_is_gone():
    east = clashing(local=True)
    east.decide(("drain", Subject("east", "shop", "cart"), "drained"))
    assert "db-0" not in names(east)
    run_locally(east)
    assert len(names(east)["db-0"]) == 1


def test_a_reservation_outlasts_a_short_gap_in_the_holders_export():
    east = clashing(local=False)
    east.settle()
    east.others.view = lambda _: {"north": east.remote["north"]}
    assert "db-0" not in names(east) | names(east, 9)
    assert names(east, 1)["db-0"] == {"10.3.0.2"}


def test_removing_the_record_releases_only_the_withheld_names():
    east = database("global")
    publish(east, "north", "north-0", "west-0", "west-1")
    east.settle()
    run_holder(east, "west-0")
    assert "west-1 of north (reserved for west)" in warnings_of(east)["HostnameWithheld"]
    manifest = deepcopy(east.slices()[0])
    del manifest["metadata"]["annotations"]["replicator.dev/name-holders"]
    east.store.put(manifest)
    assert names(east) == EVERYONE | {"west-1": {"10.3.0.3"}}
    run_holder(east)
    assert "west-0" not in names(east, 600)


# ---- advice ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("values", "warnings"),
    [
        ({}, ["PeerDiscoveryIsLocal"]),
        ({"affinity": "none"}, []),
        ({"affinity": "local"}, []),
        ({"hostnames": "true"}, []),
        ({"affinity": "remote"}, ["AffinityNeedsBackend"]),
    ],
)
def test_no_warning_advises_a_change_that_breaks_a_peer_service(values, warnings):
    east = RoutingHarness()
    east.service(HEADLESS | {"publishNotReadyAddresses": True}, **values)
    run_locally(east, "db-0")
    east.settle()
    assert east.reasons() == warnings
    assert not any("Remove" in text or "Replace" in text for _, text in east.events)


def test_route_of_a_database_keeps_its_start_time_until_it_changes():
    east = database("global")
    began = east.router.route(CART, Output.GLOBAL).summary.since
    east.settle(30)
    assert east.router.route(CART, Output.GLOBAL).summary.since == began
    east.decide(("drain", WEST_CART, "drained"))
    east.settle(5)
    assert east.router.route(CART, Output.GLOBAL).summary.since == began + 35
