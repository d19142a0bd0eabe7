"""A checkpoint file that hangs is reported, and freezes routing for a limited time."""

import asyncio

from replicator.failover.checkpoint.document import Checkpoint
from replicator.failover.checkpoint.file_store import FileStore
from replicator.failover.checkpoint.keeper import Keeper
from tests.support.clock import FakeClock
from tests.support.hangs import Gate


class IdleAgent:
    leads = listed = True

    def capture(self):
        return Checkpoint()

    def merge(self, checkpoint, *, health):
        pass


async def test_a_read_that_hangs_is_reported_and_freezes_routing_for_a_minute(
    tmp_path, monkeypatch
):
    clock = FakeClock()
    monkeypatch.setattr("clusters.runtime.threads.SystemClock", lambda: clock)
    keeper = Keeper(FileStore(tmp_path, "a/b"), IdleAgent(), "a/b", clock)
    with Gate() as gate:
        monkeypatch.setattr("replicator.failover.checkpoint.file_store.read_bounded", gate)
        running = asyncio.create_task(keeper.run())
        await gate.reached()
        await clock.run_for(4.9)
        assert keeper.problems() == []
        await clock.run_for(55)
        [problem] = keeper.problems()
        assert (problem.code, str(tmp_path) in problem.message) == ("checkpoint_failing", True)
        assert not keeper.restored.is_set()
        await clock.run_for(0.2)
        assert keeper.restored.is_set()
        running.cancel()
