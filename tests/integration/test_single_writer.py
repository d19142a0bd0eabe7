"""The clients of a database with one writer reach no second primary."""

import shutil
from contextlib import asynccontextmanager

import pytest
import yaml

from testbed.virtual.agent_harness import AgentHarness, manifest
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import (
    SOURCE_CLUSTER,
    clusters_in_use,
    follow,
    on_api_servers,
    ready_in_files,
)
from tests.support.slow_cases import slow_after_first

NAMES = "fjord", "east", "west"
GLOBAL = {"replicator.dev/global": "true"}
WRITER = "replicator.dev/single-writer"
PRIMARY = {"app": "cart", "role": "primary"}
EAST, WEST, NOBODY = {"east"}, {"west"}, set()

OTHER_EVENTS = "unready", "weight", "more pods", "five minutes"


class Database:
    """A Service with a pod in east and in west, and only clients in fjord."""

    def __init__(self, agents, basis, *, imported=False, port=8080):
        self.agents, self.imported = agents, imported
        annotations = {} if imported else dict(GLOBAL)
        if basis == "annotation":
            annotations[WRITER] = "true"
        self.options = {"annotations": annotations, "export": imported, "target": port}
        if basis == "selector":
            self.options["selector"] = PRIMARY
        if not imported:
            agents.deploy("fjord", pod=None)

    def set(self, cluster, pod, **annotations):
        options = self.options | {"annotations": self.options["annotations"] | annotations}
        self.agents.deploy(cluster, pod=pod, **options)

    def in_use(self):
        return clusters_in_use(self.agents, imported=self.imported)

    async def cut(self, cluster):
        for service in ("cart", "web"):
            self.agents.dropped.add(self.agents.addresses(cluster, service)[0])
        self.agents.cut_links(cluster)

    async def heal(self, cluster):
        self.agents.dropped.clear()
        for other in set(NAMES) - {cluster}:
            self.agents.network.heal(cluster, other)

    async def replace_leader(self):
        await self.agents.kill("fjord")
        shutil.rmtree(self.agents.folder / "fjord/state")
        await self.agents.start("fjord")


@asynccontextmanager
async def database(folder, capsys=None, basis="annotation", west="unready", **options):
    """Yield a database whose writer is in east, and the successive clusters that clients use."""
    async with on_api_servers(folder, capsys, NAMES) as agents:
        db = Database(agents, basis, **options)
        db.set("east", "ready")
        db.set("west", "unready")
        await agents.settle(305 if basis == "readiness" else 15)
        seen = follow(agents, db.in_use)
        if west == "ready":
            db.set("west", "ready")
            await agents.clock.sleep(305)
        yield db, seen


def without_gaps(seen):
    used = [clusters for clusters in seen if clusters]
    return [
        clusters for number, clusters in enumerate(used) if used[number - 1 : number] != [clusters]
    ]


CASES = pytest.mark.parametrize(
    "options",
    [
        {"basis": "annotation"},
        {"basis": "selector", "imported": True},
        pytest.param({"basis": "annotation", "port": 3306}, marks=pytest.mark.slow),
    ],
    ids=["annotation", "selector and import", "not probed"],
)


@CASES
@pytest.mark.parametrize("new_leader", [False, True])
@in_virtual_time
async def test_an_old_primary_that_returns_ready_gets_no_writes(tmp_path, options, new_leader):
    async with database(tmp_path, **options) as (db, seen):
        sleep = db.agents.clock.sleep
        await db.cut("east")
        await sleep(10)
        db.set("west", "ready")
        await sleep(8)
        assert db.in_use() == WEST
        await sleep(30)
        await db.heal("east")
        if new_leader:
            await db.replace_leader()
        await sleep(40)
        db.set("west", "unready")  # The new primary restarts.
        await sleep(3)
        db.set("west", "ready")
        await sleep(20)
        assert seen == [EAST, NOBODY, WEST, NOBODY, WEST]


@pytest.mark.slow
@CASES
@in_virtual_time
async def test_clients_follow_a_primary_that_moves_while_its_agent_is_down(tmp_path, options):
    async with database(tmp_path, **options) as (db, seen):
        await db.agents.stop("east")
        await db.agents.clock.sleep(20)
        db.set("west", "ready")
        await db.agents.clock.sleep(1)
        assert db.in_use() == WEST
        await db.agents.clock.sleep(120)
        assert seen == [EAST, NOBODY, WEST]


