import asyncio

import pytest

from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import VirtualLoop


def pytest_asyncio_loop_factories(item):
    """Run the tests that use the ``agents`` fixture in virtual time."""
    return {"loop": VirtualLoop if "agents" in item.fixturenames else asyncio.new_event_loop}


@pytest.fixture
async def agents(folder):
    """Three clusters."""
    async with AgentHarness(folder) as harness:
        yield harness
        await harness.stop()


@pytest.fixture
def folder(tmp_path_factory):
    """A directory whose path is short enough for Unix sockets."""
    return tmp_path_factory.mktemp("w")
