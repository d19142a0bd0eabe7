"""Runs the MTU tests of the paths between agents."""

import asyncio
from contextlib import asynccontextmanager

from replicator.config import Peer
from replicator.dataplane.mtu.peer_paths import PeerPaths
from replicator.gossip.transport.segments import Exchange
from replicator.reports.diagnosis.findings import assess
from testbed.virtual.virtual_loop import VirtualClock


class Mesa:
    """A linked peer. ``outcome`` takes whether an exchange has full-size segments."""

    def __init__(self):
        self.narrow, self.links = set(), {"mesa": 0.04}
        self.exchanges = 0
        self.outcome = lambda _: Exchange.COMPLETED
        self.paths = PeerPaths(lambda: self.links, VirtualClock())

    async def exchange_padding(self, _url, _rtt, segment):
        self.exchanges += 1
        outcome = self.outcome(segment is None)
        await asyncio.sleep(3.3 if outcome is Exchange.STALLED else 0.1)
        return outcome

    async def after(self, seconds):
        await asyncio.sleep(seconds)
        return [(one.code, one.about) for one in assess({"mtu": list(self.paths.rows())})]


@asynccontextmanager
async def running():
    mesa = Mesa()
    task = asyncio.create_task(mesa.paths.run([Peer("mesa", "https://mesa")], mesa))
    yield mesa
    assert not task.done()
    task.cancel()
