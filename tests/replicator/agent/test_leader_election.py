"""The election loop, write fencing, role labels and the standby's query to the leader."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import structlog

from clusters.errors import ClusterUnavailableError, WriteError
from clusters.lease.election import Elector
from clusters.lease.steps import REFUSED, Answer
from clusters.lease.store import Contact, LeaseClaim, LeaseRecord
from clusters.model import ChangeOp, SliceChange
from replicator.address import TcpAddress
from replicator.agent.leader.check import ask_leader, own_contact
from replicator.agent.leader.election import Leadership
from replicator.agent.leader.fence import FencedStore, fenced_write
from replicator.agent.leader.labels import Roles
from replicator.config import parse_config
from replicator.reports.api.listeners import HealthServer
from replicator.reports.views.standby import StandByViews
from testbed.virtual.memory_lease import MemoryLease
from tests.support.certificates import authority
from tests.support.clock import FakeClock
from tests.support.transports import live_tls


class FaultyLease(MemoryLease):
    """A lease whose reads and writes can hang or fail."""

    def __init__(self) -> None:
        super().__init__()
        self.fault: Callable[[], Coroutine[Any, Any, None]] | None = None
        self.before_write = None

    async def read(self) -> LeaseRecord | None:
        if self.fault is not None:
            await self.fault()
        return await super().read()

    async def write(self, claim: LeaseClaim, after: LeaseRecord | None) -> LeaseRecord:
        if self.fault is not None:
            await self.fault()
        if self.before_write is not None:
            await self.before_write()
        return await super().write(claim, after)


async def hang() -> None:
    await asyncio.Event().wait()


async def fail() -> None:
    raise ClusterUnavailableError("no API server", code="api_unreachable")


async def raise_unexpected() -> None:
    raise ZeroDivisionError


async def no_answer(_):
    return None


class Candidate:
    """One agent that takes part in the election."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.store = FaultyLease()
        self.leadership = Leadership(self.store, Elector("one"), self.clock, no_answer)
        self.task = asyncio.create_task(self.leadership.run())


@pytest.fixture
async def candidate() -> AsyncIterator[Candidate]:
    made = Candidate()
    yield made
    made.task.cancel()
    await asyncio.gather(made.task, return_exceptions=True)


def codes(candidate):
    return [error.code for error in candidate.leadership.problems()]


async def test_an_agent_logs_how_long_its_process_did_not_run(candidate):
    await candidate.clock.run_for(5)
    with structlog.testing.capture_logs() as logs:
        await candidate.clock.run_for(10)
        candidate.clock.advance(3.2)
        await candidate.clock.run_for(10)
    [line] = logs
    assert line["event"] == "agent_stalled"
    assert 2.7 <= line["seconds"] <= 3.2


async def test_a_single_agent_acquires_the_lease_at_once_and_keeps_it(candidate: Candidate) -> None:
    assert await candidate.leadership.won() == 1
    await candidate.clock.run_for(60)
    assert (candidate.leadership.confirmed, candidate.leadership.holder, codes(candidate)) == (
        True,
        "one",
        [],
    )


@pytest.mark.parametrize("fault", [hang, fail])
async def test_a_leader_reports_leader_cut_off_only_until_the_lease_is_readable_again(
    candidate, fault
):
    reconnects = []
    following = candidate.leadership.follow(lambda: None, lambda: reconnects.append(1))
    follower = asyncio.create_task(following)
    await candidate.clock.run_for(5)
    candidate.store.fault = fault
    for seconds in (5, 60):
        await candidate.clock.run_for(seconds)
        assert (candidate.leadership.leads, codes(candidate)) == (True, ["leader_cut_off"])
        assert not candidate.leadership.vouches(1)
    candidate.store.fault = None
    await candidate.clock.run_for(1.1)
    assert (candidate.leadership.confirmed, reconnects) == (True, [1])
    await candidate.clock.run_for(35)
    assert (codes(candidate), reconnects) == ([], [1])
    follower.cancel()


@pytest.mark.parametrize("fault", [hang, fail])
async def test_a_successful_renewal_clears_the_error_of_a_leaders_last_read(candidate, fault):
    await candidate.clock.run_for(5)
    candidate.store.read = fault
    candidate.leadership.doubt()
    await candidate.clock.run_for(15)
    assert (candidate.leadership.confirmed, codes(candidate)) == (True, [])


@pytest.mark.parametrize("code", ["lease_slow", "api_unreachable"])
async def test_slow_or_failing_writes_are_reported_and_do_not_suspend_the_leader(candidate, code):
    await candidate.clock.run_for(5)
    candidate.store.before_write = (
        (lambda: candidate.clock.sleep(3)) if code == "lease_slow" else fail
    )
    await candidate.clock.run_for(20)
    assert (candidate.leadership.confirmed, codes(candidate)) == (True, [code])
    candidate.store.before_write = None
    await candidate.clock.run_for(6)
    assert codes(candidate) == []


