"""Verdicts on nodes, from the probe results to slices, closings, Events and reports."""

from dataclasses import replace

import pytest

from clusters.model import ServiceKey
from replicator.cli.console.tables import status_rows
from replicator.failover.controllers.router import Router
from replicator.failover.routing.closing import Closing, Stay
from replicator.failover.routing.model import (
    DataPath,
    Loss,
    Output,
    Reachability,
    Verdict,
    VerdictScope,
)
from replicator.gossip.origins.decisions import Subject
from replicator.reports.views.explain_routes import ServiceRoutes
from tests.clusters.makers import CART
from tests.replicator.failover.controllers.regions import (
    DELAY,
    NORTH,
    closings,
    proxied,
    report_of,
    with_backend,
)
from tests.support.routing_harness import RoutingHarness, unreachable_in

ON_A, ON_B = {"10.2.0.1", "10.2.0.2"}, {"10.2.0.3"}
DEAD = Verdict(Reachability.UNREACHABLE, 1)
RECOVERING = replace(DEAD, recovering=True)
VAULT = ServiceKey("shop", "vault")


@pytest.fixture
def east():
    region = RoutingHarness()
    region.others.staleness = lambda _: 0.0
    region.publish_nodes("west", "a", "a", "b")
    return region


def on_nodes(**verdicts):
    scopes = {VerdictScope(node=name): one for name, one in verdicts.items()}
    return DataPath(Reachability.REACHABLE, verdicts=scopes)


def test_clients_leave_a_dead_node_and_return_and_events_name_it(east):
    east.service(affinity="none")
    east.settle()
    east.router.set_paths({"west": on_nodes(a=DEAD)})
    assert proxied(east) == ON_B | NORTH
    message = "New connections go to north, west because node a of west is unreachable."
    assert east.events == [("Failover", message)]
    east.router.set_paths({"west": on_nodes(a=RECOVERING)})
    assert proxied(east) == ON_B | NORTH
    east.router.set_paths({})
    assert proxied(east) == ON_A | ON_B | NORTH
    assert east.reasons() == ["Failover", "Recovered"]


def test_a_further_dead_node_creates_no_further_event(east):
    east.publish_nodes("west", "a", "b", "c")
    east.service(affinity="none")
    east.settle()
    for nodes in ("a", "ab"):
        east.router.set_paths({"west": unreachable_in(nodes=nodes)})
        east.settle()
    assert east.reasons() == ["Failover"]


def test_a_node_verdict_moves_a_service_that_opts_out_of_probes(east):
    east.service(affinity="none", probe="false")
    east.router.set_paths({"west": on_nodes(a=DEAD)})
    assert not east.probe_source.probeable("west", CART)
    assert proxied(east) == ON_B | NORTH


def test_a_node_verdict_leaves_a_node_of_the_same_name_in_another_cluster_alone(east):
    east.publish_nodes("north", "a", "a")
    east.service(affinity="none")
    east.router.set_paths({"west": on_nodes(a=DEAD)})
    assert proxied(east) == ON_B | NORTH


def test_pods_on_a_dead_node_do_not_count_for_min_ready(east):
    east.service(failover="west,north", min_ready="2")
    assert proxied(east) == ON_A | ON_B
    east.router.set_paths({"west": on_nodes(a=DEAD)})
    assert proxied(east) == ON_B | NORTH


def test_dead_nodes_are_the_last_resort_after_a_drained_cluster_and_a_recovering_node(east):
    east.service(affinity="none")
    east.decide(("drain", Subject("north"), "drained"))
    east.router.set_paths({"west": on_nodes(a=DEAD, b=RECOVERING)})
    assert proxied(east) == NORTH
    east.publish(north=0)
    assert proxied(east) == ON_B
    east.router.set_paths({"west": on_nodes(a=DEAD, b=DEAD)})
    assert proxied(east) == ON_A | ON_B


def test_a_region_that_returns_in_part_gets_traffic_only_where_it_answers(east):
    east.service(failover="west")
    returning = replace(on_nodes(a=DEAD), state=Reachability.UNREACHABLE, recovering=True)
    for path in (returning, on_nodes(a=DEAD)):
        east.router.set_paths({"west": path})
        assert proxied(east) == ON_B


def test_a_new_leader_keeps_a_dead_node_off_until_it_hears_the_cluster(east):
    east.service(affinity="none")
    east.router.set_paths({"west": on_nodes(a=DEAD)})
    east.settle()
    east.replace_agent()
    assert proxied(east) == proxied(east, 5) == ON_B | NORTH
    assert rerouted(east)({}) == {CART}
    east.router.set_paths({})
    assert proxied(east) == ON_A | ON_B | NORTH


def rerouted(region, keys=(CART,)):
    """Return a function that sets probe results, and returns the services that they reroute."""
    queued = set()
    router = Router(
        region.planner.inventory,
        region.clock,
        lambda some, *_: queued.update(some),
        restored=lambda: True,
    )
    router.set_paths(region.router.paths)
    for key in keys:
        router.read(key)

    def set_paths(paths):
        queued.clear()
        router.set_paths(paths)
        return set(queued)

    return set_paths


def test_a_node_verdict_reroutes_only_the_services_on_that_node(east):
    vault = {"west": [replace(east.remote["west"][0], node="c")]}
    east.others.view = lambda key: east.remote if key == CART else vault
    east.others.services_of = lambda _: {CART, VAULT}
    set_paths = rerouted(east, (CART, VAULT))
    assert set_paths({"west": on_nodes(a=DEAD)}) == {CART}
    assert set_paths({"west": on_nodes(a=DEAD, c=DEAD)}) == {VAULT}
    assert set_paths({"west": on_nodes(a=RECOVERING, c=DEAD)}) == {CART}
    assert set_paths({"west": on_nodes(a=RECOVERING, c=DEAD, empty=DEAD)}) == set()
    assert set_paths({}) == {CART, VAULT}


