"""The fleet benchmark: its fleets, its verdicts, and one short run of whole agents."""

import json
from pathlib import Path

import pytest

from bench.fleet import report
from bench.fleet.__main__ import main
from bench.fleet.faults import FAULTS
from bench.fleet.layout import FLEETS
from bench.fleet.targets import figures
from bench.results import Results
from bench.usage import Usage


@pytest.mark.parametrize("size", ["20", "200", "2000"])
def test_a_fleet_has_ten_pods_per_service(size):
    sizes = FLEETS[size].sizes()
    assert (len(sizes), sum(sizes)) == (int(size), 10 * int(size))


def test_every_fault_has_a_row():
    assert {figure.scenario for figure in figures("200")} >= FAULTS.keys()


def test_an_address_is_in_use_until_no_slice_lists_it_as_ready():
    def listing(name, *, ready):
        endpoint = {"addresses": ["10.0.0.1"], "conditions": {"ready": ready}}
        return {"metadata": {"namespace": "shop", "name": name}, "endpoints": [endpoint]}

    usage = Usage(iter([1.0, 7.0]).__next__)
    usage.note("ADDED", listing("a", ready=True))
    usage.note("ADDED", listing("b", ready=True))
    usage.note("MODIFIED", listing("a", ready=False))
    assert (usage.count(["10.0.0.1"]), usage.last_change(["10.0.0.1"], since=5)) == (1, 0)
    usage.note("DELETED", listing("b", ready=True))
    assert (usage.count(["10.0.0.1"]), usage.last_change(["10.0.0.1"], since=5)) == (0, 2)


def run(failover, **changes):
    result = {"dead": 30, "left": 4, "failover": failover, "recovery": 11}
    return result | {"seed": 0, "commit": "old", "date": "Monday"} | changes


@pytest.mark.parametrize(
    ("size", "scenario", "times", "measured", "met"),
    [
        ("200", "node", [10, 4.5], "4.5 to 10 s", True),
        ("200", "node", [10.01], "10.01 s", False),
        ("200", "node", [5, None], "5 s; 4 of 30 still used after 120 s", False),
        ("2000", "node", [20], "20 s", True),
        ("2000", "zone", [20], "20 s", None),
        ("200", "large-pod", [24], "24 s", False),
        ("200-full", "large-pod", [24], "24 s", True),
    ],
)
def test_a_row_compares_its_worst_run_with_its_fleets_target(size, scenario, times, measured, met):
    runs = {report.scenario_name(size, scenario): [run(one) for one in times]}
    row, _ = report.rows({"runs": runs}, size)
    assert (row.measured, row.met) == (measured, met)


def test_a_rerun_replaces_a_seeds_earlier_run_unless_that_missed_a_target(tmp_path):
    results = Results(tmp_path / "fleet", {}, report)
    for one in (run(5), run(12, seed=1), run(6, date="Friday"), run(7, seed=1, date="Friday")):
        results.add("200_node", one)
    assert [one["failover"] for one in results.data["runs"]["200_node"]] == [12, 6, 7]
    results.add("200_node", run(5, commit="new"))
    assert [(row.measured, row.met) for row in report.rows(results.data, "200")] == [
        ("5 s", False),
        ("11 s", None),
    ]


def test_a_fault_has_one_line_with_each_fleets_result_and_the_runs_behind_it(tmp_path):
    results = Results(tmp_path / "fleet", {}, report)
    results.add("20_node", run(4))
    results.add("20_node", run(5, seed=1))
    results.add("2000_node", run(21, commit="new"))
    page = report.page(results.data)
    assert "| 4 to 5 s / 11 s | 21 s ([open miss](#misses)) / 11 s | 10 s (`2000`: 20 s) |" in page
    assert "1 or 2 seeded runs, at commit `new` or `old`." in page


@pytest.mark.parametrize(
    ("mark", "status"),
    [({}, "open"), ({"target_withdrawn": "too strict"}, "target withdrawn: too strict")],
)
def test_an_earlier_miss_is_listed_once_and_counts_unless_its_target_is_withdrawn(
    mark, status, tmp_path
):
    results = Results(tmp_path / "fleet", {}, report)
    results.add("200_node", run(12.5, **mark))
    results.add("200_node", run(5, commit="new"))
    page = report.page(results.data)
    assert f"| 12.5 s at `old` | {status} |" in (tmp_path / "misses.md").read_text()
    assert "12.5 s" not in page
    assert ("[open miss]" in page) == (status == "open")


def test_a_scenario_that_no_selected_fleet_can_run_is_rejected(capsys):
    with pytest.raises(SystemExit):
        main(["--fleet", "200-full", "--scenario", "standby-pod"])
    assert "standby-pod needs one of these fleets: 20, 200" in capsys.readouterr().err


def test_a_small_fleet_leaves_a_dark_region_and_returns_to_it(tmp_path):
    words = ["--fleet", "20", "--scenario", "region", "--seeds", "0", "--out", str(tmp_path)]
    assert main(words) == 0
    [result] = json.loads((tmp_path / "fleet.json").read_bytes())["runs"]["20_region"]
    assert min(result["dead"], result["failover"], result["recovery"]) > 0
    times = f"{result['failover']:g} s / {result['recovery']:g} s"
    assert f"| Region goes dark | {times} | 6 s |" in (tmp_path / "fleet.md").read_text()


def test_the_published_fleet_page_matches_its_raw_results():
    path = Path(__file__).parents[1] / "docs" / "results" / "fleet.json"
    assert path.with_suffix(".md").read_text("utf-8") == report.page(json.loads(path.read_bytes()))