async def test_a_standby_reports_failed_acquisitions_until_another_agent_leads(candidate):
    candidate.store.before_write = fail
    candidate.store.swap(LeaseClaim("dead", 1, 15), candidate.store.look())
    await candidate.clock.run_for(41)
    assert codes(candidate) == ["api_unreachable"]
    candidate.store.swap(LeaseClaim("two", 2, 15), candidate.store.look())
    await candidate.clock.run_for(13)
    assert codes(candidate) == []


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
async def test_a_write_after_a_conflict_is_sent_only_if_the_agent_still_holds_the_lease(
    candidate, kind, deposed
):
    await candidate.clock.run_for(2.5)
    target, change = Target(), SliceChange(ChangeOp.UPDATE, {})
    write = FencedStore(target, candidate.leadership).write
    if kind == "slice":
        write = partial(fenced_write, candidate.leadership, target.apply)
    if deposed:
        candidate.store.swap(LeaseClaim("two", 2, 15), candidate.store.look())
    with suppress(WriteError):
        await write(change)
    again = asyncio.create_task(write(change))
    await candidate.clock.run_for(1.1 if deposed else 0.01)
    assert isinstance(again.exception(), ClusterUnavailableError) == deposed
    assert target.writes == (1 if deposed else 2)


async def test_a_leader_retries_unlabelling_the_former_leader_pod_and_restores_its_own_label(
    candidate,
):
    labels, failures = {"old": "leader"}, [ClusterUnavailableError("busy")] * 3

    async def label(pod, role):
        if failures:
            raise failures.pop()
        labels[pod] = role

    elector = candidate.leadership.elector
    elector.contact, elector.predecessor = Contact("new"), Contact("old")
    showing = asyncio.create_task(
        Roles(candidate.leadership, label, candidate.clock).show("leader")
    )
    await candidate.clock.run_for(10)
    assert labels == {"old": None, "new": "leader"}
    labels["new"] = None
    await candidate.clock.run_for(10)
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
    "answer",
    [
        Answer("one", leading=True),
        Answer("one", leading=False),
        Answer("one", leading=True, certificate_out_of_date=True),
        None,
    ],
)
async def test_a_standby_gets_the_leaders_state_from_the_leaders_health_listener(answer):
    server = HealthServer(None, TcpAddress("127.0.0.1", 0), answer and (lambda: answer))
    await server.start()
    address = str(server.address)
    try:
        assert await ask_leader("two", address) == answer
        assert await ask_leader("one", address) is None, "its own loopback is no evidence"
    finally:
        await server.stop()
    assert await ask_leader("two", address) == REFUSED


async def test_an_unexpected_lease_store_exception_propagates(candidate: Candidate) -> None:
    candidate.store.fault = raise_unexpected
    await candidate.clock.run_for(5)
    with pytest.raises(ZeroDivisionError):
        await candidate.task


async def test_stopping_releases_the_lease(candidate: Candidate) -> None:
    await candidate.clock.run_for(3)
    await candidate.leadership.release(1.0)
    await candidate.task
    record = candidate.store.look()
    assert record is not None
    assert record.holder == ""
    assert not candidate.leadership.leads
    await candidate.leadership.release(1.0)


async def test_stopping_does_not_wait_for_a_hanging_lease_store(candidate: Candidate) -> None:
    await candidate.clock.run_for(3)
    candidate.store.fault = hang
    stopping = asyncio.create_task(candidate.leadership.release(1.0))
    await candidate.clock.run_for(1.1)
    assert stopping.done()
    await stopping
    assert not candidate.leadership.leads


async def test_a_new_epoch_raises_the_lease_transition_count(candidate: Candidate) -> None:
    await candidate.clock.run_for(3)
    candidate.leadership.exceed(6)
    await candidate.clock.run_for(1)
    assert await candidate.leadership.won() == 7
    record = candidate.store.look()
    assert record is not None
    assert record.transitions == 7


async def test_a_standby_is_not_ready_until_it_first_reaches_the_lease(
    candidate: Candidate, tmp_path: Path
) -> None:
    config = parse_config(b"{clusterset: prod, cluster: east}", Path("agent.yaml"), {})
    tls = live_tls(tmp_path, authority(), "east")
    views = StandByViews(config, candidate.clock, candidate.leadership, tls)
    candidate.store.fault = fail
    await candidate.clock.run_for(60)
    assert views.ready() == (False, ["nobody_leads"])
    candidate.store.fault = None
    await candidate.clock.run_for(60)
    assert views.ready() == (True, [])
    candidate.store.fault = fail
    await candidate.clock.run_for(60)
    assert views.ready() == (True, [])
