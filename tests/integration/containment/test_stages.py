"""A bug at any stage stays with the service or the auxiliary task that meets it."""

import pytest

from tests.integration.containment.injection import Bug
from tests.integration.containment.scene import play
from tests.integration.containment.stages import (
    CHECKPOINT,
    CLOSING,
    PROBING,
    READING,
    ROUTING,
    cases,
)

pytestmark = pytest.mark.defects

VIEWS = [
    "replicator.reports.views.service_facts:FactReader.read",
    "replicator.reports.views.drains:DrainViews._row",
    "replicator.failover.controllers.router:Router.route",
]
TASKS = [
    "replicator.dataplane.connections.census:Census.step",
    "replicator.dataplane.connections.survey:Survey.run",
    "replicator.failover.controllers.notices.events:Events.due",
    "replicator.agent.mtu_tests:MtuTests.run",
    "replicator.reports.views.ignored_inputs:IgnoredInputs.problems",
    "replicator.agent.failover:Failover._measure_links",
    "replicator.agent.failover_log:FailoverLog.review",
    "replicator.agent.route_log:RouteLog.review",
    "replicator.dataplane.companions.controller:Companions.review",
    "replicator.failover.checkpoint.document:decode",
    "replicator.failover.checkpoint.document:encode",
    "replicator.gossip.transport.tls:LiveTls.run",
    "replicator.agent.expiry_notices:ExpiryNotices._announce",
    "replicator.reports.views.traces:traces",
    "replicator.reports.views.routing_report:RoutingReport._groups",
]


async def use_every_view(scene, service):
    scene.query("connections", within_ms="0")
    await scene.wait(2)
    assert "web" in {row["service"] for row in scene.query("impact", cluster="north")["items"]}
    assert "web" in {row["service"] for row in scene.query("routed") if row["ready"]}
    for name in (service, "web"):
        assert (await scene.ask_peer(f"explain?namespace=shop&service={name}"))[0] == 200


async def others_keep_working(scene, service):
    """Under new leaders, ``service`` keeps its routes, and ``web`` follows pods and fails over."""
    before = scene.reached(service)
    await scene.act.scale(scene.north, "web", "abc")
    await scene.replace_leaders()
    await scene.act.scale(scene.west, "web", "abc")
    await scene.wait(4)
    assert scene.reached("web") == {*scene.west.ready_pods("web"), *scene.north.ready_pods("web")}
    assert (scene.reached(service), scene.resets) == (before, [])

    scene.begin(scene.act.drop(scene.west, "all", "14"))
    await scene.wait(5)
    assert scene.reached("web") == set(scene.north.ready_pods("web"))
    await scene.wait(6)
    assert scene.connected("web") == {"north"}
    await use_every_view(scene, service)


async def everything_recovers(scene, bug, service):
    bug.active = False
    await scene.act.scale(scene.north, service, "abc")
    await scene.wait(110)
    assert scene.reporting() == []
    pods = {*scene.west.ready_pods(service), *scene.north.ready_pods(service)}
    assert scene.reached(service) == pods


@pytest.mark.parametrize("stage", cases(READING, ROUTING, PROBING, CLOSING, CHECKPOINT, VIEWS))
def test_a_bug_for_one_service_is_reported_and_spares_the_others(stage, monkeypatch, tmp_path):
    bug = Bug(monkeypatch, stage, "pay")

    async def story(scene):
        bug.active = True
        await others_keep_working(scene, "pay")
        assert scene.reporting()
        for cluster in scene.reporting():
            explanation = scene.query("explain", cluster, namespace="shop", service="pay")
            assert "InjectedError" in explanation["warnings"][0]
            findings, series = scene.findings(cluster), scene.series(cluster)
            assert {"shop/pay" in one["message"] and one["exit_status"] for one in findings} == {1}
            assert {'subject="shop/pay' in line for line in series} == {True}
        await everything_recovers(scene, bug, "pay")

    play(story, tmp_path, node_ports=("west",) if "NodePorts" in stage else ())


@pytest.mark.parametrize("stage", cases(TASKS))
def test_a_bug_in_an_auxiliary_task_is_reported_and_spares_routing(stage, monkeypatch, tmp_path):
    bug = Bug(monkeypatch, stage)

    async def story(scene):
        bug.active = True
        await others_keep_working(scene, "pay")
        assert scene.findings("east")
        assert scene.series("east")
        await everything_recovers(scene, bug, "pay")

    play(story, tmp_path)
