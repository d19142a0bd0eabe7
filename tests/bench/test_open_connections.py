"""The verdicts on open connections, from synthetic results."""

import pytest

from bench.outage_report import cells_of_tests
from testbed.install.stock.results import Result, arrival, closings, survived


def results(*lines, client="grpc"):
    """One result a second, from 101 s on."""
    return [Result(at, client, *line.split()) for at, line in enumerate(lines, 101)]


@pytest.mark.parametrize(
    ("client", "lines", "count"),
    [
        ("grpc", ["north 1", "- timeout", "north 1"], 0),
        ("grpc", ["north 1", "- timeout", "north 2"], 1),
        ("grpc", ["north 1", "west 1"], 1),
        ("grpc", ["north 1", "- closed", "- closed", "west 2"], 1),
        ("grpc", ["north 1", "- closed"], 1),
        ("grpc", ["- closed", "north 1"], 0),
        ("http", ["north 1", "- timeout", "north 2"], 0),
        ("http", ["north 1", "north 2"], 1),
    ],
)
def test_a_closed_connection_counts_once_unless_the_client_dropped_it(client, lines, count):
    assert closings(results(*lines, client=client)) == count


@pytest.mark.parametrize(
    ("lines", "shown", "met"),
    [
        (["- timeout"] * 5 + ["west 2"], "1.0 s to 6.0 s (grpc)", True),
        (["west 2"] + ["- timeout"] * 5 + ["west 2"], "1.0 s to 7.0 s (grpc)", False),
        (["west 2", "- closed"], "grpc failed again", False),
    ],
)
def test_a_move_meets_its_target_only_if_every_client_arrives_in_time_and_stays(lines, shown, met):
    arrived = arrival(results(*lines), "west")
    run = {"worst": 6, "moved": {"http": 1, "grpc": arrived and arrived - 100}}
    [row] = cells_of_tests({"A fault": [run]})
    assert (row.measured, row.met) == (shown, met)


@pytest.mark.parametrize(
    ("lines", "met"),
    [
        (["north 1", "- timeout", "north 1"], True),
        (["north 1", "north 1", "north 2"], False),
        (["north 1", "- timeout", "west 2"], False),
        (["north 1", "north 1", "- closed"], False),
        (["north 1", "- timeout", "- timeout"], False),
        (["- closed"], False),
    ],
)
def test_a_connection_survives_a_false_alarm_only_if_it_still_answers_at_the_end(lines, met):
    assert survived(results(*lines, client="http"), until=102.5) == met
