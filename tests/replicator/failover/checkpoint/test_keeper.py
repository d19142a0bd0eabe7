"""Concurrent leaders and API errors, over HTTP against the in-memory API server."""

import asyncio

import pytest

from replicator.failover.checkpoint.document import Checkpoint
from replicator.failover.checkpoint.keeper import Keeper
from replicator.gossip.origins.decisions import Subject
from tests.support.backend_harness import running_backend
from tests.support.clock import FakeClock
from tests.support.decisions import decision


class Leader:
    leads = listed = True

    def __init__(self, backend, namespace="shop"):
        self.drains = {}
        self.keeper = Keeper(
            backend.cluster.config_map(namespace, "state"), self, "a/b", backend.clock
        )

    def capture(self):
        return Checkpoint(tuple(self.drains[name] for name in sorted(self.drains)))

    def merge(self, checkpoint, *, health):
        self.drains |= {one.subject.cluster: one for one in checkpoint.decisions}

    async def drain(self, cluster):
        self.drains[cluster] = decision("drain", Subject(cluster), "drained")
        return await self.keeper.save(self.drains[cluster])


async def stored(backend):
    reader = Leader(backend)
    await reader.keeper.flush()
    return sorted(reader.drains)


async def test_deposed_leader_does_not_overwrite_the_checkpoint():
    async with running_backend(run=False) as backend:
        old, new = Leader(backend), Leader(backend)
        assert [await old.drain("a"), await new.drain("b"), await old.drain("c")] == ["", "", ""]
        old.leads = False
        assert "no longer the leader" in await old.drain("d")
        assert await stored(backend) == ["a", "b", "c"]


async def test_a_drain_is_confirmed_after_a_write_that_takes_ten_seconds():
    async with running_backend(run=False) as backend:
        backend.api.answerer = lambda one: one.method == "GET" and backend.memory.answer(one)
        drain = asyncio.create_task(Leader(backend).drain("a"))
        write = await backend.api.next()
        await backend.api.time_passes(10.5)
        backend.memory.answer(write)
        assert await drain == ""


async def test_deleted_config_map_is_recreated():
    async with running_backend(run=False) as backend:
        leader = Leader(backend)
        await leader.drain("a")
        backend.memory.remove("configmaps", "shop", "state")
        assert await leader.drain("b") == ""
        assert await stored(backend) == ["a", "b"]


@pytest.mark.parametrize("code", [403, 404, 429, 500])
async def test_transient_read_error_is_not_taken_for_absence(code):
    async with running_backend(run=False) as backend:
        await Leader(backend).drain("a")
        leader = Leader(backend)
        leader.listed = code != 403
        backend.memory.refuse_reads = [(code, "")]
        assert "get failed" in await leader.drain("b")
        assert not leader.keeper.restored.is_set()
        await leader.keeper.flush()
        assert await stored(backend) == ["a", "b"]


async def test_unreadable_checkpoint_freezes_routing_for_a_limited_time():
    async with running_backend(run=False) as backend:
        await Leader(backend).drain("a")
        clock, leader = FakeClock(), Leader(backend)
        keeper = Keeper(backend.cluster.config_map("shop", "state"), leader, "a/b", clock)
        for restored in (False, True):
            backend.memory.refuse_reads = [(500, "")]
            await keeper.flush()
            assert keeper.restored.is_set() == restored
            clock.advance(60)
        await keeper.flush()
        assert list(leader.drains) == ["a"]


async def test_failed_checkpoint_write_names_the_setting_or_permission_to_fix():
    async with running_backend(run=False) as backend:
        assert "lease.namespace" in await Leader(backend, "missing").drain("a")
        backend.memory.refuse_writes = [(403, "Forbidden", {}), *[(409, "Conflict", {})] * 2]
        assert "grant the agent" in await Leader(backend).drain("a")
        assert "lease.enabled" in await Leader(backend).drain("a")
