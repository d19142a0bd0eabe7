"""The outage benchmark's goodput rows, from synthetic requests."""

import pytest

from bench import outage_report
from bench.outage_goodput_report import names_node, summarize
from testbed.install.traffic import Request


def result(overall, worst, **changes):
    run = {"goodput": overall, "worst_window": worst, "seconds": 40, "named": True}
    run |= {"healthy": 12, "turned_off": 0}
    return run | changes


@pytest.mark.parametrize("first_failure", [0, 17, 34])
def test_the_worst_window_contains_a_short_outage_wherever_it_begins(first_failure):
    requests = [
        Request(100 + tick / 4, "limited", "-" if 0 <= tick / 4 - first_failure < 6 else "west")
        for tick in range(160)
    ]
    figures = summarize(requests, 100, 40)
    assert (figures["goodput"], figures["worst_window"]) == (0.85, 0.4)


@pytest.mark.parametrize(
    ("name", "run", "met"),
    [
        ("dark-busy", result(0.712, 0.67, turned_off=1), True),
        ("dark-busy", result(0.71, 0.7), False),
        ("dark-busy", result(0.73, 0.66), False),
        ("dark-busy", result(0.99, 0.9), False),
        ("blind-leader", result(0.99, 0.98), True),
        ("blind-leader", result(0.99, 0.96), False),
        ("blind-leader", result(1, 1, turned_off=1), False),
        ("blind-leader", result(1, 1, named=False), False),
    ],
)
def test_a_goodput_row_is_met_only_if_every_run_meets_every_limit(name, run, met):
    ideal = result(0.74, 0.74) if name == "dark-busy" else result(1, 1)
    assert [row.met for row in outage_report.cells({name: [run, ideal]})] == [met]


@pytest.mark.parametrize(
    ("message", "exit_status", "named"),
    [
        ("the leader's node c1 cannot reach west", 1, True),
        ("the leader's node c1 cannot reach west", 0, False),
        ("the leader's node c1b cannot reach west", 1, False),
        ("node c1 is unreachable", 1, False),
    ],
)
def test_only_a_fault_with_the_leader_and_its_node_counts_as_naming_it(message, exit_status, named):
    assert names_node([{"message": message, "exit_status": exit_status}], "c1") is named
