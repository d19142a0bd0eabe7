"""The routing part of the status document, and the notices derived from it."""

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from replicator.cli.status import summary
from replicator.failover.controllers.router import Router
from replicator.failover.routing.model import DataPath, Loss, Reachability
from replicator.reports.diagnosis.findings import assess, notices_of
from tests.clusters.makers import CART
from tests.replicator.reports.views.reports import status_of
from tests.support.fake_views import FakeViews
from tests.support.routing_harness import RoutingHarness


@pytest.mark.parametrize(
    ("fallback", "service", "suggested"),
    [
        ("auto", {}, True),
        (True, {}, False),
        (False, {}, False),
        ("auto", {"affinity": "none"}, False),
        ("auto", {"spec": {"selector": None}}, False),
        ("auto", {"spec": {"clusterIP": "None"}}, False),
    ],
)
def test_fallback_is_suggested_while_cilium_turns_it_off_and_a_service_could_use_it(
    fallback, service, suggested
):
    region = RoutingHarness(fallback=fallback)
    region.planner.inventory.has_cilium = True
    region.service(**service)
    region.pods(1)
    status = status_of(region)
    notes = [str(one) for one in notices_of(status) if one.code == "fallback_off"]
    assert [("shop/cart" in one, "target.fallback" in one) for one in notes] == [
        (True, True)
    ] * suggested
    assert "fallback_off" not in {one.code for one in assess(status)}
    shown = summary({"agent": FakeViews().status()["agent"], **status})
    assert "while an agent is running" not in str(shown)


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


PAY = ServiceKey("shop", "pay")


@pytest.mark.parametrize(
    ("lossy", "losing", "congested", "overloaded"),
    [
        pytest.param("west", (), {"east": CART}, ["shop/cart"], id="local pods time out too"),
        pytest.param("west", (CART,), {"east": CART}, ["shop/cart"], id="only it loses packets"),
        pytest.param("west", (), {}, [], id="local pods answer"),
        pytest.param("west", (), {"east": PAY}, [], id="another service is congested"),
        pytest.param("west", (), {"north": CART}, [], id="only remote pods time out"),
        pytest.param("west", (PAY,), {"east": CART}, [], id="another service loses packets"),
        pytest.param("north", (), {"east": CART}, [], id="the lossy cluster is in reserve"),
    ],
)
def test_mild_loss_is_called_overload_only_for_a_service_that_is_congested_locally(
    lossy, losing, congested, overloaded
):
    region = RoutingHarness()
    region.service(min_ready="2", failover="west,north")
    region.pods(1)
    paths = {
        name: DataPath(Reachability.REACHABLE, congested=frozenset([key]))
        for name, key in congested.items()
    }
    paths[lossy] = DataPath(Reachability.REACHABLE, loss=Loss(20, services=losing))
    region.router.set_paths(paths)
    rows = {row["cluster"]: row for row in status_of(region)["routing"]["paths"]}
    assert rows[lossy]["packet_loss"]["overloaded"]["names"] == overloaded


def test_a_router_without_a_prober_refuses_to_report_a_reachable_path():
    region = RoutingHarness()
    router = Router(region.planner.inventory, region.clock, lambda *_: None, restored=lambda: True)
    router.set_paths({"west": DataPath(Reachability.REACHABLE)})
    with pytest.raises(RuntimeError, match="the prober is not bound"):
        router.reported_path("west")
