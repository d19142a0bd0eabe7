"""Leader takeover between two complete agents of one cluster (rules C10 and C12)."""

from __future__ import annotations

from pathlib import Path
from shutil import copytree

import pytest

from clusters.errors import ClusterUnavailableError
from replicator.agent import leader_takeover as standby
from replicator.agent.leader_takeover import LeaseLostError
from replicator.errors import ReplicatorError
from replicator.origins.decisions import FORGOTTEN, MEMBER, Subject, described
from tests.integration.takeover_bed import bed_of
from tests.support.decisions import decision
from tests.support.virtual_loop import in_virtual_time

A, B = "10.20.1.4", "10.20.1.5"
M, N = "10.40.1.4", "10.40.1.5"


@in_virtual_time
async def test_one_agent_leads_and_the_standby_runs_only_the_election(
    tmp_path: Path,
) -> None:
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        bed.write("mesa", M)
        leader, other = await bed.pair()
        await bed.sees("mesa", "fjord", A)
        await bed.sees("fjord", "mesa", M)
        await bed.clock.sleep(60)
        assert bed.leaders() == [leader]
        assert bed.running[other].agent is None
        assert bed.roles == {leader: "leader", other: "standby"}
        holder = (await bed.ask(leader, "status"))["agent"]["instance"]
        shown = (await bed.ask(other, "status"))["agent"]
        assert (shown["role"], shown["lease_holder"], shown["ready"]) == ("standby", holder, True)
        forget = decision(MEMBER, Subject("mesa"), FORGOTTEN)
        with pytest.raises(ReplicatorError, match=holder) as caught:
            await bed.ask(other, "decide", described(forget))
        assert caught.value.code == "standing_by"


@in_virtual_time
async def test_takeover_after_a_clean_stop_takes_under_3_s_and_rewrites_no_slice(
    tmp_path: Path,
) -> None:
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        bed.write("mesa", M)
        leader, other = await bed.pair()
        await bed.sees("mesa", "fjord", A)
        await bed.sees("fjord", "mesa", M)
        before, epoch = (bed.stats("mesa"), bed.stats("fjord")), bed.seen.version.epoch
        began = bed.clock.monotonic()
        await bed.end(leader)
        bed.write("fjord", A, B)
        await bed.sees("mesa", "fjord", A, B)
        assert bed.clock.monotonic() - began <= 3
        assert bed.leaders() == [other]
        assert bed.seen.version.epoch > epoch
        assert bed.stats("fjord") == before[1]
        bed.write("mesa", M, N)
        await bed.sees("fjord", "mesa", M, N)


@in_virtual_time
async def test_takeover_after_a_crash_takes_under_4_s_and_rewrites_no_slice(tmp_path: Path) -> None:
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        bed.write("mesa", M)
        leader, other = await bed.pair()
        await bed.sees("mesa", "fjord", A)
        await bed.sees("fjord", "mesa", M)
        before, epoch = (bed.stats("mesa"), bed.stats("fjord")), bed.seen.version.epoch
        await bed.kill(leader)
        assert await bed.until(lambda: bed.seen.version.epoch > epoch) <= 4
        await bed.clock.sleep(15)
        assert bed.roles == {leader: None, other: "leader"}
        assert (bed.stats("mesa"), bed.stats("fjord")) == before
        assert bed.leaders() == [other]
        await bed.start(leader)
        await bed.clock.sleep(5)
        assert bed.leaders() == [other], "the restarted agent becomes the standby"
        assert bed.roles == {leader: "standby", other: "leader"}


