"""The Lease fence during a failover, and the failover's log line."""

import asyncio
from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest
from structlog.testing import capture_logs

from clusters.errors import ClusterUnavailableError
from clusters.lease.election import Elector
from clusters.lease.store import LeaseClaim
from clusters.model import ChangeOp, Priority, SliceChange
from replicator.agent.failover_log import FailoverLog
from replicator.agent.leader.election import Leadership
from replicator.agent.leader.fence import fenced_write
from testbed.virtual.memory_lease import MemoryLease
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time


class SlowLease(MemoryLease):
    latency, read_count = 0.0, 0

    async def read(self):
        self.read_count += 1
        await asyncio.sleep(self.latency)
        return await super().read()

    async def write(self, claim, after):
        await asyncio.sleep(self.latency)
        return await super().write(claim, after)


class Leader:
    def __init__(self):
        self.clock, self.lease = VirtualClock(), SlowLease()
        self.leadership = Leadership(self.lease, Elector("leader"), self.clock, ask=None)
        self.log, self.began, self.sent_at = FailoverLog(self.clock), self.clock.monotonic(), []

    async def _apply(self, _):
        self.sent_at.append(self.clock.monotonic() - self.began)
        await self.clock.sleep(0.1)

    async def write(self, count, priority=Priority.REROUTE):
        fenced = partial(fenced_write, self.leadership, self._apply, waiting=self.log.fenced)
        for _ in range(count):
            with suppress(ClusterUnavailableError):
                await self.log.write(fenced, SliceChange(ChangeOp.UPDATE, {}, priority=priority))
            self.log.review()

    async def logged(self):
        await self.clock.sleep(6)
        with capture_logs() as lines:
            self.log.review()
            self.log.review()
        return lines


@asynccontextmanager
async def leading():
    leader = Leader()
    async with asyncio.TaskGroup() as group:
        election = group.create_task(leader.leadership.run())
        await leader.leadership.won()
        yield leader
        election.cancel()


@pytest.mark.parametrize("latency", [0.6, 1.0, 1.6])
@in_virtual_time
async def test_slow_lease_requests_do_not_interrupt_a_failover(latency):
    async with leading() as leader:
        leader.lease.latency = latency
        await leader.write(100)
        assert leader.sent_at[-1] == pytest.approx(9.9, abs=0.01)
        assert leader.lease.read_count <= 15


@in_virtual_time
async def test_ordinary_writes_cause_no_lease_reads():
    async with leading() as leader:
        leader.lease.read_count = 0
        await leader.write(100, Priority.LIVE)
        assert leader.lease.read_count == 0


@in_virtual_time
async def test_unanswered_reads_ahead_neither_extend_the_fence_nor_cut_the_leader_off_early():
    async with leading() as leader:
        leader.lease.latency = 100
        writing = asyncio.create_task(leader.write(30))
        await leader.clock.sleep(4)
        assert not leader.leadership.cut_off
        await leader.clock.sleep(0.2)
        assert leader.leadership.cut_off
        await writing
        assert 2.3 < leader.sent_at[-1] <= 2.5


@in_virtual_time
async def test_a_read_ahead_that_finds_a_successor_stops_the_failover():
    async with leading() as leader:
        leader.lease.swap(LeaseClaim("successor", 2, 15), leader.lease.look())
        await leader.write(30)
        assert leader.sent_at[-1] < 1


@in_virtual_time
async def test_a_large_failover_logs_one_line_in_which_concurrent_waits_count_once():
    async with leading() as leader:
        leader.lease.latency = 1.2
        leader.leadership.doubt()
        await asyncio.gather(*(leader.write(5) for _ in range(10)))
        leader.lease.latency = 0
        [line] = await leader.logged()
        assert (line["event"], line["writes"], line["failed_writes"]) == (
            "failover_written",
            40,
            10,
        )
        assert (line["seconds"], line["fenced_seconds"]) == (1.6, 1.2)
        await leader.write(32)
        [line] = await leader.logged()
        assert (line["writes"], line["seconds"], line["fenced_seconds"]) == (32, 3.2, 0)


@pytest.mark.parametrize(("count", "priority"), [(31, Priority.RESTORE), (50, Priority.LIVE)])
@in_virtual_time
async def test_small_failovers_and_ordinary_writes_are_not_logged(count, priority):
    async with leading() as leader:
        await leader.write(count, priority)
        assert await leader.logged() == []
