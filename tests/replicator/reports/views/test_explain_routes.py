"""The wording of routes and policies in ``explain``."""

from types import SimpleNamespace

import pytest

from clusters.model import Endpoint, Port
from replicator.failover.probing.saved_state import UNANSWERED
from replicator.failover.routing.model import DataPath, Loss, Reachability
from replicator.failover.routing.staleness import Acquaintance, Policy, Rule
from replicator.gossip.origins.decisions import Subject
from replicator.reports.diagnosis.findings import assess
from replicator.reports.views.explain_routes import ServiceRoutes
from replicator.reports.views.routing_report import RoutingReport
from tests.clusters.makers import CART
from tests.support.routing_harness import WEB, RoutingHarness


def explained(pods, **annotations):
    region = RoutingHarness()
    region.service(**annotations)
    region.pods(pods)
    region.settle()
    report = RoutingReport(region.planner, SimpleNamespace(holding={}), region.clock)
    (route,) = ServiceRoutes(report, CART).documents()
    return route


@pytest.mark.parametrize(
    ("pods", "west", "north"),
    [
        (1, "serves alongside east to reach min-ready 3", "is not needed"),
        (0, "takes over from the preferred clusters", "serves alongside west to reach min-ready 3"),
    ],
)
def test_explain_says_that_a_cluster_takes_over_only_if_no_preferred_one_serves(pods, west, north):
    route = explained(pods, min_ready="3", failover="west,north")
    messages = {one["cluster"]: one["message"] for one in route["clusters"]}
    assert messages["west"] == f"west {west}"
    assert messages["north"].startswith(f"north {north}")


@pytest.mark.parametrize(
    ("annotation", "marked"),
    [
        ({"affinity": "lcoal"}, "affinity local (fallback: the annotation is invalid),"),
        ({"min_ready": "two"}, "min-ready 1 (fallback: the annotation is invalid),"),
        ({"failover": "West"}, "failover no remote cluster (fallback: the annotation is invalid)"),
        ({"affinity": "remote"}, "affinity local (fallback: remote needs a backend),"),
    ],
)
def test_explain_marks_the_policy_value_that_is_used_in_place_of_an_invalid_annotation(
    annotation, marked
):
    policy = explained(1, **annotation)["policy"]
    assert marked in policy
    assert policy.count("fallback") == 1


CLOSE = {"trafficDistribution": "PreferClose"}


@pytest.mark.parametrize(
    ("service", "pods", "warns"),
    [
        ({"spec": CLOSE, "affinity": "none"}, 1, True),
        ({"spec": CLOSE, "min-ready": "2"}, 1, True),
        ({"spec": CLOSE, "min-ready": "2"}, 2, True),
        ({"extra": {"service.kubernetes.io/topology-mode": "Auto"}, "affinity": "none"}, 1, True),
        ({"spec": CLOSE}, 1, False),
        ({"spec": CLOSE, "affinity": "none"}, 0, False),
        ({"spec": CLOSE | {"clusterIP": "None"}, "affinity": "none"}, 1, False),
        ({"affinity": "none"}, 1, False),
    ],
)
def test_explain_promises_no_share_beside_local_pods_with_topology_hints(service, pods, warns):
    east = RoutingHarness()
    east.others.staleness = lambda _: 0.0
    east.service(**service)
    east.pods(pods)
    east.settle()
    report = RoutingReport(east.planner, SimpleNamespace(holding={}), east.clock)
    routes = ServiceRoutes(report, CART)
    assert any("Calico's eBPF mode" in one for one in routes.warnings()) == warns
    for row in routes.documents()[0]["clusters"]:
        shares = row["cluster"] != "east" and row["state"] == "active"
        assert ("unless the Service proxy" in row["message"]) == (warns and shares)


def without_local_pods(**service):
    east = RoutingHarness()
    east.service(**service)
    east.pods(0)
    return east


def report_of(east, seconds=0):
    east.settle(seconds)
    return RoutingReport(east.planner, SimpleNamespace(holding={}), east.clock)


def reason_for(cluster, report):
    (route,) = ServiceRoutes(report, CART).documents()
    return next(one["message"] for one in route["clusters"] if one["cluster"] == cluster)


@pytest.mark.parametrize("shortage", ["weight", "zone"])
def test_explain_names_min_ready_if_routing_uses_too_few_of_the_published_endpoints(shortage):
    east = without_local_pods(min_ready="2", failover="west,north")
    east.publish_zones("west", "a", "b")
    if shortage == "weight":
        east.decide(("weight", Subject("west"), 10))
    else:
        east.set_unreachable_zones(west="a")
    assert (
        reason_for("north", report_of(east)) == "north serves alongside west to reach min-ready 2"
    )


def test_explain_names_ports_if_the_preferred_cluster_lacks_one():
    ports = [{"name": "http", "port": 80}, {"name": "admin", "port": 81}]
    east = without_local_pods(spec={"ports": ports}, failover="west,north")
    east.remote["north"] = [Endpoint("10.3.0.1", (Port("admin", 81), *WEB))]
    assert "alongside west for some ports" in reason_for("north", report_of(east))


def test_explain_names_the_lossy_cluster_that_another_relieves():
    east = without_local_pods(failover="west,north")
    east.publish(west=20, north=1)
    east.router.set_paths({"west": DataPath(Reachability.REACHABLE, loss=Loss(35, severe=True))})
    assert reason_for("north", report_of(east)).endswith("probes fail or failed lately in west")


@pytest.mark.parametrize(
    ("policy", "is_last"),
    [({}, True), ({"failover": "north,west"}, False), ({"affinity": "none"}, False)],
)
def test_explain_says_when_a_cluster_comes_last_for_never_accepting_a_probe(policy, is_last):
    east = without_local_pods(**policy)
    east.router.set_paths({"west": UNANSWERED.path})
    report = report_of(east)
    assert ("never accepted a probe" in reason_for("west", report)) == is_last
    assert any("west comes last unless" in one.cure for one in assess({"routing": report.status()}))


@pytest.mark.parametrize("was_heard", [False, True])
def test_explain_and_status_say_why_a_stale_cluster_is_a_last_resort_under_keep(was_heard):
    east = without_local_pods(affinity="none")
    east.settings["stale"] = Rule(Policy.KEEP)
    east.start()
    east.heard["west"] = east.clock.monotonic()
    east.router.set_paths({"west": UNANSWERED.path})
    staleness = east.planner.inventory.staleness
    staleness.acquaintance = Acquaintance()
    staleness.acquaintance.restore(["west"] * was_heard)
    for _ in range(70):
        report = report_of(east, 1)
    assert ("west" in east.active_clusters()) == was_heard
    row = {"cluster": "west", "state": "stale", "policy": "keep"}
    advice = " ".join(one.cure for one in assess({"routing": report.status(), "clusters": [row]}))
    for text in (reason_for("west", report), advice):
        assert ("last resort under any stale policy" in text) != was_heard
    assert ("stay in use" in advice) == ("moves no traffic" in advice) == was_heard
