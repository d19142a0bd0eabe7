"""Write order, adaptive concurrency and failure handling, in virtual time."""

import asyncio
from contextlib import asynccontextmanager
from itertools import product

import pytest
from structlog.testing import capture_logs

from clusters.kubernetes.api_errors import ApiStatus, write_error_of
from clusters.kubernetes.client import ApiUnreachableError
from clusters.model import ChangeOp, Priority, ServiceKey, SliceChange
from clusters.runtime.concurrency import Concurrency
from clusters.runtime.work_queue import WorkQueue
from replicator.failover.controllers.gap_guard import GRACE_SECONDS
from replicator.failover.controllers.plan_writer import PlanWriter
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time


def change(name, *addresses, op=ChangeOp.CREATE, priority=Priority.LIVE, kind="EndpointSlice"):
    metadata = {"namespace": "shop", "name": name}
    endpoints = [{"addresses": [address]} for address in addresses]
    return SliceChange(
        op, {"kind": kind, "metadata": metadata, "endpoints": endpoints}, priority=priority
    )


class Server:
    """A cluster with scripted plans, latency and errors, and the plan writer that writes to it."""

    def __init__(self, ceiling):
        self.clock = VirtualClock()
        self.queue = WorkQueue(self.clock, concurrency=Concurrency(ceiling))
        self.writer = PlanWriter(
            self, self.queue, self.plan, self.clock, apply=self.apply, writes=lambda: True
        )
        self.plans, self.objects, self.statuses = {}, {}, {}
        self.requests, self.done = [], set()
        self.latency = lambda _: 0.01
        self.in_flight = self.peak = 0
        self.down = False

    async def wait_synced(self):
        pass

    def owned_services(self):
        return ()

    def owned(self, _):
        return list(self.objects.values())

    def plan(self, key, *_):
        changes = [one for one in self.plans[key] if (one.op, one.name) not in self.done]
        self.plans[key] = [one for one in changes if one.kind != "Event"]
        return changes

    async def apply(self, one):
        self.requests.append(one)
        self.in_flight += 1
        self.peak = max(self.peak, self.in_flight)
        try:
            await self.clock.sleep(self.latency(one))
        finally:
            self.in_flight -= 1
        if self.down:
            raise ApiUnreachableError("connection refused")
        if one.name in self.statuses:
            raise write_error_of(one, self.statuses[one.name])
        self.done.add((one.op, one.name))
        self.objects[one.name] = one.manifest
        if one.op is ChangeOp.DELETE:
            del self.objects[one.name]

    def submit(self, service, *changes, hint=Priority.LIVE, namespace="shop", cluster=""):
        key = ServiceKey(namespace, service)
        self.plans[key] = changes
        self.queue.add(key, cluster, hint)

    def backlog(self, count, priority=Priority.LIVE):
        for number in range(len(self.plans), len(self.plans) + count):
            self.submit(f"s{number}", change(f"s{number}", priority=priority), hint=priority)

    async def finish(self):
        for _ in range(1000):
            await self.clock.sleep(0.1)
            if self.queue.idle:
                return
        pytest.fail("the queue did not drain")

    def addresses(self):
        return {e["addresses"][0] for one in self.objects.values() for e in one["endpoints"]}


@asynccontextmanager
async def serving(ceiling=32):
    server = Server(ceiling)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(server.writer.run())
        await asyncio.sleep(0)
        yield server
        task.cancel()


@in_virtual_time
async def test_writes_of_all_services_are_ordered_by_priority():
    async with serving() as server:
        for number in range(200):
            changes = [change(f"{number}-{p}", priority=p) for p in Priority]
            event = change(f"{number}-event", kind="Event", priority=Priority.BULK)
            server.submit(f"s{number}", *changes, event, hint=Priority.RESTORE)
        await server.finish()
        assert [one.priority for one in server.requests[:200]] == [Priority.RESTORE] * 200
        assert [one.priority for one in server.requests[200:350]] == [Priority.REROUTE] * 150
        assert len(server.requests) == len(server.objects) == 1000


@in_virtual_time
async def test_a_live_change_overtakes_services_from_the_initial_list():
    server = Server(32)
    server.backlog(200)
    task = asyncio.create_task(server.writer.run())
    await server.clock.sleep(0.005)
    server.submit("cart", change("live"))
    await server.clock.sleep(0.011)
    task.cancel()
    assert "live" in server.objects


