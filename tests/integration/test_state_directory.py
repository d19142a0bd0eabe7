"""Agents that restart from their state directory, or cannot write to it."""

import asyncio
import errno
import gzip
import os

import pytest

from replicator.agent.storage.journal import OWN_FILE
from replicator.errors import JournalError
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import healthy_clusterset
from tests.integration.diagnoses import causes_at
from tests.integration.failing_disks import PAIR, break_disk, in_use
from tests.support.slow_cases import slow_after_first


def standing(agents, at):
    """Return iad's state, and whether the agent says that it has converged."""
    status = agents[at].views.status()
    return status["clusters"][0]["state"], status["converged"]


@pytest.mark.parametrize("mode", slow_after_first(["directory", "shadow", "none"]))
@in_virtual_time
async def test_a_dead_cluster_stays_off_after_a_restart_until_it_recovers(tmp_path, capsys, mode):
    async with AgentHarness(tmp_path, PAIR, capsys, probes=True) as agents:
        agents.settings["target"] = {"mode": mode, "path": "target"}
        agents.deploy_everywhere("cart")
        await agents.settle()
        dark = {"iad"}
        agents.faults.drop(lambda _, pod: pod.cluster in dark)
        await agents.kill("iad")
        await asyncio.sleep(10)
        files = agents.file_versions("sin")
        await agents.kill("sin")
        await agents.start("sin")
        await asyncio.sleep(35)
        assert (in_use(agents), agents.file_versions("sin")) == ({"sin"}, files)
        assert "never connected" not in (await agents.command("doctor", "-o", "wide", at="sin")).out
        dark.clear()
        await agents.until(lambda: in_use(agents) == {"iad", "sin"})


@pytest.mark.parametrize(
    "content", [b"", b"junk", gzip.compress(b'{"version": 2}', mtime=0), None], ids=range(4)
)
async def test_an_unusable_checkpoint_is_replaced_with_a_warning(agents, content):
    path = agents.folder / "mesa/state/checkpoint.json.gz"
    (path if content is None else path.parent).mkdir(parents=True)
    if content is not None:
        path.write_bytes(content)
    agents.export("fjord", "10.1.0.1")
    await agents.start_all()
    await agents.wait_replicated("fjord", "10.1.0.1")
    assert (await agents.decide("mesa", "weight", "tundra", 50))["durable"]
    [found] = (await agents.query("mesa", "status"))["findings"]
    assert (found["code"], found["exit_status"]) == ("checkpoint_discarded", 0)
    assert b"tundra" in gzip.decompress(path.read_bytes())
    path.with_name(f"{path.name}.discarded").rename(agents.folder / "elsewhere")
    assert (await agents.query("mesa", "status"))["findings"] == []


async def test_an_unwritable_checkpoint_is_reported_and_routing_continues(agents):
    (agents.folder / "mesa/state/checkpoint.json.gz.new").mkdir(parents=True)
    await agents.start_all()
    await agents.decide("mesa", "weight", "tundra", 50)
    agents.export("fjord", "10.1.0.1")
    await agents.wait_replicated("fjord", "10.1.0.1")
    [found] = (await agents.query("mesa", "status"))["findings"]
    assert found["code"] == "checkpoint_failing"
    assert "ConfigMap" not in str(found)


@pytest.mark.parametrize("hangs", [False, True])
@in_virtual_time
async def test_a_cluster_that_cannot_publish_is_stale_until_it_can(tmp_path, capsys, hangs):
    async with AgentHarness(tmp_path, PAIR, capsys, probes=True) as agents:
        agents.settings = {"stale": {"policy": "not-ready", "after": "10s"}}
        agents.deploy_everywhere("cart")
        await agents.settle()
        repaired = break_disk(agents, "iad", hangs=hangs)
        await agents.until(lambda: agents["iad"].agent.replica.own.sealing)
        await asyncio.sleep(4.5)
        assert (standing(agents, "iad") == ("fresh", True)) is hangs
        await asyncio.sleep(1)
        assert standing(agents, "iad") == ("lagging", False)
        await asyncio.sleep(15)
        assert standing(agents, "sin") == standing(agents, "iad") == ("stale", False)
        assert in_use(agents) == {"sin"}
        [cause] = await causes_at(agents, "sin")
        assert (cause["code"], cause["clusters"]) == ("journal_failing", ["iad"])
        repaired.set()
        await asyncio.sleep(8)
        assert standing(agents, "sin") == standing(agents, "iad") == ("fresh", True)
        assert in_use(agents) == {"iad", "sin"}


@in_virtual_time
async def test_full_disks_everywhere_keep_links_and_traffic_and_failover(tmp_path, capsys):
    async with healthy_clusterset(tmp_path, capsys, PAIR, "cart") as agents:
        before = agents.file_versions("sin"), agents.network.dials.copy()
        for name in PAIR:
            break_disk(agents, name)
        await asyncio.sleep(70)
        assert standing(agents, "sin") == ("stale", False)
        assert (agents.file_versions("sin"), agents.network.dials) == before
        assert "drain" not in (await agents.command("doctor", at="sin")).out
        agents.faults.drop_uplink("iad")
        await agents.until(lambda: in_use(agents) == {"sin"}, 10)


