"""The routing part of the status document, and the notices derived from it."""

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from replicator.cli.status import summary
from replicator.diagnosis.findings import assess, notices_of
from replicator.routing.model import DataPath, Loss, Reachability
from tests.replicator.agent.views.reports import status_of
from tests.support.routing_harness import RoutingHarness


@pytest.mark.parametrize(
    ("fallback", "service", "suggested"),
    [
        (None, {}, True),
        (True, {}, False),
        (False, {}, False),
        (None, {"affinity": "none"}, False),
        (None, {"spec": {"selector": None}}, False),
        (None, {"spec": {"clusterIP": "None"}}, False),
    ],
)
def test_fallback_is_suggested_while_it_is_unset_and_a_service_could_use_it(
    fallback, service, suggested
):
    region = RoutingHarness(fallback=fallback)
    region.service(**service)
    region.pods(1)
    status = status_of(region)
    notes = [str(one) for one in notices_of(status) if one.code == "fallback_unset"]
    assert [("shop/cart" in one, "target.fallback" in one) for one in notes] == [
        (True, True)
    ] * suggested
    assert "fallback_unset" not in {one.code for one in assess(status)}
    assert "while an agent is running" not in str(summary(status))


def test_a_service_with_only_unreachable_zones_gets_advice_to_start_pods_elsewhere():
    region = RoutingHarness()
    region.service()
    region.publish(north=0)
    region.publish_zones("west", "a", "b")
    region.set_unreachable_zones(west=["a", "b"])
    status = status_of(region)
    impact, *zones = assess(status)
    assert "as a last resort" in impact.message
    assert impact.cure.endswith(
        "unreachable zone of west, or start pods in another zone or cluster"
    )
    assert [one.key for one in zones] == [
        f"zone_unreachable cluster west: zone {zone} unreachable" for zone in "ab"
    ]
    assert [path["serves"]["count"] for path in status["routing"]["paths"]] == [0, 0]


@pytest.mark.parametrize(("ports_in_north", "needed"), [(1, ["shop/cart"]), (2, [])])
def test_a_cluster_has_an_alternative_only_if_another_serves_each_port(ports_in_north, needed):
    ports = (Port("admin", 9090), Port("http", 8080))
    region = RoutingHarness()
    region.service(spec={"ports": [{"name": "http", "port": 80}, {"name": "admin", "port": 90}]})
    region.remote["west"] = [Endpoint("10.2.0.1", ports)]
    region.remote["north"] = [Endpoint("10.3.0.1", ports[:ports_in_north])]
    paths = status_of(region)["routing"]["paths"]
    sole = {path["cluster"]: path["without_alternative"]["names"] for path in paths}
    assert sole == {"west": needed, "north": []}


@pytest.mark.parametrize(
    ("namespaces", "needed"), [([], ["shop/cart"]), (["shop"], ["shop/cart"]), (["ci"], [])]
)
def test_a_lossy_cluster_is_an_alternative_for_the_services_that_lose_nothing(namespaces, needed):
    region = RoutingHarness()
    region.service()
    loss = Loss(20, services=tuple(ServiceKey(one, "cart") for one in namespaces))
    region.router.set_paths({"north": DataPath(Reachability.REACHABLE, loss=loss)})
    paths = {path["cluster"]: path for path in status_of(region)["routing"]["paths"]}
    assert paths["west"]["without_alternative"]["names"] == needed
