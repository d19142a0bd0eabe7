"""Leader takeover between two complete agents of one cluster (rules C10 and C12)."""

from pathlib import Path
from shutil import copytree

import pytest
import structlog

from clusters.errors import ClusterUnavailableError
from replicator.daemon import leader_takeover as standby
from replicator.daemon.leader_takeover import LeaseLostError
from replicator.errors import ReplicatorError
from replicator.gossip.origins.decisions import FORGOTTEN, MEMBER, Subject, described
from testbed.virtual.agent_harness import WITH_STANDBY, AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.decisions import decision

A, B = "10.20.1.4", "10.20.1.5"
M, N = "10.40.1.4", "10.40.1.5"


async def exchanging(agents):
    """Return fjord's leader and standby, once each cluster has the other's endpoint."""
    agents.export("fjord", A)
    agents.export("mesa", M)
    leader, other = await agents.start_with_standby()
    await agents.wait_written("mesa", "fjord", A)
    await agents.wait_written("fjord", "mesa", M)
    return leader, other


@in_virtual_time
async def test_one_agent_leads_and_the_standby_runs_only_the_election(
    tmp_path: Path,
) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        leader, other = await exchanging(agents)
        await agents.clock.sleep(60)
        assert agents.leaders() == [leader]
        assert agents.running[other].agent is None
        assert agents.roles == {leader: "leader", other: "standby"}
        holder = (await agents.query(leader, "status"))["agent"]["instance"]
        shown = (await agents.query(other, "status"))["agent"]
        assert (shown["role"], shown["lease_holder"], shown["ready"]) == ("standby", holder, True)
        forget = decision(MEMBER, Subject("mesa"), FORGOTTEN)
        with pytest.raises(ReplicatorError, match=holder) as caught:
            await agents.query(other, "decide", described(forget))
        assert caught.value.code == "standing_by"


@in_virtual_time
async def test_takeover_after_a_clean_stop_takes_under_3_s_and_rewrites_no_slice(
    tmp_path: Path,
) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        leader, other = await exchanging(agents)
        before, epoch = (
            (agents.file_versions("mesa"), agents.file_versions("fjord")),
            agents.fjord_at_mesa.version.epoch,
        )
        began = agents.clock.monotonic()
        await agents.stop(leader)
        agents.export("fjord", A, B)
        await agents.wait_written("mesa", "fjord", A, B)
        assert agents.clock.monotonic() - began <= 3
        assert agents.leaders() == [other]
        assert agents.fjord_at_mesa.version.epoch > epoch
        assert agents.file_versions("fjord") == before[1]
        agents.export("mesa", M, N)
        await agents.wait_written("fjord", "mesa", M, N)


@in_virtual_time
async def test_takeover_after_a_crash_takes_under_4_s_and_rewrites_no_slice(tmp_path: Path) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        leader, other = await exchanging(agents)
        before, epoch = (
            (agents.file_versions("mesa"), agents.file_versions("fjord")),
            agents.fjord_at_mesa.version.epoch,
        )
        await agents.kill(leader)
        assert await agents.until(lambda: agents.fjord_at_mesa.version.epoch > epoch) <= 4
        await agents.clock.sleep(15)
        assert agents.roles == {leader: None, other: "leader"}
        assert (agents.file_versions("mesa"), agents.file_versions("fjord")) == before
        assert agents.leaders() == [other]
        await agents.start(leader)
        await agents.clock.sleep(5)
        assert agents.leaders() == [other], "the restarted agent becomes the standby"
        assert agents.roles == {leader: "standby", other: "leader"}


@in_virtual_time
async def test_a_new_leader_logs_why_it_took_over(tmp_path: Path) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        leader, other = await agents.start_with_standby()
        await agents.clock.sleep(5)
        with structlog.testing.capture_logs() as logs:
            await agents.kill(leader)
            await agents.until(lambda: agents.leaders() == [other])
        [line] = [line for line in logs if line["event"] == "lease_acquired"]
        assert line["reason"] == "gone"
        assert line["since_renewal"] >= 2.5
        assert line["since_answer"] < 1 < line["since_yes"]


