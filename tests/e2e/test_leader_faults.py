"""Real agents fail over while their leader or their API server has a fault.

Each test prints the times that it measured, and asserts only outcomes.
"""

import asyncio
import contextlib
import os
import signal

import pytest

from testbed.agent_programs import COMMAND, ENVIRONMENT
from testbed.objects import SLICES
from testbed.waiting import eventually

from .leader_testbed import FIRST, SECOND, WEST, LeaderTestbed
from .xds_testbed import isolated

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900, func_only=True)]


@pytest.mark.slow
@isolated
async def test_a_standby_moves_traffic_when_the_leader_dies_as_a_remote_region_goes_dark(
    tmp_path, programs
):
    async with LeaderTestbed(tmp_path) as east:
        await east.begin(programs)
        await east.start_pair()
        await eventually(east.uses_west)
        former = await east.holder()
        await east.black_hole_west()
        await east.agents[FIRST].kill()
        await east.measure_takeover(former, east.avoids_west)
        await east.start(FIRST)
        await eventually(lambda: east.labelled({FIRST: "standby", SECOND: "leader"}))


@isolated
@pytest.mark.slow
async def test_a_standby_moves_traffic_when_the_leader_freezes_as_the_local_pods_die(
    tmp_path, programs
):
    async with LeaderTestbed(tmp_path) as east:
        await east.begin(programs, affinity="local")
        await east.start_pair()
        await eventually(east.avoids_west)
        former, frozen = await east.holder(), east.agents[FIRST]
        os.kill(frozen.pid, signal.SIGSTOP)
        await east.api.patch(f"{SLICES}/cart", {"endpoints": []})
        await east.measure_takeover(former, east.uses_west)
        os.kill(frozen.pid, signal.SIGCONT)

        async def exited():
            return not frozen.running

        await eventually(exited)
        assert "lost the Lease" in frozen.log.read_text()
        assert await east.uses_west()


@pytest.mark.slow
@isolated
async def test_a_leader_is_elected_and_fails_over_when_every_write_takes_ten_seconds(
    tmp_path, programs
):
    async with LeaderTestbed(tmp_path) as east:
        await east.begin(programs)
        await east.delay_writes(10)
        await east.start_pair()
        await eventually(east.uses_west)
        former = await east.holder()
        await east.black_hole_west()
        await east.measure(failover=east.avoids_west)
        await eventually(lambda: east.reports(FIRST, "lease_slow"))
        assert await east.holder() == former
        await east.agents[FIRST].kill()
        await east.measure_takeover(former, east.avoids_west)


@pytest.mark.slow
@isolated
async def test_a_leader_serves_xds_through_an_api_server_outage(tmp_path, programs):
    async with LeaderTestbed(tmp_path) as east:
        await east.begin(programs)
        await east.start_pair(xds={"listen": "127.0.0.1:18000"})
        client = await east.grpc("xds:///cart.shop:50051")
        await client.reaches("east", "west")
        former, server = await east.holder(), east.plane.programs[1]
        await server.kill()
        await eventually(lambda: east.reports(FIRST, "leader_cut_off"))
        await eventually(lambda: east.reports(WEST, "not_publishing"))

        async def disconnected():
            return east.agents[FIRST].log.read_text().count("xds_listening") > 1

        await eventually(disconnected)
        await east.decide(FIRST, "weight", "west", "50")  # West confirms it.
        assert not client.failures
        await east.black_hole_west()

        async def only_east():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0.3):
                    return {await client.call() for _ in range(20)} == {b"east"}
            return False

        await east.measure(xds_failover=only_east)
        where = f"--agent=127.0.0.1:{FIRST}", f"--operator={tmp_path / 'operator'}"
        drain = await asyncio.create_subprocess_exec(
            *(*COMMAND, "drain", "west", *where), env=ENVIRONMENT, stderr=asyncio.subprocess.PIPE
        )
        assert b"cannot read its Lease" in (await drain.communicate())[1]
        assert drain.returncode == 1

        await server.start()
        await east.measure(slices_written=east.avoids_west)
        await asyncio.sleep(10)
        assert await east.holder() == former
        assert all(agent.running for agent in east.agents.values())
        assert not await east.reports(FIRST, "leader_cut_off")
