"""The election's driver, the write fence, role labels and the question to the leader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from clusters.errors import ClusterUnavailableError, WriteError
from clusters.lease.election import Elector
from clusters.lease.steps import REFUSED, Answer
from clusters.lease.store import Contact, LeaseClaim, LeaseRecord
from replicator.agent.leader_check import ask_leader, own_contact
from replicator.agent.leader_election import Leadership
from replicator.agent.leader_fence import FencedStore, fenced_write
from replicator.agent.leader_labels import Roles
from replicator.agent.leader_takeover import StandByViews
from replicator.api.address import TcpAddress
from replicator.api.listeners import HealthServer
from replicator.config import parse_config
from tests.support.certificates import authority
from tests.support.clock import FakeClock
from tests.support.memory_lease import MemoryLease
from tests.support.network import live_tls


class Store(MemoryLease):
    """A lease that may hang, fail, or be broken."""

    def __init__(self) -> None:
        super().__init__()
        self.trouble: Callable[[], Coroutine[Any, Any, None]] | None = None
        self.before_write = None

    async def read(self) -> LeaseRecord | None:
        if self.trouble is not None:
            await self.trouble()
        return await super().read()

    async def write(self, claim: LeaseClaim, after: LeaseRecord | None) -> LeaseRecord:
        if self.trouble is not None:
            await self.trouble()
        if self.before_write is not None:
            await self.before_write()
        return await super().write(claim, after)


async def hang() -> None:
    await asyncio.Event().wait()


async def fail() -> None:
    raise ClusterUnavailableError("no API server", code="api_unreachable")


async def break_down() -> None:
    raise ZeroDivisionError


async def no_answer(_):
    return None


class Bed:
    """One agent's leadership."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.store = Store()
        self.leadership = Leadership(self.store, Elector("one"), self.clock, no_answer)
        self.task = asyncio.create_task(self.leadership.run())


@pytest.fixture
async def bed() -> AsyncIterator[Bed]:
    made = Bed()
    yield made
    made.task.cancel()
    await asyncio.gather(made.task, return_exceptions=True)


def codes(bed):
    return [error.code for error in bed.leadership.problems()]


async def test_a_lone_agent_leads_at_once_and_keeps_leading(bed: Bed) -> None:
    assert await bed.leadership.won() == 1
    await bed.clock.run_for(60)
    assert (bed.leadership.confirmed, bed.leadership.holder, codes(bed)) == (True, "one", [])


@pytest.mark.parametrize("trouble", [hang, fail])
async def test_a_leader_reports_an_outage_and_recovers_from_it(bed, trouble):
    reconnects = []
    bed.leadership.on_reconnect = lambda: reconnects.append(1)
    await bed.clock.run_for(5)
    bed.store.trouble = trouble
    for seconds in (5, 60):
        await bed.clock.run_for(seconds)
        assert (bed.leadership.leads, codes(bed)) == (True, ["leader_cut_off"])
        assert not bed.leadership.vouches(1)
    bed.store.trouble = None
    await bed.clock.run_for(1.1)
    assert (bed.leadership.confirmed, reconnects) == (True, [1])
    await bed.clock.run_for(35)
    assert codes(bed) == []


@pytest.mark.parametrize("code", ["lease_slow", "api_unreachable"])
async def test_slow_or_failing_writes_are_reported_and_do_not_suspend_the_leader(bed, code):
    await bed.clock.run_for(5)
    bed.store.before_write = (lambda: bed.clock.sleep(3)) if code == "lease_slow" else fail
    await bed.clock.run_for(20)
    assert (bed.leadership.confirmed, codes(bed)) == (True, [code])
    bed.store.before_write = None
    await bed.clock.run_for(6)
    assert codes(bed) == []


async def test_a_standby_reports_failed_acquisitions_until_another_agent_leads(bed):
    bed.store.before_write = fail
    bed.store.swap(LeaseClaim("dead", 1, 15), bed.store.look())
    await bed.clock.run_for(41)
    assert codes(bed) == ["api_unreachable"]
    bed.store.swap(LeaseClaim("two", 2, 15), bed.store.look())
    await bed.clock.run_for(13)
    assert codes(bed) == []


class Target:
    """A slice writer and checkpoint store whose first write conflicts."""

    name = "state"

    def __init__(self):
        self.writes = 0

    async def apply(self, change):
        if not await self.write(change):
            raise WriteError("changed", code="conflict", retryable=True)

    async def write(self, _):
        self.writes += 1
        return self.writes > 1


