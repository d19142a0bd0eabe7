"""A slow step ends the start only of an agent that holds the Lease or is told to stop."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from replicator.errors import ConfigError
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time

ALONE = ("east", "west")
ELECTED = ("east", "east-2", "west")


def delay_listeners(agents, seconds):
    """Make each further start of the listeners take the next of ``seconds``."""
    serving = agents.surroundings.serving
    delays = iter(seconds)

    @asynccontextmanager
    async def delayed(*arguments):
        await asyncio.sleep(next(delays, 0))
        async with serving(*arguments):
            yield

    agents.surroundings = replace(agents.surroundings, serving=delayed)


def delay_credentials(agents, seconds):
    open_clusters = agents.surroundings.open_clusters

    async def delayed(*arguments):
        await asyncio.sleep(seconds)
        return await open_clusters(*arguments)

    agents.surroundings = replace(agents.surroundings, open_clusters=delayed)


async def assert_gives_up(agents, seconds):
    task = agents.running.pop("east").task
    with pytest.raises(ConfigError, match="has not responded"):
        await asyncio.wait_for(task, seconds)


@in_virtual_time
async def test_an_agent_without_an_election_waits_for_each_step(tmp_path):
    async with AgentHarness(tmp_path, ALONE) as agents:
        delay_listeners(agents, [100])
        delay_credentials(agents, 100)
        await agents.start("east")
        await asyncio.sleep(150)
        assert not agents.running["east"].task.done()


@in_virtual_time
async def test_a_stop_ends_the_wait_for_a_listener(tmp_path):
    async with AgentHarness(tmp_path, ALONE) as agents:
        delay_listeners(agents, [1000])
        await agents.start("east")
        await asyncio.sleep(100)
        agents.running["east"].stop.set()
        await assert_gives_up(agents, 1)


@pytest.mark.parametrize(
    ("listeners", "credentials"),
    [([1000], 0), ([0, 1000], 0), ([], 1000)],
    ids=["listeners of the standby", "listeners of the leader", "credentials"],
)
@in_virtual_time
async def test_the_holder_of_the_lease_gives_up(tmp_path, listeners, credentials):
    async with AgentHarness(tmp_path, ELECTED) as agents:
        delay_listeners(agents, listeners)
        delay_credentials(agents, credentials)
        await agents.start("east")
        await assert_gives_up(agents, 30)