@in_virtual_time
async def test_a_service_write_inherits_the_priority_of_the_slice_write_that_depends_on_it():
    async with serving(1) as server:
        server.backlog(5, Priority.REROUTE)
        restore = change("slice", priority=Priority.RESTORE)
        server.submit("cart", change("service"), restore, hint=Priority.RESTORE)
        await server.finish()
        assert [one.name for one in server.requests[:2]] == ["service", "slice"]


@in_virtual_time
async def test_concurrency_recovers_when_latency_rises_independently_of_load():
    async with serving() as server:
        for latency in (0.005, 0.3):
            server.latency = lambda _, latency=latency: latency
            server.backlog(400)
            await server.finish()
            assert server.queue.concurrency.limit == 32
        assert 16 < server.peak <= 32


@in_virtual_time
async def test_write_concurrency_stays_low_if_api_latency_grows_with_concurrent_requests():
    async with serving() as server:
        server.latency = lambda _: 0.01 * server.in_flight
        server.backlog(400)
        await server.finish()
        assert server.peak <= 12


@in_virtual_time
async def test_agent_overload_lowers_the_concurrency_of_bulk_writes_but_not_failover_writes():
    async with serving() as server:
        server.writer.overloaded = True
        for priority, limit in ((Priority.BULK, 4), (Priority.RESTORE, 32)):
            server.backlog(300, priority)
            await server.finish()
            assert server.queue.concurrency.limit == limit


@in_virtual_time
async def test_a_burst_of_429_halves_concurrency_once_and_honours_retry_after():
    async with serving() as server:
        server.statuses = {f"s{n}": ApiStatus(429, retry_after=7) for n in range(3)}
        server.submit("cart", change("first"), change("second"), hint=Priority.BULK)
        server.latency = lambda one: 0.02 if one.name == "first" else 0.01
        server.backlog(2, Priority.BULK)
        await server.clock.sleep(6.9)
        assert (len(server.requests), server.queue.concurrency.limit) == (3, 4)
        server.statuses.clear()
        await server.clock.sleep(0.2)
        assert len(server.objects) == 4


@pytest.mark.parametrize("throttled", [Priority.BULK, Priority.LIVE])
@pytest.mark.parametrize("status", [429, 503])
@in_virtual_time
async def test_retry_after_on_a_lower_priority_write_does_not_pause_failover_writes(
    status, throttled
):
    async with serving() as server:
        server.statuses["s0"] = ApiStatus(status, retry_after=32)
        server.backlog(1, throttled)
        await server.clock.sleep(0.1)
        server.backlog(2, Priority.RESTORE)
        server.backlog(2, Priority.REROUTE)
        await server.clock.sleep(0.1)
        assert len(server.objects) == 4

        server.submit("cart", change("unexpected", priority=Priority.RESTORE), hint=Priority.LIVE)
        await server.clock.sleep(2)
        assert "unexpected" in server.objects


@in_virtual_time
async def test_a_throttled_failover_write_is_retried_every_second_at_a_lower_limit():
    async with serving() as server:
        server.statuses = {f"s{n}": ApiStatus(429, retry_after=32) for n in range(3)}
        server.backlog(3, Priority.RESTORE)
        await server.clock.sleep(60)
        assert len(server.requests) < 3 * 60
        server.statuses.clear()
        await server.clock.sleep(1.1)
        assert len(server.objects) == 3

        server.peak = 0
        server.backlog(20, Priority.RESTORE)
        await server.finish()
        assert server.peak <= 2


@pytest.mark.parametrize("delay", [3, 10, 20])
@in_virtual_time
async def test_a_slow_webhook_neither_fails_nor_serializes_failover_writes(delay):
    async with serving() as server:
        server.latency = lambda _: delay
        server.backlog(50, Priority.BULK)
        await server.clock.sleep(1)
        server.backlog(48, Priority.RESTORE)
        await server.clock.sleep(2 * delay + 0.1)
        assert {f"s{n}" for n in range(50, 98)} <= set(server.objects)
        assert server.writer.tally[1] == 0


@pytest.mark.parametrize("status", [403, 405])
@in_virtual_time
async def test_a_write_that_a_terminating_crd_rejects_is_retried_promptly(status):
    message = "create not allowed while custom resource definition is terminating"
    async with serving() as server:
        server.statuses["s0"] = ApiStatus(status, message=message)
        server.backlog(1, Priority.LIVE)
        await server.clock.sleep(1)
        [error] = server.writer.failing.values()
        assert "reinstall" in error
        server.statuses.clear()
        await server.clock.sleep(1.1)
        assert "s0" in server.objects