@pytest.mark.parametrize("kind", ["slice", "checkpoint"])
@pytest.mark.parametrize("deposed", [False, True])
async def test_a_write_after_a_conflict_needs_a_read_of_the_lease(bed, kind, deposed):
    await bed.clock.run_for(2.5)
    target = Target()
    write = FencedStore(target, bed.leadership).write
    if kind == "slice":
        write = partial(fenced_write, bed.leadership, target.apply)
    if deposed:
        bed.store.swap(LeaseClaim("two", 2, 15), bed.store.look())
    with suppress(WriteError):
        await write({})
    again = asyncio.create_task(write({}))
    await bed.clock.run_for(1.1 if deposed else 0.01)
    assert isinstance(again.exception(), ClusterUnavailableError) == deposed
    assert target.writes == (1 if deposed else 2)


async def test_a_leader_retries_removing_the_former_label_and_restores_its_own(bed):
    labels, failures = {"old": "leader"}, [ClusterUnavailableError("busy")] * 3

    async def label(pod, role):
        if failures:
            raise failures.pop()
        labels[pod] = role

    elector = bed.leadership.elector
    elector.contact, elector.predecessor = Contact("new"), Contact("old")
    showing = asyncio.create_task(Roles(bed.leadership, label, bed.clock).show("leader"))
    await bed.clock.run_for(10)
    assert labels == {"old": None, "new": "leader"}
    labels["new"] = None
    await bed.clock.run_for(10)
    assert labels["new"] == "leader"
    showing.cancel()


@pytest.mark.parametrize(
    ("health", "pod_ip", "address"),
    [
        (TcpAddress("::", 7481), "10.0.0.1", "10.0.0.1:7481"),
        (TcpAddress("::", 7481), "fd00::1", "[fd00::1]:7481"),
        (TcpAddress("::", 7481), "", ""),
        (TcpAddress("10.0.0.2", 81), "10.0.0.1", "10.0.0.2:81"),
        (None, "10.0.0.1", ""),
    ],
)
def test_an_agent_publishes_the_address_of_its_health_listener(health, pod_ip, address):
    assert own_contact(health, {"POD_NAME": "a", "POD_IP": pod_ip}) == Contact("a", address)


@pytest.mark.parametrize(
    "answer", [Answer("one", leading=True), Answer("one", leading=False), None]
)
async def test_a_standby_reads_the_answer_from_the_health_listener(answer):
    server = HealthServer(None, TcpAddress("127.0.0.1", 0), answer and (lambda: answer))
    await server.start()
    address = str(server.address)
    try:
        assert await ask_leader("two", address) == answer
        assert await ask_leader("one", address) is None, "its own loopback is no evidence"
    finally:
        await server.stop()
    assert await ask_leader("two", address) == REFUSED


async def test_what_no_store_may_raise_ends_the_agent_rather_than_be_hidden(bed: Bed) -> None:
    bed.store.trouble = break_down
    await bed.clock.run_for(5)
    with pytest.raises(ZeroDivisionError):
        await bed.task


async def test_a_stop_gives_the_lease_back_and_ends(bed: Bed) -> None:
    await bed.clock.run_for(3)
    await bed.leadership.release(1.0)
    await bed.task
    record = bed.store.look()
    assert record is not None
    assert record.holder == ""
    assert not bed.leadership.leads
    await bed.leadership.release(1.0)


async def test_a_stop_does_not_wait_for_a_lease_that_hangs(bed: Bed) -> None:
    await bed.clock.run_for(3)
    bed.store.trouble = hang
    stopping = asyncio.create_task(bed.leadership.release(1.0))
    await bed.clock.run_for(1.1)
    await asyncio.wait_for(stopping, 1)
    assert not bed.leadership.leads


async def test_an_epoch_that_was_opened_is_counted_by_the_lease(bed: Bed) -> None:
    await bed.clock.run_for(3)
    bed.leadership.exceed(6)
    await bed.clock.run_for(1)
    assert await bed.leadership.won() == 7
    record = bed.store.look()
    assert record is not None
    assert record.transitions == 7


async def test_a_stand_by_that_cannot_ask_who_leads_is_not_ready(bed: Bed, tmp_path: Path) -> None:
    config = parse_config(b"{clusterset: prod, cluster: east}", Path("agent.yaml"), {})
    tls = live_tls(tmp_path, authority(), "east")
    views = StandByViews(config, bed.clock, bed.leadership, tls)
    bed.store.trouble = fail
    await bed.clock.run_for(60)
    assert views.ready() == (False, ["nobody_leads"])
    bed.store.trouble = None
    await bed.clock.run_for(60)
    assert views.ready() == (True, [])
    bed.store.trouble = fail
    await bed.clock.run_for(60)
    assert views.ready() == (True, [])