@pytest.mark.parametrize("imported", slow_after_first([False, True]))
@in_virtual_time
async def test_a_replica_gets_no_writes_in_a_switchover_a_drain_or_an_outage(
    tmp_path, capsys, imported
):
    async with database(tmp_path, capsys, "selector", "ready", imported=imported) as (db, seen):
        sleep = db.agents.clock.sleep
        await db.replace_leader()
        db.set("east", "unready")
        await sleep(3)
        db.set("east", "ready")
        await sleep(30)
        await db.agents.decide("fjord", "drain", "east", "drained")
        await sleep(30)
        await db.cut("east")
        await sleep(90)
        assert without_gaps(seen) == [EAST]
        await db.heal("east")
        db.set("west", "ready", **{WRITER: "west"})
        await sleep(60)
        assert without_gaps(seen) == [EAST, WEST]


@pytest.mark.slow
@in_virtual_time
async def test_clients_return_from_a_young_replica_after_a_local_switchover(tmp_path):
    async with database(tmp_path, basis="selector") as (db, seen):
        db.set("west", "ready")
        await db.agents.clock.sleep(30)
        db.set("east", "unready")
        await db.agents.clock.sleep(3)
        db.set("east", "ready")
        await db.agents.clock.sleep(90)
        assert without_gaps(seen) == [EAST, WEST, EAST]


@in_virtual_time
async def test_the_new_writer_is_not_turned_on_while_the_old_one_cannot_be_turned_off(tmp_path):
    async with database(tmp_path) as (db, seen):
        rejections = db.agents.apis["fjord"].rejections
        rejections.append(({SOURCE_CLUSTER: "east"}, "403"))
        db.set("west", "ready", **{WRITER: "west"})
        await db.agents.clock.sleep(40)
        assert seen == [EAST]
        rejections.clear()
        await db.agents.clock.sleep(120)
        assert seen == [EAST, NOBODY, WEST]


@pytest.mark.slow
@in_virtual_time
async def test_readiness_alone_keeps_clients_from_an_old_primary(tmp_path):
    async with database(tmp_path, basis="readiness") as (db, seen):
        await db.cut("east")
        await db.agents.clock.sleep(20)
        db.set("west", "ready")
        await db.agents.clock.sleep(30)
        assert db.in_use() == WEST
        del seen[:-1]
        await db.heal("east")
        await db.agents.clock.sleep(90)
        assert seen == [WEST]


@pytest.mark.parametrize(
    "event", ["drain", *(pytest.param(event, marks=pytest.mark.slow) for event in OTHER_EVENTS)]
)
@in_virtual_time
async def test_a_guess_never_holds_a_stateless_service_back(tmp_path, event):
    async with database(tmp_path, basis="readiness") as (db, seen):
        db.set("west", "ready")
        await db.agents.clock.sleep(5)
        assert db.in_use() == EAST
        if event == "unready":
            db.set("east", "unready")
        elif event == "drain":
            await db.agents.decide("fjord", "drain", "east", "drained")
        elif event == "weight":
            await db.agents.decide("fjord", "weight", "east", 50)
        elif event == "more pods":
            db.agents.deploy("fjord", annotations=GLOBAL | {"replicator.dev/affinity": "none"})
        await db.agents.clock.sleep(300 if event == "five minutes" else 1)
        assert "west" in db.in_use()
        assert NOBODY not in seen


@pytest.mark.parametrize(
    ("selector", "annotations", "fails_over"),
    [
        ({"app.kubernetes.io/component": "master"}, {}, True),
        ({"role": "leader"}, {}, True),
        ({"app": "cart", "region-role": "primary"}, {}, True),
        ({"cnpg.io/instanceRole": "primary"}, {}, False),
        ({"role": "primary"}, {WRITER: "false"}, True),
        ({"app.kubernetes.io/component": "primary"}, {}, False),
        ({"app.kubernetes.io/component": "primary"}, {WRITER: "false"}, True),
        ({"isPrimary": "true"}, {}, False),
        ({"mysql.percona.com/primary": "true"}, {}, False),
        ({"app": "cart", "primary": "true"}, {}, True),
        ({"example.com/primary": "true"}, {}, True),
    ],
)
@in_virtual_time
async def test_a_pod_in_each_region_fails_over_unless_it_is_a_primary(
    tmp_path, selector, annotations, fails_over
):
    async with on_api_servers(tmp_path, names=NAMES[:2]) as agents:
        agents.deploy("east", selector=selector)
        agents.deploy("fjord", selector=selector, annotations=GLOBAL | annotations)
        await agents.settle(15)
        agents.deploy("fjord", pod="unready", selector=selector, annotations=GLOBAL | annotations)
        await agents.clock.sleep(2)
        assert clusters_in_use(agents) == (EAST if fails_over else NOBODY)


