"""The outage benchmark's verdicts, from synthetic requests and recorded runs."""

from unittest.mock import ANY, MagicMock

import pytest

from bench import outage
from bench.outage_report import cells, cells_of_tests, success, summarize
from bench.results import RECORDED, Results
from testbed.install.traffic import Request


def requests(failing, absent):
    """Fifteen seconds of round robin; north fails until `failing` and is unused until `absent`."""
    for tick in range(300):
        at = tick / 20
        north = "-" if at < failing else "west" if at < absent else "north"
        yield Request(100 + at, "spread", ("east", "west", north)[tick % 3])


@pytest.mark.parametrize(
    ("failing", "absent", "met"),
    [
        (2, 15, [True, False]),
        (6, 15, [False, False]),
        (15, 15, [False, False]),
        (0, 10, [False, False]),
        (0, 0, [False, True]),
    ],
)
def test_outage_targets_are_met_or_missed_according_to_failed_requests_and_moved_traffic(
    failing, absent, met
):
    run = result(**summarize(list(requests(failing, absent)), 100))
    runs = {name: [run] for name in ("dark", "stress")}
    assert [row.met for row in cells(runs)] == met


def result(**changes):
    run = summarize(list(requests(1, 0)), 100) | {"closed": 0, "silent": 0, "memory": {}}
    run |= {"leader_changes": 0, "longest_pause": 3, "verdicts": 0, "success": [(0, 50)]}
    return run | changes


@pytest.mark.parametrize(
    ("name", "changes", "met"),
    [
        ("no-agent", {"last_failure": 2.0}, True),
        ("no-agent", {"last_failure": 2.001}, False),
        ("fleet-node", {"dead": 33, "left": 0, "unlisted": 10}, True),
        ("fleet-node", {"dead": 33, "left": 0, "unlisted": 10.1}, False),
        ("fleet-node", {"dead": 33, "left": 0, "unlisted": 5, "last_failure": 10.1}, False),
        ("fleet-node", {"dead": 33, "left": 1, "unlisted": 5}, False),
        ("fleet-node", {"dead": 33, "left": 0, "unlisted": 5, "failed": 0}, False),
        ("fleet-zone", {"dead": 33, "left": 0, "unlisted": 30}, True),
        ("fleet-zone", {"dead": 33, "left": 1, "unlisted": 5}, False),
        ("own-zone", {"last_failure": 60, "seconds": 80}, True),
        ("own-zone", {"last_failure": 79, "seconds": 80}, False),
    ],
)
def test_each_scenario_is_compared_with_its_own_target_before_rounding(name, changes, met):
    [row] = cells({name: [result(**changes)]})
    assert row.met == met


@pytest.mark.parametrize(
    "counter", ["verdicts", "zone_failovers", "leader_changes", "closed", "silent"]
)
def test_any_reaction_of_the_agents_fails_the_stress_run(counter):
    verdicts = [next(cells({"stress": [result(**{counter: n})]})).met for n in (0, 1)]
    assert verdicts == [True, False]


def test_a_zone_without_traffic_counts_as_a_zone_failover_and_not_a_cluster_failover():
    replies = ("west", "w"), ("north", "a"), ("north", "b")
    sent = [Request(tick / 20, "spread", *replies[tick % (2 + tick // 200)]) for tick in range(400)]
    run = summarize(sent, 0, ["a", "b"])
    assert (run["failovers"], run["zone_failovers"]) == (0, 1)


@pytest.mark.parametrize(("last_failure", "met"), [(0, True), (5, True), (5.01, False)])
def test_a_run_of_an_installation_test_is_compared_with_the_target_that_it_carries(
    last_failure, met
):
    run = result(last_failure=last_failure, failed=int(last_failure > 0), worst=5)
    [row] = cells_of_tests({"A fault": [run]})
    assert (row.row, row.target, row.met) == ("A fault", "5 s worst", met)


@pytest.mark.parametrize(
    ("times", "measured"),
    [([2, 1], "1.00 s and 2.00 s"), ([2, 1, 4], "2.00 s median, 4.00 s worst")],
)
def test_a_row_gives_a_median_only_from_three_runs(times, measured):
    [row] = cells({"dark": [result(last_failure=one) for one in times]})
    assert row.measured == measured


@pytest.mark.parametrize(("last_failure", "status"), [(4, 0), (5.5, 1)])
def test_the_command_saves_every_kind_of_run_and_fails_for_a_missed_target(
    last_failure, status, tmp_path, monkeypatch, capsys
):
    recorded = Results(RECORDED, "failover").runs
    runs = {name: recorded[name][0] for name in ("dark", "dark-busy", "fleet-zone", "stress")}
    for run in runs.values():
        del run["about"]
    runs["dark"] |= {"last_failure": last_failure, "seconds": 15}
    clusters = MagicMock()
    clusters.__aenter__.return_value = {"east": MagicMock(version=lambda: "1.34")}
    for name, substitute in {
        "kept_or_installed": lambda *_: clusters,
        "installed_commit": lambda _: "c",
        "in_parallel": MagicMock(),
        "restore_all_zones": MagicMock(),
        "_run": lambda *_: runs["dark"],
        "outage_goodput": MagicMock(run=lambda *_: runs["dark-busy"]),
        "outage_fleet": MagicMock(run=lambda *_: runs["fleet-zone"]),
        "outage_stress": MagicMock(rounds=lambda *_: [result(), runs["stress"]]),
    }.items():
        monkeypatch.setattr(outage, name, substitute)
    flags = "--repetitions=1", f"--out={tmp_path}", "--scenario", *runs
    monkeypatch.setattr("sys.argv", ["bench", *flags])
    assert outage.main() == status
    assert capsys.readouterr().out.count("**missed**") == status
    saved = Results(tmp_path, "failover").runs
    assert saved == {name: [run | {"about": ANY}] for name, run in runs.items()}


def test_the_success_rate_series_is_timed_from_the_start_of_the_fault():
    assert success(requests(1, 15), 100)[:3] == [(0.25, 70), (0.75, 70), (1.25, 100)]
