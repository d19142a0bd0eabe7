"""Two replicating agents, and commands against the first."""

import asyncio
import contextlib

import pytest
from structlog.testing import capture_logs

from clusters.model import ServiceKey
from testbed.virtual.agent_harness import WITH_STANDBY, AgentHarness
from tests.replicator.cli.command import CommandResult, run

CART = ServiceKey("shop", "cart")


@contextlib.asynccontextmanager
async def two_clusters(directory, surroundings=None, **settings):
    async with AgentHarness(directory, WITH_STANDBY) as agents:
        agents.settings = settings
        agents.surroundings = surroundings or agents.surroundings
        agents.export("fjord", "10.20.1.1")
        agents.export("mesa", "10.40.1.1")
        await agents.start_all("fjord-a", "mesa-a")
        await agents.wait_written("fjord", "mesa", "10.40.1.1")
        yield agents


async def run_cli(
    agents: AgentHarness, capsys: pytest.CaptureFixture[str], *arguments: str
) -> CommandResult:
    """Run a command against fjord's agent."""
    agent = agents.address("fjord-a")
    with capture_logs():  # The agents would log to the command's standard output.
        return await asyncio.to_thread(run, capsys, *arguments, "--agent", agent)