def publish(agents, cluster, *, ready, claim="true"):
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "cart", "namespace": "shop", "annotations": {WRITER: claim}},
        "spec": {"ports": [{"name": "http", "port": 8080}]},
    }
    endpoints = yaml.safe_load(manifest(f"10.{NAMES.index(cluster) + 1}.0.1"))
    endpoints["endpoints"][0]["conditions"] = {"ready": ready}
    path = agents.folder / cluster / "source/cart.yaml"
    path.write_text(yaml.safe_dump_all([service, endpoints]))


@pytest.mark.parametrize(
    "target", slow_after_first([{}, {"mode": "none", "path": None}]), ids=["files", "discovery"]
)
@in_virtual_time
async def test_the_writer_is_remembered_without_an_api_server(tmp_path, capsys, target):
    async def discovered():
        items = (await agents.command("export", "prometheus", "shop/cart")).document
        labels = (item["labels"] for item in items)
        return {
            label["__meta_replicator_cluster"]
            for label in labels
            if label["__meta_replicator_ready"] == "true"
        }

    async with AgentHarness(tmp_path, NAMES, capsys) as agents:
        agents.overrides["fjord"] = {"target": target}
        publish(agents, "east", ready=False)
        publish(agents, "west", ready=True)
        await agents.settle()
        assert await discovered() == WEST
        publish(agents, "east", ready=True)
        await agents.clock.sleep(10)
        await agents.stop("fjord")
        shutil.rmtree(tmp_path / "fjord/target", ignore_errors=True)
        await agents.settle()
        assert await discovered() == WEST
        assert ready_in_files(agents) == (NOBODY if target else WEST)


@pytest.mark.slow
@pytest.mark.parametrize("claim", ["false", "east"])
@in_virtual_time
async def test_the_files_follow_a_change_of_the_local_annotation(tmp_path, claim):
    async with AgentHarness(tmp_path, NAMES[:2]) as agents:
        publish(agents, "fjord", ready=True)
        publish(agents, "east", ready=False)
        await agents.settle()
        publish(agents, "east", ready=True)
        await agents.clock.sleep(310)
        assert ready_in_files(agents) == NOBODY
        publish(agents, "fjord", ready=True, claim=claim)
        await agents.clock.sleep(6)
        assert ready_in_files(agents) == EAST


@in_virtual_time
async def test_reports_name_the_writer_and_a_lasting_second_one(tmp_path, capsys):
    async def run(*words):
        result = await db.agents.command(*words)
        return result.status, " ".join((result.out + result.err).split())

    async with database(tmp_path, capsys, "selector") as (db, _):
        assert (await run("doctor"))[0] == 0
        explained = (await run("explain", "shop/cart"))[1]
        assert "Its writer is in east" in explained
        assert "because it selects a primary" in explained
        db.set("west", "ready")
        await db.agents.clock.sleep(10)
        assert (await run("doctor"))[0] == 0
        await db.agents.clock.sleep(10)
        status, text = await run("doctor")
        assert (status, f"Set the annotation {WRITER}" in text) == (1, True)
        assert "shop/cart" in text
        assert b'state="several_writers"' in await db.agents["fjord"].views.scrape()
        db.set("east", "ready", **{WRITER: "east"})
        await db.agents.clock.sleep(2)
        assert (await run("doctor"))[0] == 0
        for command in (("impact", "east"), ("drain", "east", "--dry-run")):
            status, text = await run(*command)
            assert (status, "switch the database over" in text) == (1, True), text
        db.set("east", "unready", **{WRITER: "east"})
        await db.agents.clock.sleep(10)
        status, text = await run("doctor")
        assert (status, f"set the annotation {WRITER} to west" in text) == (1, True), text


@pytest.mark.slow
@in_virtual_time
async def test_clients_return_from_a_young_replica_once_the_writers_agent_is_heard(tmp_path):
    async with database(tmp_path) as (db, _):
        db.set("west", "ready")
        await db.agents.clock.sleep(60)
        db.agents.cut_links("east")
        await db.agents.clock.sleep(20)
        await db.heal("east")
        await db.agents.clock.sleep(30)
        assert db.in_use() == EAST


@pytest.mark.slow
@in_virtual_time
async def test_a_forgotten_writer_gives_way_to_the_only_other_primary(tmp_path):
    async with database(tmp_path, west="ready") as (db, _):
        await db.agents.kill("east")
        await db.agents.decide("fjord", "member", "east", "forgotten")
        await db.agents.clock.sleep(200)
        assert db.in_use() == NOBODY
        await db.agents.clock.sleep(110)
        assert db.in_use() == WEST


