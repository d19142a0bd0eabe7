import asyncio

import pytest

from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import VirtualLoop


def pytest_asyncio_loop_factories(item):
    """Run the tests that use the ``agents`` fixture in virtual time."""
    return {"loop": VirtualLoop if "agents" in item.fixturenames else asyncio.new_event_loop}


@pytest.fixture
async def agents(tmp_path_factory):
    """Three clusters in a directory whose path is short enough for Unix sockets."""
    async with AgentHarness(tmp_path_factory.mktemp("w")) as harness:
        yield harness
        await harness.stop()
