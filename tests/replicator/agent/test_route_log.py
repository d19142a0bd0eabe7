"""The log of route changes waits for a slow reader, and accounts for every line."""

import os
from dataclasses import replace

import pytest
from structlog.testing import capture_logs

from clusters.model import ServiceKey
from replicator.agent.log import LossyStream
from replicator.agent.route_log import LINES_PER_TICK, RouteLog
from replicator.failover.routing import history as history_module
from replicator.failover.routing.model import Output
from tests.clusters.makers import CART
from tests.support.routing_harness import RoutingHarness


def history_of_a_failover(services):
    east = RoutingHarness()
    east.service(failover="west,north")
    east.pods(0)
    east.settle()
    route = east.router.route(CART, Output.GLOBAL)
    history = history_module.RouteHistory(east.clock.wall_ns)
    for number in range(services):
        history.note_route(
            replace(route, key=ServiceKey("shop", f"s{number}")), Output.GLOBAL, None
        )
    return history


@pytest.fixture
def pipe():
    reader, writer = os.pipe()
    yield reader, writer
    os.close(reader)
    os.close(writer)


def test_lines_wait_for_a_full_pipe_and_then_leave_in_portions(pipe):
    reader, writer = pipe
    stream = LossyStream(writer)
    while stream.has_room():
        stream.write("x" * 499 + "\n")
    with capture_logs() as lines:
        log = RouteLog(
            history_of_a_failover(250), "east", lambda *_: True, lambda: 0, stream.has_room
        )
        lines.clear()
        log.review()
        assert lines == []
        os.read(reader, 1 << 20)
        log.review()
        assert len(lines) == LINES_PER_TICK
        log.flush()
    assert [line["service"] for line in lines] == [f"shop/s{number}" for number in range(250)]


def test_lines_beyond_the_backlog_are_counted(monkeypatch):
    monkeypatch.setattr(history_module, "MOST_UNLOGGED", 3)
    log = RouteLog(history_of_a_failover(5), "east", lambda *_: True, lambda: 0, lambda: True)
    with capture_logs() as lines:
        log.review()
        log.review()
    assert [line["event"] for line in lines] == ["route_changed"] * 3 + ["log_lines_dropped"]
    assert lines[-1]["count"] == 2


def test_a_slow_disk_gets_one_line_on_each_tick():
    history = history_of_a_failover(5)
    with capture_logs() as lines:
        log = RouteLog(history, "east", lambda *_: True, lambda: 0.02 * len(lines), lambda: True)
        log.review()
        log.review()
    assert len(lines) == 2