@pytest.mark.covers("P32")
@pytest.mark.parametrize("newest_first", [False, True])
@in_virtual_time
async def test_a_deposed_leader_that_resumes_exits_without_writing(
    tmp_path: Path, *, newest_first: bool
) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        agents.export("fjord", A)
        agents.export("mesa", M)
        zombie, other = await agents.start_with_standby()
        await agents.wait_written("mesa", "fjord", A)
        await agents.wait_written("fjord", "mesa", M)
        agents.freeze(zombie)
        epoch = agents.fjord_at_mesa.version.epoch
        await agents.until(lambda: agents.fjord_at_mesa.version.epoch > epoch)
        # Both sides change, so the zombie wakes with work to do.
        agents.export("fjord", A, B)
        agents.export("mesa", M, N)
        await agents.wait_written("mesa", "fjord", A, B)
        await agents.wait_written("fjord", "mesa", M, N)
        heads, version = agents[zombie].agent.publisher.heads, agents.fjord_at_mesa.version
        ours = agents.file_versions("fjord")
        publisher, woken = agents[zombie].agent.publisher, agents.running.pop(zombie)
        agents.thaw(zombie, newest_first=newest_first)
        with pytest.raises(LeaseLostError):
            await woken.task
        await agents.clock.sleep(5)
        assert publisher.heads == heads
        assert agents.file_versions("fjord") == ours
        assert agents.fjord_at_mesa.version == version
        assert agents[other].agent.replica.own.epoch == version.epoch, (
            "the deposed leader forced no new epoch"
        )


@pytest.mark.slow
@pytest.mark.parametrize("newest_first", [False, True])
@in_virtual_time
async def test_an_agent_paused_for_minutes_does_not_mark_its_peers_stale(
    tmp_path: Path, *, newest_first: bool
) -> None:
    """On resuming, every peer's last heartbeat is older than ``stale.after``."""
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        agents.settings = {"stale": {"policy": "not-ready"}}
        agents.export("fjord", A)
        await agents.start_all("fjord-a", "mesa-a")
        await agents.wait_written("mesa", "fjord", A)
        before = agents.file_versions("mesa")
        agents.freeze("mesa-a")
        await agents.clock.sleep(300)
        agents.thaw("mesa-a", newest_first=newest_first)
        await agents.clock.sleep(30)
        assert agents.file_versions("mesa") == before


@in_virtual_time
async def test_a_leader_without_its_api_server_replicates_but_goes_stale_until_it_returns(tmp_path):
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        agents.export("fjord", A)
        agents.export("mesa", M)
        leader, other = await agents.start_with_standby()
        await agents.wait_written("fjord", "mesa", M)
        await agents.clock.sleep(5)
        replica = agents[leader].agent.replica
        sessions, version = set(replica.sessions), replica.remotes["mesa"].version
        agents.api_unreachable = {leader, other}
        await agents.clock.sleep(5)
        agents.export("mesa", M, N)
        await agents.clock.sleep(65)
        assert replica.remotes["mesa"].version > version
        assert set(replica.sessions) == sessions, "the links stay open without heartbeats"
        assert agents.written("fjord").get("mesa", []) == [M]
        status = await agents.query(leader, "status")
        assert status["agent"]["ready"]
        assert agents[leader].views.health.healthy()[0]
        faults = {one["code"]: one["exit_status"] for one in status["findings"]}
        assert faults["leader_cut_off"] == 1
        assert "stale" in {
            one["code"] for one in (await agents.query("mesa-a", "status"))["findings"]
        }
        agents.api_unreachable = set()
        assert await agents.wait_written("fjord", "mesa", M, N) < 2
        await agents.clock.sleep(20)
        assert agents.leaders() == [leader]
        assert (await agents.query(leader, "status"))["findings"] == []
        assert (await agents.query("mesa-a", "status"))["findings"] == []


@pytest.mark.covers("P32")
@in_virtual_time
async def test_a_leader_that_alone_is_cut_off_yields_to_its_successor_and_exits_later(tmp_path):
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        agents.export("fjord", A)
        leader, other = await agents.start_with_standby()
        await agents.clock.sleep(5)
        agents.api_unreachable = {leader}
        epoch = agents.fjord_at_mesa.version.epoch
        assert await agents.until(lambda: agents.fjord_at_mesa.version.epoch > epoch) <= 8
        agents.export("fjord", A, B)
        await agents.wait_written("mesa", "fjord", A, B)
        await agents.clock.sleep(60)
        assert (
            agents.fjord_at_mesa.version.epoch == epoch + 1 == agents[other].agent.replica.own.epoch
        )
        agents.api_unreachable = set()
        with pytest.raises(LeaseLostError):
            await agents.running.pop(leader).task
        assert agents.fjord_at_mesa.version.epoch == epoch + 1


@in_virtual_time
async def test_an_unreachable_peer_does_not_keep_a_successor_unready(tmp_path):
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        agents.export("fjord", A)
        leader, other = await agents.start_with_standby()
        await agents.clock.sleep(5)
        await agents.kill("mesa-a")
        await agents.kill(leader)
        successor = agents.running[other]
        assert (
            await agents.until(lambda: successor.agent and successor.agent.views.health.ready()[0])
            <= 6
        )


