"""The outage benchmark's verdicts, from synthetic requests."""

import pytest

from bench.outage_report import files, page, rows, strays, success, summarize
from bench.outage_results import Results
from testbed.install.traffic import Request
from testbed.kube.build import BuildError


def requests(failing, absent):
    """Fifteen seconds of round robin; north fails until `failing` and is unused until `absent`."""
    for tick in range(300):
        at = tick / 20
        north = "-" if at < failing else "west" if at < absent else "north"
        yield Request(100 + at, "spread", ("east", "west", north)[tick % 3])


@pytest.mark.parametrize(
    ("failing", "absent", "met"),
    [
        (2, 15, [True, True, False, False]),
        (6, 15, [False, False, False, False]),
        (15, 15, [False, False, False, False]),
        (0, 10, [False, False, False, False]),
        (0, 0, [False, False, True, True]),
    ],
)
def test_outage_targets_are_met_or_missed_according_to_failed_requests_and_moved_traffic(
    failing, absent, met
):
    run = result(**summarize(list(requests(failing, absent)), 100))
    runs = {name: [run] for name in ("dark", "pod-network", "remote-agents", "stress")}
    assert [row.met for row in rows({"runs": runs})] == met


def result(**changes):
    run = summarize(list(requests(1, 0)), 100) | {"commit": "old", "date": "Monday"}
    run |= {"leader_changes": 0, "longest_pause": 3, "verdicts": 0, "success": [(0, 50)]}
    return run | changes


@pytest.mark.parametrize(
    ("name", "changes", "met"),
    [
        ("no-agent", {"last_failure": 2.0}, True),
        ("no-agent", {"last_failure": 2.001}, False),
        ("webhook-3s", {"last_failure": 11}, True),
        ("webhook-3s", {"leader_changes": 1}, False),
        ("blip", {"failed": 0, "last_failure": 0}, True),
        ("blip", {"last_failure": 10.7}, False),
        ("stops-listening", {"failed": 0, "strays": 0}, True),
        ("stops-listening", {"failed": 0, "strays": 1}, False),
        ("loss-20", {"named": 120}, True),
        ("loss-20", {"named": 121}, False),
        ("loss-20", {"named": None}, False),
        ("terminating", {}, False),
        ("terminating", {"failed": 0}, True),
        ("own-zone", {"last_failure": 60, "seconds": 80}, True),
        ("own-zone", {"last_failure": 79, "seconds": 80}, False),
    ],
)
def test_each_scenario_is_compared_with_its_own_target_before_rounding(name, changes, met):
    [row] = rows({"runs": {name: [result(**changes)]}})
    assert row.met == met


@pytest.mark.parametrize(
    "counter", ["verdicts", "zone_failovers", "leader_changes", "closed", "silent"]
)
def test_any_reaction_of_the_agents_fails_the_stress_run(counter):
    verdicts = [next(rows({"runs": {"stress": [result(**{counter: n})]}})).met for n in (0, 1)]
    assert verdicts == [True, False]


def test_a_zone_without_traffic_counts_as_a_zone_failover_and_not_a_cluster_failover():
    replies = ("west", "w"), ("north", "a"), ("north", "b")
    sent = [Request(tick / 20, "spread", *replies[tick % (2 + tick // 200)]) for tick in range(400)]
    run = summarize(sent, 0, ["a", "b"])
    assert (run["failovers"], run["zone_failovers"]) == (0, 1)


def test_only_replies_from_outside_the_route_count_as_moved_connections():
    assert strays(requests(15, 15), {"spread": {"east"}}) == 100


def opened(directory, kubernetes="1.34"):
    return Results(directory / "failover", {"kubernetes": kubernetes, "proxy_sync_ms": 1000}, files)


def test_separate_runs_add_up_at_one_commit_and_replace_those_of_another(tmp_path):
    for name in ("dark", "service"):
        opened(tmp_path).add(name, result())
    for date in ("Tuesday", "Friday"):
        opened(tmp_path).add("dark", result(commit="new", date=date))
    assert [(row.runs, row.commit) for row in rows(opened(tmp_path).data)] == [
        (2, "new"),
        (1, "old"),
    ]
    assert "| yes | `new` |" in (tmp_path / "failover.md").read_text()


def test_each_round_of_a_stress_run_replaces_the_one_before_and_reports_memory(tmp_path):
    for samples in ([50], [50, 51, 52]):
        memory = {"node agent": {"lasting": samples, "peak": 60}}
        opened(tmp_path).add("stress", result(memory=memory))
    assert len(list(rows(opened(tmp_path).data))) == 1
    assert "| Node agent | 50 | 51 | 52 | 60 |" in page(opened(tmp_path).data)


def test_results_from_other_conditions_are_not_merged(tmp_path):
    opened(tmp_path).add("dark", result())
    with pytest.raises(BuildError, match="choose another --out"):
        opened(tmp_path, "1.36")


def test_an_aborted_scenario_is_reported_without_ending_the_benchmark(tmp_path, capsys):
    results = opened(tmp_path)
    with results.attempting("dark"):
        raise TimeoutError("no leader")
    assert results.aborted == ["dark"]
    assert "no leader" in capsys.readouterr().err


def test_the_success_rate_series_is_timed_from_the_start_of_the_fault():
    assert success(requests(1, 15), 100)[:3] == [(0.25, 70), (0.75, 70), (1.25, 100)]
