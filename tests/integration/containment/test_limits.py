"""Where containment ends: deleted services, half-changed state, and bugs that meet everything."""

import pytest

from clusters.runtime.defects import FatalError
from replicator.errors import UnreachableError
from replicator.failover.controllers import exporter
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
from tests.support.slow_cases import slow_after_first

pytestmark = pytest.mark.defects
EXPORT, ROUTE = (
    "replicator.gossip.origins.elements:elements_of",
    "replicator.failover.routing.decide:_route",
)


@pytest.mark.slow
@pytest.mark.parametrize(
    "stage", cases([*ROUTING[:3], *READING[:5], *PROBING[:2], CLOSING[0], CHECKPOINT[1]])
)
def test_the_report_of_a_bug_ends_when_its_service_is_deleted(stage, monkeypatch, tmp_path):
    bug = Bug(monkeypatch, stage, "pay")

    async def story(scene):
        bug.active = True
        await scene.replace_leaders()
        assert scene.reporting()
        for cluster in scene.world.clusters.values():
            scene.begin(scene.act.recreate(cluster, "pay", "1000"))
        await scene.wait(35)
        for _ in range(4):
            await scene.wait(1)
            assert scene.reporting() == [], scene.findings("east")

    play(story, tmp_path)


def test_an_import_outlasts_new_leaders_that_cannot_export_it_until_it_is_deleted(
    monkeypatch, tmp_path
):
    bug = Bug(monkeypatch, EXPORT, "db")

    async def story(scene):
        before, bug.active = scene.reached("db"), True
        await scene.replace_leaders()
        assert (len(before), scene.reached("db")) == (4, before)
        warnings = scene.query("explain", namespace="shop", service="db")["warnings"]
        assert any("keeps west from publishing shop/db" in one for one in warnings)
        scene.begin(scene.act.recreate(scene.west, "db", "1000"))
        await scene.wait(3)
        assert scene.reached("db") == set(scene.north.ready_pods("db"))

    play(story, tmp_path)


@pytest.mark.parametrize(("limit", "ready"), slow_after_first([(3, False), (4, True)]))
def test_a_leader_that_cannot_name_all_unreadable_services_publishes_nothing(
    limit, ready, monkeypatch, tmp_path
):
    bug = Bug(monkeypatch, EXPORT)
    monkeypatch.setattr(exporter, "MOST_UNREADABLE", limit)

    async def story(scene):
        before, bug.active = scene.reached("web"), True
        await scene.act.leader(scene.west, "stop", "new-disk")
        await scene.wait(5)
        assert scene.query("status", "west")["agent"]["ready"] is ready
        assert scene.reached("web") == before

    play(story, tmp_path)


@pytest.mark.parametrize(
    ("stage", "error", "expected"),
    slow_after_first(
        [
            ("replicator.gossip.origins.own_origin:OwnOrigin._stamp", ValueError, FatalError),
            (ROUTE, MemoryError, MemoryError),
        ]
    ),
)
def test_an_agent_ends_if_its_state_may_be_half_changed(
    stage, error, expected, monkeypatch, tmp_path
):
    bug = Bug(monkeypatch, stage, "pay")

    async def story(scene):
        bug.active, bug.error = True, error
        await scene.act.scale(scene.west, "pay", "abc")
        await scene.wait(2)

    with pytest.raises(ExceptionGroup) as caught:
        play(story, tmp_path)
    assert caught.group_contains(expected)


def test_answers_that_lack_a_service_say_so_and_a_drain_moves_the_others(monkeypatch, tmp_path):
    bug = Bug(monkeypatch, ROUTING[0], "pay")

    async def story(scene):
        bug.active = True
        scene.begin(scene.act.drain(scene.west, "all", "close", "1000"))
        scene.query("connections", within_ms="0")
        await scene.wait(12)
        assert {one.pod.service for one in scene.resets} == {"web", "api", "db"}
        progress = scene.query("drain-progress", cluster="west", order="1")
        assert (progress["pending"], progress["error"][:8]) == (1, "shop/pay")
        [gap] = scene.query("connections")["uncounted"]
        assert gap["services"]["names"] == ["shop/pay"]
        assert scene.query("explain", namespace="shop", service="pay")["unexplained"]
        rows = {row["service"]: row for row in scene.query("impact", cluster="north")["items"]}
        assert "internal error" in rows["pay"]["cause"]
        kept = [
            (row["service"], row["ready"]) for row in scene.query("routed") if "unrouted" in row
        ]
        assert kept == [("pay", True)] * 4
        with pytest.raises(UnreachableError, match="shop/pay"):
            list(scene.query("routed", namespace="shop", service="pay"))

    play(story, tmp_path)


def test_a_failing_query_of_a_peer_gets_an_error_and_keeps_its_link(monkeypatch, tmp_path):
    bug = Bug(monkeypatch, "replicator.reports.views.explain:Explanations.explain")

    async def story(scene):
        sessions, bug.active = scene.world.agents["east"].agent.replica.sessions, True
        before = set(sessions)
        status, body = await scene.ask_peer("explain?namespace=shop&service=pay")
        await scene.wait(2)
        assert (status, body["error"]["code"], set(sessions)) == (500, "internal", before)

    play(story, tmp_path)


def test_a_node_agent_closes_the_connections_of_other_services(monkeypatch, tmp_path):
    bug = Bug(monkeypatch, "replicator.dataplane.node_agent.closer:_names", "pay")

    async def story(scene):
        bug.active = True
        scene.begin(scene.act.drop(scene.west, "all", "1000"))
        await scene.wait(14)
        assert (scene.connected("web"), scene.connected("pay")) == ({"north"}, {"north", "west"})
        kept = {(one.service, one.reason) for one in scene.node._closer.kept()}
        assert kept == {("pay", "internal_error")}

    play(story, tmp_path)


def test_a_bug_in_all_probing_keeps_the_verdict_on_a_dark_region(monkeypatch, tmp_path):
    bug = Bug(monkeypatch, "replicator.failover.probing.schedule:Schedule.take")

    async def story(scene):
        scene.begin(scene.act.drop(scene.west, "all", "1000"))
        await scene.wait(4)
        bug.active = True
        await scene.wait(20)
        assert scene.reached("web") == set(scene.north.ready_pods("web"))
        assert any("probing west fails" in one["message"] for one in scene.findings("east"))
        assert bug.raised == 3 * 5  # For each cluster, after 0, 1, 3, 7 and 15 s.

    play(story, tmp_path)


def test_a_dark_region_stays_off_while_a_bug_hides_its_pods_from_the_probes(monkeypatch, tmp_path):
    bug = Bug(monkeypatch, PROBING[1])

    async def story(scene):
        scene.begin(scene.act.drop(scene.west, "all", "1000"))
        await scene.wait(6)
        bug.active = True
        await scene.act.leader(scene.east, "stop", "new-disk")
        await scene.wait(45)
        assert scene.reached("web") == set(scene.north.ready_pods("web"))

    play(story, tmp_path)