def test_connections_to_a_dead_node_get_a_narrow_outage_order_unless_the_path_is_lossy(east):
    east.service(affinity="none")
    east.router.set_paths({"west": on_nodes(a=DEAD)})
    expected = dict.fromkeys(ON_A, Closing(0.0, outage=True, narrow=True))
    assert closings(east, "west") == expected | dict.fromkeys(ON_B, Stay.IN_USE)
    east.router.set_paths({"west": replace(on_nodes(a=DEAD), loss=Loss(40, 1, severe=True))})
    assert set(closings(east, "west").values()) == {Stay.UNCERTAIN}


def test_a_drain_closes_nothing_if_the_only_alternative_is_on_dead_nodes(east):
    east.service(affinity="none", **DELAY)
    east.decide(("drain", Subject("north"), "drained-last"))
    east.router.set_paths({"west": on_nodes(a=DEAD, b=DEAD)})
    assert set(closings(east, "north").values()) == {Stay.NO_ALTERNATIVE}


def test_writes_that_leave_a_dead_node_are_urgent(east):
    east.service(affinity="none")
    east.settle()
    east.router.set_paths({"west": on_nodes(a=DEAD)})
    assert [change.priority.name for change in east.settle()] == ["REROUTE"]


def test_a_selector_service_counts_a_dead_local_node_as_not_ready_and_says_it_is_listed(east):
    east.service(failover="north", min_ready="2")
    east.pods(2, nodes="xy")
    east.settle()
    east.router.set_paths({"east": unreachable_in(nodes="x")})
    assert proxied(east) == {"10.1.0.1", "10.1.0.2"} | NORTH
    assert east.events[-1][1].endswith(
        "node x of east is unreachable. "
        "The Service still lists the unreachable local pods, so their connections fail."
    )
    assert set(closings(east, "east").values()) == {Stay.IN_USE}


@pytest.mark.parametrize(
    ("withheld", "expected"), [(False, {"10.1.0.2"}), (True, {"10.1.0.1", "10.1.0.2"})]
)
def test_a_backend_service_leaves_a_dead_local_node_unless_that_is_withheld(
    east, withheld, expected
):
    with_backend(east, "aa")
    east.pods(2, "cart-pods", nodes="xy")
    east.router.set_paths({"east": on_nodes(x=replace(DEAD, withheld=withheld))})
    assert proxied(east) == expected
    [row] = report_of(east).status()["local_nodes"]
    assert (row["cluster"], row["names"], row["withheld"]) == ("east", ["x"], withheld)
    assert row["services"]["names"] == ["shop/cart"]


def test_status_gives_a_bounded_sample_of_the_nodes_with_their_services(east):
    east.service(affinity="none")
    east.settle()
    verdicts = {name: replace(DEAD, since_ns=at) for at, name in enumerate("cadefgh", 7)}
    east.router.set_paths({"west": on_nodes(**verdicts)})
    status = report_of(east).status()
    north, west = status["paths"]
    assert north["unreachable_nodes"] is None
    assert west["unreachable_nodes"] == {
        "refused": False,
        "count": 7,
        "names": ["a", "c", "d", "e", "f"],
        "since": "7",
        "zones": {"count": 1, "names": [""]},
        "services": {"count": 1, "names": ["shop/cart"]},
    }
    assert west["serves"]["names"] == ["shop/cart"]
    assert "reachable except 7 nodes" in status_rows([], [], [west])[0].values()
    [group] = status["affected"]
    assert (group["causes"], group["since"]) == ({"west": "node_unreachable"}, "8")
    assert group["fault"]


def test_status_puts_services_on_different_dead_nodes_into_one_group(east):
    east.service(affinity="none")
    east.router.set_paths({"west": on_nodes(a=DEAD, c=DEAD)})
    east.settle()
    summary = east.router.summaries[CART][Output.GLOBAL]
    east.router.summaries[VAULT] = {Output.GLOBAL: replace(summary, nodes={"west": ("c",)})}
    [group] = report_of(east).status()["affected"]
    assert group["services"]["count"] == 2
    assert "nodes a, c of west are unreachable" in group["message"]


def test_explain_names_the_node_for_the_cluster_and_for_each_endpoint_on_it(east):
    east.service(affinity="none")
    east.router.set_paths({"west": on_nodes(a=DEAD)})
    routes = ServiceRoutes(report_of(east), CART)
    west = routes.documents()[0]["clusters"][-1]
    assert (west["unreachable_nodes"], west["ready"], west["in_use"]) == (["a"], 3, 1)
    assert west["message"].endswith("; node a of west is unreachable")
    reasons = [routes.turned_off("west", one) for one in east.remote["west"]]
    assert reasons == ["node a of west is unreachable"] * 2 + [None]


def test_explain_states_once_for_a_cluster_that_all_its_nodes_are_unreachable(east):
    east.service(affinity="none")
    nodes = sorted({endpoint.node for endpoint in east.remote["west"]})
    east.router.set_paths({"west": on_nodes(**dict.fromkeys(nodes, DEAD))})
    west = ServiceRoutes(report_of(east), CART).documents()[0]["clusters"][-1]
    listed = ", ".join(nodes)
    assert west["message"] == f"west has ready endpoints only on unreachable nodes ({listed})"