@pytest.mark.parametrize("status", [307, 408, 421, 425])
@in_virtual_time
async def test_a_proxy_error_delays_a_failover_write_only_briefly(status):
    async with serving() as server:
        server.statuses["s0"] = ApiStatus(status)
        server.backlog(1, Priority.RESTORE)
        await server.clock.sleep(0.012)
        server.statuses.clear()
        await server.clock.sleep(0.1)
        assert "s0" in server.objects


@in_virtual_time
async def test_writes_resume_promptly_after_an_api_server_outage():
    async with serving() as server:
        server.down = True
        server.backlog(5)
        await server.clock.sleep(100)
        assert len(server.requests) < 500
        server.down = False
        await server.clock.sleep(0.5)
        assert len(server.objects) == 5


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        (401, "api_unauthorized"),
        (403, "api_forbidden"),
        (422, "write_refused"),
        (429, "api_busy"),
        (500, "api_busy"),
    ],
)
@in_virtual_time
async def test_every_failure_is_counted_and_each_cause_is_logged_once(status, reason):
    async with serving() as server:
        server.statuses["s0"] = ApiStatus(status)
        with capture_logs() as lines:
            server.backlog(1)
            await server.clock.sleep(4.5)
        assert server.writer.tally == (0, len(server.requests))
        assert [(line["event"], line["reason"]) for line in lines] == [("write_refused", reason)]


@pytest.mark.parametrize("latency", [0.01, 3600])
@in_virtual_time
async def test_a_failed_event_write_neither_delays_slice_writes_nor_counts_as_a_failure(latency):
    async with serving() as server:
        server.statuses["event"] = ApiStatus(429, retry_after=60)
        server.latency = lambda one: latency if one.kind == "Event" else 0.01
        server.submit("cart", change("event", kind="Event"), change("first"))
        await server.clock.sleep(0.1)
        server.submit("cart", change("second"))
        await server.clock.sleep(0.1)
        assert set(server.objects) == {"first", "second"}
        await server.finish()
        assert (server.writer.tally, server.writer.problems()) == ((2, 0), [])


@pytest.mark.parametrize("status", [403, 422, 500])
@pytest.mark.parametrize(
    ("new", "other", "soon", "finally_"),
    [
        pytest.param("ab", "", "ab", "ab", id="rename"),
        pytest.param("a", "", "a", "a", id="rename with a dead endpoint"),
        pytest.param("c", "", "ab", "", id="last endpoints"),
        pytest.param("c", "d", "d", "d", id="other endpoints remain"),
        pytest.param("", "", "", "", id="failed write activates nothing"),
    ],
)
@in_virtual_time
async def test_old_slice_outlives_a_rejected_replacement_only_while_it_is_needed(
    status, new, other, soon, finally_
):
    async with serving() as server:
        old = change("old", "a", "b", op=ChangeOp.DELETE)
        server.objects = {"old": old.manifest, "other": change("other", *other).manifest}
        server.statuses["new"] = ApiStatus(status)
        server.submit("cart", change("new", *new), old)
        await server.clock.sleep(GRACE_SECONDS - 1)
        assert server.addresses() == set(soon)
        await server.clock.sleep(GRACE_SECONDS)
        assert server.addresses() == set(finally_)
        server.statuses.clear()
        await server.clock.sleep(700)
        assert "old" not in server.objects


@in_virtual_time
async def test_a_brief_rejection_of_their_replacement_does_not_remove_the_last_endpoints():
    async with serving() as server:
        old = change("old", "10.1.0.1", op=ChangeOp.DELETE)
        server.objects, server.statuses["new"] = {"old": old.manifest}, ApiStatus(422)
        server.submit("cart", change("new", "10.2.0.1"), old)
        await server.clock.sleep(5)
        server.statuses.clear()
        for _ in range(120):
            await server.clock.sleep(1)
            assert server.addresses()
        assert server.addresses() == {"10.2.0.1"}


def update(name, *addresses, **given):
    return change(name, *addresses, op=ChangeOp.UPDATE, **given)


@pytest.mark.parametrize(
    ("rest", "newer", "written"),
    [
        ([update("east")], [], ["west"]),
        ([change("east", op=ChangeOp.DELETE)], [], ["west"]),
        ([update("north", "10.3.0.1"), update("east")], [], ["west"]),
        (
            [update("east")],
            [update("north", "10.3.0.1", priority=Priority.RESTORE), update("east")],
            ["west", "north", "east"],
        ),
    ],
    ids=["turns off", "deletes", "turns on", "replacement is gone"],
)
@in_virtual_time
async def test_a_plan_stops_before_a_write_that_newer_inputs_contradict(rest, newer, written):
    async with serving() as server:
        server.objects["east"] = change("east", "10.1.0.1").manifest
        server.latency = lambda _: 3
        server.submit("cart", update("west", "10.2.0.1"), *rest)
        await server.clock.sleep(1)
        server.submit("cart", *newer)
        await server.finish()
        assert [one.name for one in server.requests] == written