@pytest.mark.slow
@in_virtual_time
async def test_withheld_heartbeats_are_no_witness_of_an_outage_but_silence_is(tmp_path, capsys):
    async with AgentHarness(tmp_path, PAIR, capsys, probes=True) as agents:
        for name in PAIR:
            agents.deploy(name, "cart", nodes=["a1"])
            agents.deploy(name, "unprobed", port=22)
        await agents.settle()
        break_disk(agents, "iad")
        agents.faults.drop_pods(cluster="iad", service="cart")
        await asyncio.sleep(40)
        assert in_use(agents, service="unprobed") == {"iad", "sin"}
        agents.cut_links("iad")
        await asyncio.sleep(40)
        assert in_use(agents, service="unprobed") == {"sin"}


@in_virtual_time
async def test_a_peer_that_restarts_meanwhile_sees_that_a_cluster_cannot_publish(tmp_path, capsys):
    async with healthy_clusterset(tmp_path, capsys, PAIR, "cart") as agents:
        break_disk(agents, "iad")
        await asyncio.sleep(7)
        await agents.stop("sin")
        await agents.start("sin")
        await asyncio.sleep(15)
        assert standing(agents, "sin") == ("lagging", False)
        assert in_use(agents) == {"iad", "sin"}


@pytest.mark.parametrize(
    ("full", "written"),
    slow_after_first([("iad", ["fra"]), ("iad sin", ["fra", "iad"]), ("fra iad", ["fra", "iad"])]),
)
@in_virtual_time
async def test_withdraw_deletes_no_slices_if_disks_fill_together(tmp_path, capsys, full, written):
    async with AgentHarness(tmp_path, ("fra", *PAIR), capsys, probes=True) as agents:
        times = {"after": "15s", "withdraw_after": "15s"}
        agents.settings = {"stale": {"policy": "withdraw", "withdraw_last": True, **times}}
        agents.deploy_everywhere("cart")
        await agents.start_all()
        await asyncio.sleep(3)
        repairs = [break_disk(agents, name) for name in full.split()]
        await asyncio.sleep(22)
        assert sorted(agents.written("sin")) == written
        before = agents.file_versions("sin")
        for repaired in repairs:
            repaired.set()
        await asyncio.sleep(6)
        assert before.items() <= agents.file_versions("sin").items()


@pytest.mark.parametrize(("full", "used"), [("iad", "fra sin"), ("fra iad sin", "fra iad sin")])
@in_virtual_time
async def test_not_ready_avoids_no_cluster_if_disks_fill_together(tmp_path, capsys, full, used):
    async with AgentHarness(tmp_path, ("fra", *PAIR), capsys, probes=True) as agents:
        agents.settings = {"stale": {"policy": "not-ready", "after": "15s"}}
        agents.deploy_everywhere("cart")
        await agents.start_all()
        await asyncio.sleep(35)
        for name in full.split():
            break_disk(agents, name)
        await asyncio.sleep(50)
        assert in_use(agents) == set(used.split())


async def test_a_checkpoint_survives_a_shortage_of_descriptors(agents, monkeypatch):
    def exhausted(*_):
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    await agents.start_all()
    await agents.decide("mesa", "weight", "tundra", 50)
    await agents.stop("mesa")
    with monkeypatch.context() as patch:
        patch.setattr("replicator.failover.checkpoint.file_store.read_bounded", exhausted)
        await agents.start("mesa")
        await asyncio.sleep(5)
        [problem] = agents["mesa"].failover.problems()
        assert (problem.code, "limit of open files" in problem.cure) == ("checkpoint_failing", True)
    await asyncio.sleep(5)
    assert agents["mesa"].failover.problems() == []
    assert not list(agents.folder.glob("mesa/state/*.discarded"))


@pytest.mark.parametrize(
    ("text", "damaged"), [(b"CREATE TABLE facts", b"CREATE \xd4ABLE facts"), (b"crc", b"csc")]
)
async def test_a_flipped_bit_in_the_schema_is_cured_by_moving_the_directory_aside(
    agents, text, damaged
):
    agents.export("fjord", "10.1.0.1")
    await agents.start_all()
    await agents.stop("fjord")
    state = agents.folder / "fjord/state"
    content = (state / OWN_FILE).read_bytes()
    assert text in content
    (state / OWN_FILE).write_bytes(content.replace(text, damaged))
    with pytest.raises(JournalError, match="move the whole state directory aside"):
        await agents.start("fjord")
    state.rename(agents.folder / "aside")
    agents.export("fjord", "10.1.0.2")
    await agents.start("fjord")
    await agents.wait_replicated("fjord", "10.1.0.2")
