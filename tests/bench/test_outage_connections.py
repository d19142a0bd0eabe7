"""The verdicts of the benchmark of open connections, from synthetic results."""

from unittest.mock import MagicMock

import pytest

from bench import outage_connections
from bench.outage_connections_report import cells, summarize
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
    clients = {"grpc": summarize(results(*lines), 100, "west")}
    for node_agents, verdict in ((True, met), (False, None)):
        about = {"options": {"node_agents": node_agents, "via": "cluster-ip"}}
        [row] = cells({fault: [{"about": about, "clients": clients}]})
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
    runs = {"firewall": [{"busy": {"grpc": True}, "idle": idle}]}
    assert [row.met for row in cells(runs)] == [True, met]


@pytest.mark.parametrize(("via", "status"), [("cluster-ip", 1), ("ingress", 0)])
def test_the_command_judges_a_run_by_the_target_of_its_path(
    via, status, tmp_path, monkeypatch, capsys
):
    run = {"clients": {"grpc": summarize(results(*["- timeout"] * 9, "west 2"), 100, "west")}}
    clusters = MagicMock()
    clusters.__aenter__.return_value = {}
    monkeypatch.setattr(outage_connections, "kept_or_installed", lambda *_: clusters)
    for name in ("Site", "in_parallel", "servers", "node_agents"):
        monkeypatch.setattr(outage_connections, name, MagicMock())
    monkeypatch.setattr(outage_connections, "installed_commit", lambda _: "c")
    monkeypatch.setattr(outage_connections, "_run", lambda *_: run)
    flags = "--scenario=dark", "--repetitions=1", f"--via={via}", f"--out={tmp_path}"
    monkeypatch.setattr("sys.argv", ["bench", *flags])
    assert outage_connections.main() == status
    assert "| Region goes dark (grpc) | 10.0 s;" in capsys.readouterr().out
