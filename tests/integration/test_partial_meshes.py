"""Clustersets in which not every cluster reaches every other."""

import shutil
from dataclasses import replace
from functools import partial

import pytest

from replicator.failover.checkpoint import keeper
from replicator.failover.checkpoint.document import Checkpoint, decode
from replicator.reports.diagnosis.entries import entries_of
from replicator.reports.diagnosis.findings import with_findings
from replicator.reports.diagnosis.reports import diagnosis_of, examine
from testbed.virtual.object_store import clone
from testbed.world.clusterset import HOME
from tests.support.clustersets import on_clusters
from tests.support.slow_cases import slow_after_first

REMOTE = {"c1": 2, "c2": 2, "c3": 2}
JOINED = ("c1", "c2", "c3")

KEEP = {"policy": "keep"}
"""Under this policy, only a cluster that never worked is set aside for its silence."""


async def replace_leader(world):
    """Start a leader with an empty state directory; return every route that clients had."""
    routes = {frozenset(world.goes_to("web"))}
    world.stores[HOME].watchers.append(lambda *_: routes.add(frozenset(world.goes_to("web"))))
    await world.kill(HOME)
    shutil.rmtree(world.folder / HOME / "state")
    await world.begin([HOME], settle=75)
    assert world.is_synced(HOME)
    return routes


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "expected"),
    [
        ({}, {"c2", "c3"}),
        ({"failover": "nearest", "min-ready": "3"}, {"c2", "c3"}),
        ({"min-ready": "4"}, {"c2", "c3"}),
        ({"min-ready": "5"}, {"c1", "c2", "c3"}),
        ({"failover": "*,c3"}, {"c2"}),
        ({"failover": "c1,*"}, {"c1"}),
        ({"affinity": "none"}, {"c2", "c3"}),
    ],
)
@on_clusters(4)
async def test_failover_avoids_a_cluster_without_a_route_unless_the_policy_wants_it(
    world, policy, expected
):
    world.unrouted.add((HOME, "c1"))
    world.deploy("web", {HOME: 5, **REMOTE}, policy)
    await world.begin()
    world.scale(HOME, "web", 0)
    assert world.goes_to("web") == expected, "the fallback endpoints differ"
    await world.clock.sleep(2)
    assert world.goes_to("web") == expected
    reports = {HOME: diagnosis_of(with_findings(world[HOME].views.status()))}
    entries = entries_of(reports, examine(reports), world.clock.wall_ns())
    assert any("shop/web" in str(one) and "c1" in one.clusters for one in entries) == (
        "c1" in expected
    )


@pytest.mark.slow
@on_clusters(4)
async def test_affinity_remote_leaves_a_cluster_that_has_never_answered(world):
    world.unprobed.add("c1")
    world.deploy("web", REMOTE, {"affinity": "remote"})
    service = clone(world.stores[HOME].get("Service", "shop", "web"))
    del service["spec"]["selector"]  # With a selector, the affinity would not apply.
    world.stores[HOME].put(service)
    await world.begin(settle=30)
    assert world.goes_to("web") == {"c2", "c3"}


@pytest.mark.parametrize(
    "reason", slow_after_first(["off", "excluded", "opted out", "all blocked"])
)
@on_clusters(4)
async def test_failover_uses_every_cluster_if_probes_cannot_tell_them_apart(world, reason):
    world.unprobed |= {"c1", "c2", "c3"} if reason == "all blocked" else {"c1"}
    world.deploy("web", REMOTE)
    if reason == "opted out":
        world.declare("c1", "web", {"global": "true", "probe": "false"})
    await world.begin(JOINED, settle=0)
    excluded = ["c1"] if reason == "excluded" else []
    world.settings["probes"] = {"enabled": reason != "off", "exclude": excluded}
    await world.begin([HOME], settle=30)
    assert world.goes_to("web") == set(REMOTE)


