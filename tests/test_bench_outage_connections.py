"""The verdicts of the benchmark of open connections, from synthetic results."""

import pytest

from bench.outage_connections_report import rows, summarize
from testbed.install.stock.results import Result, closings, survived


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
    ("fault", "lines", "met"),
    [
        ("dark", ["- timeout"] * 5 + ["west 2"], True),
        ("dark", ["- timeout"] * 6 + ["west 2"], False),
        ("dark", ["west 2", "- closed"], False),
        ("dark", [], False),
        ("drain", ["north 1", "- closed", "west 2"], True),
        ("drain", ["north 1", "- closed", "- closed", "west 2"], False),
        ("drain", ["north 1"] * 12 + ["west 2"], False),
        ("service", ["- timeout"] * 20 + ["west 2"], True),
        ("service", ["- timeout"], False),
        ("failback", ["north 1"], False),
    ],
)
def test_a_client_meets_its_target_only_if_it_moves_in_time_and_stays(fault, lines, met):
    runs = {fault: [{"commit": "c", "clients": {"grpc": summarize(results(*lines), 100, "west")}}]}
    for node_agents, verdict in ((True, met), (False, None)):
        [row] = rows({"options": {"node_agents": node_agents, "via": "cluster-ip"}, "runs": runs})
        assert row.met is verdict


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
    idle = {"http": survived(results(*lines, client="http"), until=102.5)}
    runs = {"firewall": [{"commit": "c", "busy": {"grpc": True}, "idle": idle}]}
    report = rows({"options": {"node_agents": True, "via": "cluster-ip"}, "runs": runs})
    assert [row.met for row in report] == [True, met]
