"""The agent's triggers of MTU tests."""

import asyncio
from unittest.mock import Mock

from replicator.agent.mtu_tests import MtuTests
from replicator.config import Peer
from replicator.failover.probing.prober import Scope
from replicator.gossip.transport.dialer import TlsDialer
from replicator.gossip.transport.segments import Exchange
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time


@in_virtual_time
async def test_a_link_that_is_replaced_without_a_gap_ends_the_rest_of_its_path():
    links = Mock(round_trips=lambda: {"mesa": 0.04}, clusters_by_link=lambda: {1: "mesa"})
    dialer = Mock(TlsDialer, narrow=set())
    dialer.exchange_padding.return_value = Exchange.COMPLETED
    tests = MtuTests(links, Mock(), Scope, None, VirtualClock(), "fjord-a")
    task = asyncio.create_task(tests.run([Peer("mesa", "https://mesa")], dialer))
    await asyncio.sleep(60)
    assert dialer.exchange_padding.await_count == 1
    links.clusters_by_link = lambda: {2: "mesa"}
    await asyncio.sleep(10)
    assert dialer.exchange_padding.await_count == 2
    assert task.cancel()
