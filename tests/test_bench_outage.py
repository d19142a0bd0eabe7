"""The outage benchmark's verdicts, from synthetic requests."""

import gzip
import json
from pathlib import Path

import pytest

from bench import explain_miss, machine, misses_page, outage_report
from bench.outage_goodput_report import RELEASE_COMMIT, stored_as
from bench.outage_report import page, rows, strays, success, summarize
from bench.results import Results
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
    run |= {"kubernetes": "1.34"}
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
        ("fleet-node", {"dead": 33, "left": 0, "unlisted": 10}, True),
        ("fleet-node", {"dead": 33, "left": 0, "unlisted": 10.1}, False),
        ("fleet-node", {"dead": 33, "left": 0, "unlisted": 5, "last_failure": 10.1}, False),
        ("fleet-node", {"dead": 33, "left": 1, "unlisted": 5}, False),
        ("fleet-node", {"dead": 33, "left": 0, "unlisted": 5, "failed": 0}, False),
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


def opened(directory, proxy_sync_ms=1000):
    return Results(directory / "failover", {"proxy_sync_ms": proxy_sync_ms}, outage_report)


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


@pytest.mark.parametrize("name", ["fleet-zone", "fleet-region"])
@pytest.mark.parametrize(
    ("testbed", "seconds", "met"), [("same", 25, True), ("same", 25.1, False), ("other", 26, None)]
)
def test_a_large_outage_is_judged_against_the_previous_release_on_the_same_clusters(
    name, testbed, seconds, met, tmp_path
):
    results = opened(tmp_path)
    for commit, clusters, unlisted in ((RELEASE_COMMIT, "same", 20), ("new", testbed, seconds)):
        key = stored_as(name, commit)
        compared = outage_report.comparison(results.data, key, clusters)
        results.add(key, result(commit=commit, dead=9, left=0, unlisted=unlisted, **compared))
    [row] = rows(results.data)
    assert row.met is met
    assert ("| open |" in misses_page.page(tmp_path)) == (met is False)


def missed_and_measured_again(directory):
    opened(directory).add("dark", result(last_failure=6), lambda: "the leader's log")
    opened(directory).add("dark", result(date="Tuesday"), lambda: "a log that is not needed")
    opened(directory).add("dark", result(commit="new", date="Friday"))
    return directory / "failover.json"


def test_a_miss_stays_in_its_row_with_its_logs_after_runs_at_a_later_commit(tmp_path):
    missed_and_measured_again(tmp_path)
    [row] = rows(opened(tmp_path).data)
    assert (row.measured, row.met, row.runs) == ("0.85 s ([earlier miss](#misses))", False, 1)
    [log] = (tmp_path / "misses").iterdir()
    assert gzip.decompress(log.read_bytes()) == b"the leader's log"
    assert f"(misses/{log.name})" in (tmp_path / "misses.md").read_text()


def test_a_miss_stays_in_its_row_after_its_target_is_raised(tmp_path, monkeypatch):
    opened(tmp_path).add("dark", result(last_failure=6))
    scenarios = outage_report.SCENARIOS
    monkeypatch.setitem(scenarios, "dark", scenarios["dark"]._replace(worst=7))
    assert [row.met for row in rows(opened(tmp_path).data)] == [False]


def test_an_explained_miss_stays_only_in_the_raw_results(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(machine, "resolve", {"HEAD": "abc"}.get)
    file = str(missed_and_measured_again(tmp_path))
    explain_miss.main([file])
    name = capsys.readouterr().out.split()[0]
    explain_miss.main([file, name, "--change", "HEAD", "--reason", "A | timer."])
    opened(tmp_path).add("dark", result(commit="newer"))
    assert [row.met for row in rows(opened(tmp_path).data)] == [True]
    assert "6.00 s" not in (tmp_path / "failover.md").read_text()
    miss, _ = opened(tmp_path).data["runs"]["dark"]
    assert miss["explained"] == {"change": "abc", "reason": "A | timer."}


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("dark-Monday --reason noise", "needs a run, --change and --reason"),
        ("dark-Monday --change none --reason noise", "is not a commit"),
        ("dark-Monday --change old --reason noise", "name a later change"),
        ("dark-Friday --change HEAD --reason noise", "is not a miss"),
    ],
)
def test_an_explanation_without_a_miss_and_a_later_commit_is_rejected(
    words, error, tmp_path, monkeypatch, capsys
):
    monkeypatch.setattr(machine, "resolve", {"HEAD": "abc", "old": "old"}.get)
    with pytest.raises(SystemExit):
        explain_miss.main([str(missed_and_measured_again(tmp_path)), *words.split()])
    assert error in capsys.readouterr().err


@pytest.mark.parametrize(
    ("times", "measured"),
    [([2, 1], "1.00 s and 2.00 s"), ([2, 1, 4], "2.00 s median, 4.00 s worst")],
)
def test_a_row_gives_a_median_only_from_three_runs(times, measured):
    [row] = rows({"runs": {"dark": [result(last_failure=one) for one in times]}})
    assert row.measured == measured


def test_the_published_failover_page_matches_its_raw_results():
    path = Path(__file__).parents[1] / "docs" / "results" / "failover.json"
    for suffix, text in outage_report.files(json.loads(path.read_bytes())).items():
        assert path.with_suffix(suffix).read_text("utf-8") == text


def test_each_round_of_a_stress_run_replaces_the_one_before_and_reports_memory(tmp_path):
    for samples in ([50], [50, 51, 52]):
        memory = {"node agent": {"lasting": samples, "peak": 60}}
        opened(tmp_path).add("stress", result(memory=memory))
    assert len(list(rows(opened(tmp_path).data))) == 1
    assert "| Node agent | 50 | 51 | 52 | 60 |" in page(opened(tmp_path).data)


def test_results_from_other_conditions_are_not_merged(tmp_path):
    opened(tmp_path).add("dark", result())
    with pytest.raises(BuildError, match="choose another --out"):
        opened(tmp_path, 500)


def test_an_aborted_scenario_is_reported_without_ending_the_benchmark(tmp_path, capsys):
    results = opened(tmp_path)
    with results.attempting("dark"):
        raise TimeoutError("no leader")
    assert results.aborted == ["dark"]
    assert "no leader" in capsys.readouterr().err


def test_the_success_rate_series_is_timed_from_the_start_of_the_fault():
    assert success(requests(1, 15), 100)[:3] == [(0.25, 70), (0.75, 70), (1.25, 100)]