@pytest.mark.slow
@pytest.mark.parametrize("new_leader", [False, True])
@in_virtual_time
async def test_clients_reach_the_only_ready_pod_although_it_was_ready_at_first_sight(
    tmp_path, new_leader
):
    async with on_api_servers(tmp_path, names=NAMES) as agents:
        db = Database(agents, "annotation")
        preference = {"replicator.dev/failover": "east,west"}
        agents.deploy("fjord", pod=None, annotations=GLOBAL | preference)
        db.set("east", "ready")
        db.set("west", "ready")
        await agents.settle(15)
        seen = follow(agents, db.in_use)
        if new_leader:
            await db.replace_leader()
        db.set("east", "unready")
        await agents.clock.sleep(65)
        assert seen == [EAST, NOBODY, WEST]


@pytest.mark.parametrize(
    ("basis", "event", "seconds"),
    slow_after_first(
        [("annotation", "restart", 45), ("annotation", "outage", 120), ("selector", "restart", 120)]
    ),
)
@in_virtual_time
async def test_a_ready_replica_gets_no_writes_unless_an_election_is_declared_and_seen(
    tmp_path, basis, event, seconds
):
    async with database(tmp_path, basis=basis, west="ready") as (db, seen):
        if event == "outage":
            await db.cut("east")
        else:
            db.set("east", "unready")
        await db.agents.clock.sleep(seconds)
        assert without_gaps(seen) == [EAST]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pod_name", "expected"),
    [
        ("cart-7d9f8c6b5-x2x4q", EAST | WEST),
        ("cart-7d9f8c6b5-24567", EAST | WEST),
        ("cart-12", EAST),
    ],
)
@in_virtual_time
async def test_a_repaired_pod_is_used_at_once_unless_it_has_an_ordinal(
    tmp_path, pod_name, expected
):
    async with on_api_servers(tmp_path, names=NAMES) as agents:
        options = {"annotations": {}, "export": True, "pod_name": pod_name}
        agents.deploy("east", **options)
        agents.deploy("west", pod="unready", **options)
        await agents.settle(320)
        agents.deploy("west", **options)
        await agents.clock.sleep(3)
        assert clusters_in_use(agents, imported=True) == expected


@pytest.mark.slow
@in_virtual_time
async def test_clients_return_from_a_ready_replica_after_each_slow_restart(tmp_path):
    async with database(tmp_path, west="ready") as (db, seen):
        for _ in range(2):
            db.set("east", "unready")
            await db.agents.clock.sleep(150)
            db.set("east", "ready")
            await db.agents.clock.sleep(5)
        assert without_gaps(seen) == [EAST, WEST, EAST, WEST, EAST]


@pytest.mark.slow
@in_virtual_time
async def test_a_replica_that_was_unready_before_its_election_keeps_the_clients(tmp_path):
    async with database(tmp_path, west="ready") as (db, seen):
        for cluster, pod in [("east", "unready"), ("west", "unready"), ("west", "ready")]:
            db.set(cluster, pod)
            await db.agents.clock.sleep(70)
        db.set("east", "ready")
        await db.agents.clock.sleep(70)
        assert without_gaps(seen) == [EAST, WEST]


@pytest.mark.parametrize("change_at", slow_after_first([30, 80]))
@in_virtual_time
async def test_clients_return_from_a_ready_replica_under_a_new_leader(tmp_path, change_at):
    async with database(tmp_path, west="ready") as (db, seen):
        db.set("east", "unready")
        await db.agents.clock.sleep(change_at)
        await db.replace_leader()
        await db.agents.clock.sleep(70)
        assert db.in_use() == WEST
        await db.replace_leader()
        db.set("east", "ready")
        await db.agents.clock.sleep(15)
        assert without_gaps(seen) == [EAST, WEST, EAST]


@pytest.mark.slow
@in_virtual_time
async def test_an_old_valkey_primary_that_returns_gets_no_writes(tmp_path):
    async with on_api_servers(tmp_path, names=NAMES) as agents:
        selector = {"app.kubernetes.io/name": "valkey", "isPrimary": "true"}
        for cluster in NAMES:
            agents.deploy(cluster, pod="ready" if cluster == "east" else None, selector=selector)
        await agents.settle(15)
        seen = follow(agents, lambda: clusters_in_use(agents))
        for cluster, pod in [("east", None), ("west", "ready"), ("east", "ready")]:
            agents.deploy(cluster, pod=pod, selector=selector)
            await agents.clock.sleep(20)
        assert without_gaps(seen) == [EAST, WEST]