@pytest.mark.covers("P32")
@pytest.mark.parametrize("newest_first", [False, True])
@in_virtual_time
async def test_a_deposed_leader_that_resumes_exits_without_writing(
    tmp_path: Path, *, newest_first: bool
) -> None:
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        bed.write("mesa", M)
        zombie, other = await bed.pair()
        await bed.sees("mesa", "fjord", A)
        await bed.sees("fjord", "mesa", M)
        bed.freeze(zombie)
        epoch = bed.seen.version.epoch
        await bed.until(lambda: bed.seen.version.epoch > epoch)
        # Both sides change, so the zombie wakes with work to do.
        bed.write("fjord", A, B)
        bed.write("mesa", M, N)
        await bed.sees("mesa", "fjord", A, B)
        await bed.sees("fjord", "mesa", M, N)
        heads, version = bed.agent(zombie).agent.publisher.heads, bed.seen.version
        ours = bed.stats("fjord")
        publisher, woken = bed.agent(zombie).agent.publisher, bed.running.pop(zombie)
        bed.thaw(zombie, newest_first=newest_first)
        with pytest.raises(LeaseLostError):
            await woken.task
        await bed.clock.sleep(5)
        assert publisher.heads == heads
        assert bed.stats("fjord") == ours
        assert bed.seen.version == version
        assert bed.agent(other).agent.replica.own.epoch == version.epoch, (
            "the deposed leader forced no new epoch"
        )


@pytest.mark.parametrize("newest_first", [False, True])
@in_virtual_time
async def test_an_agent_paused_for_minutes_does_not_mark_its_peers_stale(
    tmp_path: Path, *, newest_first: bool
) -> None:
    """On resuming, every peer's last heartbeat is older than ``stale.after``."""
    async with bed_of(tmp_path) as bed:
        bed.settings = {"stale": {"policy": "not-ready"}}
        bed.write("fjord", A)
        await bed.start_all("fjord-a", "mesa-a")
        await bed.sees("mesa", "fjord", A)
        before = bed.stats("mesa")
        bed.freeze("mesa-a")
        await bed.clock.sleep(300)
        bed.thaw("mesa-a", newest_first=newest_first)
        await bed.clock.sleep(30)
        assert bed.stats("mesa") == before


@in_virtual_time
async def test_a_leader_without_its_api_server_replicates_but_goes_stale_until_it_returns(tmp_path):
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        bed.write("mesa", M)
        leader, other = await bed.pair()
        await bed.sees("fjord", "mesa", M)
        await bed.clock.sleep(5)
        replica = bed.agent(leader).agent.replica
        sessions, version = set(replica.sessions), replica.remotes["mesa"].version
        bed.cut = {leader, other}
        await bed.clock.sleep(5)
        bed.write("mesa", M, N)
        await bed.clock.sleep(65)
        assert replica.remotes["mesa"].version > version
        assert set(replica.sessions) == sessions, "the links stay open without heartbeats"
        assert bed.written("fjord", "mesa") == [M]
        status = await bed.ask(leader, "status")
        assert status["agent"]["ready"]
        assert bed.agent(leader).views.health.healthy()[0]
        faults = {one["code"]: one["exit_status"] for one in status["findings"]}
        assert faults["leader_cut_off"] == 1
        assert "stale" in {one["code"] for one in (await bed.ask("mesa-a", "status"))["findings"]}
        bed.cut = set()
        assert await bed.sees("fjord", "mesa", M, N) < 2
        await bed.clock.sleep(20)
        assert bed.leaders() == [leader]
        assert (await bed.ask(leader, "status"))["findings"] == []
        assert (await bed.ask("mesa-a", "status"))["findings"] == []


@in_virtual_time
async def test_a_leader_that_alone_is_cut_off_yields_to_its_successor_and_exits_later(tmp_path):
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        leader, other = await bed.pair()
        await bed.clock.sleep(5)
        bed.cut = {leader}
        epoch = bed.seen.version.epoch
        assert await bed.until(lambda: bed.seen.version.epoch > epoch) <= 8
        bed.write("fjord", A, B)
        await bed.sees("mesa", "fjord", A, B)
        await bed.clock.sleep(60)
        assert bed.seen.version.epoch == epoch + 1 == bed.agent(other).agent.replica.own.epoch
        bed.cut = set()
        with pytest.raises(LeaseLostError):
            await bed.running.pop(leader).task
        assert bed.seen.version.epoch == epoch + 1


@in_virtual_time
async def test_an_unreachable_peer_does_not_keep_a_successor_unready(tmp_path):
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        leader, other = await bed.pair()
        await bed.clock.sleep(5)
        await bed.kill("mesa-a")
        await bed.kill(leader)
        successor = bed.running[other]
        assert (
            await bed.until(lambda: successor.agent and successor.agent.views.health.ready()[0])
            <= 6
        )


