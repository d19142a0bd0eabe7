"""The wording of routes and policies in ``explain``."""

from types import SimpleNamespace

import pytest

from replicator.agent.views.explain_routes import ServiceRoutes
from replicator.agent.views.routing_report import RoutingReport
from tests.clusters.makers import CART
from tests.support.routing_harness import RoutingHarness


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