@pytest.mark.slow
@on_clusters(4)
async def test_cluster_gets_its_share_once_it_answers_or_the_others_have_no_pods(world):
    world.unprobed.add("c1")
    world.deploy("web", REMOTE)
    world.deploy("api", {"c1": 1, "c2": 0})
    await world.begin(settle=30)
    assert (world.goes_to("web"), world.goes_to("api")) == ({"c2", "c3"}, {"c1"})
    world.unprobed.clear()
    await world.clock.sleep(15)
    assert world.goes_to("web") == set(REMOTE)


@pytest.mark.slow
@on_clusters(4)
async def test_slow_path_does_not_count_as_unanswered(world):
    world.round_trip = lambda _, cluster: 1.8 if cluster == "c1" else 0.02
    world.deploy("web", {HOME: 1, **REMOTE})
    await world.begin(settle=1)
    for _ in range(80):
        await world.clock.sleep(0.25)
        assert not any(one.unanswered for one in world[HOME].failover.prober.paths.values())


@pytest.mark.slow
@pytest.mark.parametrize("unrouted", [(), ("c1",)])
@on_clusters(4)
async def test_new_leader_keeps_the_clusters_of_a_failover(world, unrouted):
    world.unrouted |= {(HOME, name) for name in unrouted}
    world.deploy("web", REMOTE)
    await world.begin(settle=30)
    assert await replace_leader(world) == {frozenset(REMOTE).difference(unrouted)}


@pytest.mark.slow
@pytest.mark.parametrize("policy", slow_after_first(["keep", "withdraw"]))
@on_clusters(4, relays=True)
async def test_cluster_that_joins_during_an_outage_avoids_the_dead_region(world, policy):
    world.settings["stale"] = {"policy": policy}
    world.deploy("web", REMOTE, {"failover": "c1,*"})
    world.deploy("api", {"c1": 1})
    await world.begin(JOINED)
    world.darken("c1")
    await world.begin([HOME], settle=55)
    assert world.goes_to("web") == {"c1"}
    await world.clock.sleep(12)
    assert (world.goes_to("web"), world.goes_to("api")) == ({"c2", "c3"}, {"c1"})
    assert await replace_leader(world) == {frozenset({"c2", "c3"})}
    world.restore("c1")
    await world.clock.sleep(40)
    assert world.goes_to("web") == {"c1"}


@pytest.mark.slow
@on_clusters(4, relays=True)
async def test_cluster_whose_agent_was_never_heard_stays_in_use_if_its_pods_answer(world):
    world.deploy("web", REMOTE, {"failover": "c1,*"})
    await world.begin(JOINED)
    await world.kill("c1")
    await world.begin([HOME], settle=80)
    assert world.goes_to("web") == {"c1"}


@pytest.mark.slow
@pytest.mark.parametrize("link", ["direct", "relayed"])
@on_clusters(4, relays=True)
async def test_heard_agent_that_goes_silent_moves_no_traffic_where_probes_are_blocked(world, link):
    world.settings["stale"] = KEEP
    world.unprobed.add("c1")
    if link == "relayed":
        world.network.cut(HOME, "c1")
    world.deploy("web", REMOTE, {"failover": "c1,*"})
    await world.begin(settle=35)
    await world.kill("c1")
    await world.clock.sleep(80)
    assert await replace_leader(world) == {frozenset({"c1"})}


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [partial(replace, heard=None), lambda _: Checkpoint()],
    ids=["older", "lost"],
)
@on_clusters(4, relays=True)
async def test_checkpoint_without_a_record_of_heard_agents_moves_no_traffic(
    world, monkeypatch, change
):
    world.settings["stale"] = KEEP
    world.unprobed.add("c1")
    world.deploy("web", REMOTE, {"failover": "c1,*"})
    await world.begin()
    await world.kill("c1")
    monkeypatch.setattr(keeper, "decode", lambda *stored: change(decode(*stored)))
    assert await replace_leader(world) == {frozenset({"c1"})}