@pytest.mark.parametrize("code", ["api_unreachable", "api_forbidden"])
@in_virtual_time
async def test_a_starting_leader_waits_for_the_api_server_but_not_for_rbac(
    tmp_path, monkeypatch, code
):
    build, errors = standby.build, [ClusterUnavailableError("no UID", code=code)] * 10

    async def failing(*arguments):
        if errors:
            raise errors.pop()
        return await build(*arguments)

    monkeypatch.setattr(standby, "build", failing)
    async with bed_of(tmp_path) as bed:
        await bed.start("fjord-a")
        if code == "api_forbidden":
            with pytest.raises(ClusterUnavailableError):
                await bed.running.pop("fjord-a").task
            assert bed.lease.look().holder == ""
            return
        await bed.until(bed.leaders)
        await bed.start("fjord-b")
        await bed.until(lambda: bed.running["fjord-a"].agent)
        assert bed.leaders() == ["fjord-a"]


@pytest.mark.covers("P33")
@in_virtual_time
async def test_a_deleted_lease_is_recreated_without_a_change_of_leader(tmp_path: Path) -> None:
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        leader, other = await bed.pair()
        for _ in range(3):
            bed.lease.delete()
            await bed.until(lambda: bed.lease.look() is not None, 3)
            assert bed.leaders() == [leader]
        bed.write("fjord", A, B)
        assert await bed.sees("mesa", "fjord", A, B) < 1
        assert bed.running[other].agent is None


@in_virtual_time
async def test_a_restarted_leader_bases_its_new_epoch_on_its_last_head(tmp_path: Path) -> None:
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        await bed.start("mesa-a")
        await bed.start("fjord-a")
        await bed.sees("mesa", "fjord", A)
        before = bed.seen.head
        assert before is not None
        await bed.end("fjord-a")
        await bed.start("fjord-a")
        await bed.until(lambda: bed.seen.version.epoch > before.epoch)
        head = bed.seen.head
        assert head is not None
        assert head.base is not None
        assert (head.base.epoch, head.base.stamp) == (before.epoch, before.stamp)
        assert head.stamp == before.stamp, "nothing was stamped again"


@in_virtual_time
async def test_a_standby_reloads_its_certificate_and_leads_with_the_latest(
    tmp_path: Path,
) -> None:
    """Otherwise it could not reach its peers once its first certificate expires."""
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        leader, other = await bed.pair()
        await bed.sees("mesa", "fjord", A)
        for days in (1, 1 / 360):
            renewed = bed.renew("fjord", days)
            await bed.clock.sleep(6)
            assert bed.tls[other].credentials.chain == (renewed.certificate,)
        (problem,) = (await bed.ask(other, "status"))["problems"]
        assert problem["code"] == "certificate_ends"
        await bed.end(leader)
        bed.write("fjord", A, B)
        assert await bed.sees("mesa", "fjord", A, B) <= 3
        assert bed.seen.record is not None
        assert bed.seen.record.key_id == bed.tls[other].credentials.signer().key_id


@in_virtual_time
async def test_a_leader_with_a_superseded_certificate_is_rejected_until_it_reloads(
    tmp_path: Path,
) -> None:
    """An updated Secret can reach one node later than another."""
    async with bed_of(tmp_path) as bed:
        bed.write("fjord", A)
        leader, other = await bed.pair()
        await bed.sees("mesa", "fjord", A)
        late = bed.folder / other
        (renewed, former) = (late.with_name("renewed"), late.with_name("former"))
        copytree(late, former)
        bed.renew("fjord", days=1)
        copytree(late, renewed)
        copytree(former, late, dirs_exist_ok=True)
        await bed.clock.sleep(6)
        await bed.end(leader)
        bed.write("fjord", A, B)
        await bed.clock.sleep(30)
        for name in ("mesa-a", other):
            findings = (await bed.ask(name, "status"))["findings"]
            codes = [one["code"] for one in findings if one["code"] != "traffic_to_silent_cluster"]
            assert codes == ["key_succeeded"]
        assert bed.written("mesa", "fjord") == [A]
        copytree(renewed, late, dirs_exist_ok=True)
        assert await bed.sees("mesa", "fjord", A, B) < 7, "TLS files are polled every five seconds"
