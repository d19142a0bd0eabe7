"""API servers on loopback, backed by fake views."""

from collections.abc import AsyncIterator

import aiohttp
import pytest

from replicator.address import TcpAddress
from replicator.reports.api.listeners import HealthServer
from replicator.reports.api.server import OperatorServer
from tests.support.fake_views import FakeViews

LOOPBACK = TcpAddress("127.0.0.1", 0)


@pytest.fixture
def views() -> FakeViews:
    return FakeViews()


@pytest.fixture
async def operator(views: FakeViews) -> AsyncIterator[OperatorServer]:
    server = OperatorServer(views, LOOPBACK, heartbeat_seconds=0.02)
    await server.start()
    yield server
    await server.stop()


@pytest.fixture
async def health(views: FakeViews) -> AsyncIterator[HealthServer]:
    server = HealthServer(views, LOOPBACK)
    await server.start()
    yield server
    await server.stop()


@pytest.fixture
async def http() -> AsyncIterator[aiohttp.ClientSession]:
    timeout = aiohttp.ClientTimeout(total=10)
    async with aiohttp.ClientSession(timeout=timeout) as session:
        yield session