@in_virtual_time
async def test_a_service_that_gains_endpoints_during_every_write_still_loses_its_dead_ones():
    async with serving() as server:
        server.objects["dead"] = change("dead", "10.1.0.1").manifest
        server.latency = lambda _: 3
        for number in range(7):
            server.submit("cart", change(f"new-{number}", f"10.2.0.{number}"), update("dead"))
            await server.clock.sleep(1)
        assert server.addresses() == {"10.2.0.0"}


@in_virtual_time
async def test_undoing_our_own_unacknowledged_write_blames_no_other_controller():
    async with serving() as server:
        for addresses, response_lost in [(["10.2.0.1"], False), ([], True), (["10.2.0.1"], False)]:
            server.done.clear()
            server.down = response_lost
            server.submit("cart", update("west", *addresses))
            await server.clock.sleep(0.5)
        await server.finish()
        assert server.writer.counters().writes == {"update": 2}
        assert server.writer.counters().conflicts == 0


@pytest.mark.parametrize("subresource", ["", "status"])
@pytest.mark.parametrize(("uids", "reverts"), [("abcd", 0), ("aaaa", 3)])
@in_virtual_time
async def test_a_repeated_write_is_a_revert_only_if_its_owner_was_not_recreated(
    subresource, uids, reverts
):
    async with serving() as server:
        for uid in uids:
            manifest = change("west").manifest
            owner = {"uid": uid}
            manifest["metadata"] |= owner if subresource else {"ownerReferences": [owner]}
            server.done.clear()
            server.submit("cart", SliceChange(ChangeOp.UPDATE, manifest, subresource=subresource))
            await server.finish()
        assert server.writer.counters().conflicts == reverts


@pytest.mark.parametrize(("subresource", "errors"), [("", {"reverted": 2}), ("status", {})])
@in_virtual_time
async def test_a_reverted_write_is_an_error_unless_it_only_set_a_status(subresource, errors):
    async with serving() as server:
        for _ in range(3):
            server.done.clear()
            manifest = change("west").manifest
            server.submit("cart", SliceChange(ChangeOp.UPDATE, manifest, subresource=subresource))
            await server.finish()
        assert server.writer.counters()[1:] == (errors, 2)
        assert server.writer.tally == (3, 2)


def fail_in(server, namespaces, priority, services=40):
    """Queue services from three source clusters, whose writes are answered with 500."""
    for team, number in product(range(namespaces), range(services)):
        server.statuses[name := f"ci{team}-{number}"] = ApiStatus(500)
        where = {"namespace": f"ci{team}", "cluster": "abc"[number % 3]}
        server.submit(name, change(name, priority=priority), hint=priority, **where)


@pytest.mark.parametrize("theirs", Priority)
@pytest.mark.parametrize("ours", Priority)
@in_virtual_time
async def test_a_namespace_whose_writes_hang_neither_delays_others_nor_lowers_their_limit(
    theirs, ours
):
    async with serving() as server:
        server.latency = lambda one: 10 if one.name.startswith("ci") else 0.01
        fail_in(server, 1, theirs)
        for rounds in range(1, 15):
            await server.clock.sleep(3)
            server.backlog(10, ours)
            await server.clock.sleep(0.1)
            assert len(server.objects) == 10 * rounds
            assert server.queue.concurrency.limit >= 8
        assert server.peak <= 32


@in_virtual_time
async def test_many_hanging_namespaces_delay_other_changes_only_until_each_has_timed_out():
    async with serving() as server:
        server.latency = lambda one: 10 if one.name.startswith("ci") else 0.01
        fail_in(server, 6, Priority.LIVE, services=4)
        while len({key.namespace for key in server.writer.failing}) < 6:
            await server.clock.sleep(1)
        for rounds in range(1, 30):
            server.backlog(1)
            await server.clock.sleep(1)
            assert len(server.objects) == rounds


@pytest.mark.parametrize(("namespaces", "services"), [(1, 200), (10, 20), (200, 1)])
@in_virtual_time
async def test_errors_of_the_whole_server_lower_the_concurrency(namespaces, services):
    async with serving() as server:
        server.latency = lambda _: 1
        fail_in(server, namespaces, Priority.LIVE, services)
        await server.clock.sleep(5.5)
        server.peak = 0
        await server.clock.sleep(20)
        assert 0 < server.peak <= 3