@pytest.mark.parametrize("code", ["api_unreachable", "api_forbidden"])
@in_virtual_time
async def test_a_starting_leader_retries_an_unavailable_api_server_but_exits_if_forbidden(
    tmp_path, monkeypatch, code
):
    build, errors = standby.build, [ClusterUnavailableError("no UID", code=code)] * 10

    async def failing(*arguments, **options):
        if errors:
            raise errors.pop()
        return await build(*arguments, **options)

    monkeypatch.setattr(standby, "build", failing)
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        await agents.start("fjord-a")
        if code == "api_forbidden":
            with pytest.raises(ClusterUnavailableError):
                await agents.running.pop("fjord-a").task
            assert agents.lease.look().holder == ""
            return
        await agents.until(agents.leaders)
        await agents.start("fjord-b")
        await agents.until(lambda: agents.running["fjord-a"].agent)
        assert agents.leaders() == ["fjord-a"]


@pytest.mark.covers("P33")
@in_virtual_time
async def test_a_deleted_lease_is_recreated_without_a_change_of_leader(tmp_path: Path) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        agents.export("fjord", A)
        leader, other = await agents.start_with_standby()
        for _ in range(3):
            agents.lease.delete()
            await agents.until(lambda: agents.lease.look() is not None, 3)
            assert agents.leaders() == [leader]
        agents.export("fjord", A, B)
        assert await agents.wait_written("mesa", "fjord", A, B) < 1
        assert agents.running[other].agent is None


@in_virtual_time
async def test_a_restarted_leader_bases_its_new_epoch_on_its_last_head(tmp_path: Path) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        agents.export("fjord", A)
        await agents.start("mesa-a")
        await agents.start("fjord-a")
        await agents.wait_written("mesa", "fjord", A)
        before = agents.fjord_at_mesa.head
        assert before is not None
        await agents.stop("fjord-a")
        await agents.start("fjord-a")
        await agents.until(lambda: agents.fjord_at_mesa.version.epoch > before.epoch)
        head = agents.fjord_at_mesa.head
        assert head is not None
        assert head.base is not None
        assert (head.base.epoch, head.base.stamp) == (before.epoch, before.stamp)
        assert head.stamp == before.stamp, "nothing was stamped again"


@in_virtual_time
async def test_a_standby_reloads_its_certificate_and_leads_with_the_latest(
    tmp_path: Path,
) -> None:
    """Otherwise it could not reach its peers once its first certificate expires."""
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        agents.export("fjord", A)
        leader, other = await agents.start_with_standby()
        await agents.wait_written("mesa", "fjord", A)
        for days in (1, 1 / 360):
            renewed = agents.renew("fjord", days)
            await agents.clock.sleep(6)
            assert agents.tls[other].credentials.chain == (renewed.certificate,)
        (problem,) = (await agents.query(other, "status"))["problems"]
        assert problem["code"] == "certificate_ends"
        await agents.stop(leader)
        agents.export("fjord", A, B)
        assert await agents.wait_written("mesa", "fjord", A, B) <= 3
        assert agents.fjord_at_mesa.record is not None
        assert agents.fjord_at_mesa.record.key_id == agents.tls[other].credentials.signer().key_id


@pytest.mark.covers("PM8")
@in_virtual_time
async def test_a_leader_with_a_superseded_certificate_is_rejected_until_it_reloads(
    tmp_path: Path,
) -> None:
    """An updated Secret can reach one node later than another."""
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        agents.export("fjord", A)
        leader, other = await agents.start_with_standby()
        await agents.wait_written("mesa", "fjord", A)
        late = agents.folder / other
        (renewed, former) = (late.with_name("renewed"), late.with_name("former"))
        copytree(late, former)
        agents.renew("fjord", days=1)
        copytree(late, renewed)
        copytree(former, late, dirs_exist_ok=True)
        await agents.clock.sleep(6)
        await agents.stop(leader)
        agents.export("fjord", A, B)
        await agents.clock.sleep(30)
        for name in ("mesa-a", other):
            findings = (await agents.query(name, "status"))["findings"]
            codes = [one["code"] for one in findings if one["code"] != "traffic_to_silent_cluster"]
            assert codes == ["key_succeeded"]
        assert agents.written("mesa").get("fjord", []) == [A]
        copytree(renewed, late, dirs_exist_ok=True)
        assert await agents.wait_written("mesa", "fjord", A, B) < 7, (
            "TLS files are polled every five seconds"
        )
