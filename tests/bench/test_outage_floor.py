"""The figures of the large failovers that are measured beside bare writes."""

import os
import time
from contextlib import contextmanager
from datetime import datetime
from unittest.mock import MagicMock

import pytest

from bench import outage_cpu, outage_floor, render
from bench.outage_cpu import CpuTimes, sampling
from bench.outage_floor import verdict_in
from bench.outage_floor_report import cells
from bench.results import RECORDED, Results

ABOUT = Results(RECORDED, "failover").runs["dark"][0]["about"]
BEGAN = datetime.fromisoformat("2027-01-01T10:00:00Z").timestamp()
LOG = """\
2027-01-01T09:59:59.900000000Z {"cluster": "north", "event": "node_unreachable"}
2027-01-01T10:00:00.500000000Z {"cluster": "west", "event": "zone_unreachable"}
2027-01-01T10:00:01.000000000Z {"peer": "north", "why": "unreachable", "event": "dial_failed"}
2027-01-01T10:00:02.25Z {"cluster": "north", "state": "unreachable", "event": "data_path_changed"}
""".splitlines()


def run(**agent):
    turn = {"verdict": 2, "last_write": 5, "last_failure": 8, "failed": 1, "left": 0}
    turn["cpu_seconds"] = {"etcd": 1}
    return {"about": ABOUT, "agent": turn | agent, "bare": turn}


@pytest.mark.parametrize(
    ("agent", "met"),
    [
        ({"last_failure": 10}, True),
        ({"last_failure": 10.1}, False),
        ({"left": 1}, False),
        ({"failed": 0}, False),
    ],
)
def test_a_run_meets_the_target_only_if_it_fails_over_close_to_the_floor(agent, met):
    found = list(cells({"floor-1000": [run(**agent)]}))
    assert [cell.met for cell in found if cell.target] == [met]
    assert render.tables(found).keys() == {"floor", "floor-times", "floor-cpu"}


def test_the_verdict_is_the_first_on_the_dark_cluster_after_the_fault():
    assert verdict_in(LOG, "north", BEGAN) == 2.25


def test_a_log_without_a_verdict_aborts_the_run():
    with pytest.raises(AssertionError, match="no verdict on north"):
        verdict_in(LOG[:-1], "north", BEGAN)


def test_a_cpu_sample_that_is_stored_late_counts_for_the_time_at_which_it_began(monkeypatch):
    cpu, readings = CpuTimes({}), iter([0, 1, 5])

    def busy_seconds():
        if (reading := next(readings)) == 1:
            cpu.sample()  # Another thread overtakes this sample.
        return reading

    monkeypatch.setattr(outage_cpu, "time", MagicMock(monotonic=iter([10, 11, 12]).__next__))
    monkeypatch.setattr(outage_cpu, "_busy_seconds", busy_seconds)
    cpu.sample()
    cpu.sample()
    assert [cpu.between(10, end) for end in (11, 12)] == [{"machine": 1}, {"machine": 5}]


@pytest.mark.linux("/proc")
def test_cpu_time_after_the_end_of_a_period_does_not_count():
    def work(seconds):
        end = time.process_time() + seconds
        while time.process_time() < end:
            pass

    with sampling({"own": [os.getpid()]}) as cpu:
        start = time.monotonic()
        work(0.1)
        cpu.sample()
        middle = time.monotonic()
        cpu.sample()
        work(0.1)
        end = time.monotonic()
    assert cpu.between(start, middle)["own"] + 0.05 < cpu.between(start, end)["own"]


def test_the_bare_turn_repeats_the_changed_slices_without_agents_and_restores_them(monkeypatch):
    def slices(**ready):
        return {"items": [{"metadata": {"name": n}, "endpoints": [r]} for n, r in ready.items()]}

    steps = []

    @contextmanager
    def noted(name):
        steps.append(name)
        yield
        steps.append(f"end of {name}")

    east, north = MagicMock(), MagicMock()
    north.name, north.addresses.index = "north", 3
    listings = [slices(west="on", north="on"), slices(west="on", north="off")]
    for name, substitute in {
        "outages": MagicMock(dark=lambda _: noted("fault"), agents_down=lambda _: noted("down")),
        "outage_slices": MagicMock(
            listed=lambda *_: listings.pop(0),
            write=lambda _, some: steps.append([one["endpoints"][0] for one in some]),
        ),
        "outage_fleet": MagicMock(PROBE_LEAD=0, observe=lambda *_: {"unlisted": 0}),
        "fleet": MagicMock(),
        "processes_of": lambda _: {},
        "sampling": MagicMock(),
        "verdict_in": lambda *_: 0.01,
    }.items():
        monkeypatch.setattr(outage_floor, name, substitute)
    figures = outage_floor.run({"east": east, "north": north}, [1])
    bare = ["on"], "fault", ["off"], "end of fault", ["on"]
    assert steps == ["fault", "end of fault", "down", *bare, "end of down"]
    assert (figures["writes"], figures["bare"]["verdict"]) == (1, 0.01)
