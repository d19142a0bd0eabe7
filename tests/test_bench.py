"""The benchmarks' calculations, and their generated pages."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from bench import __main__ as command
from bench import explain_miss, kubernetes_report, misses_page, report
from bench.__main__ import pages
from bench.delay import Way, figures, ratios
from bench.sightings import Sightings, spread
from bench.targets import FIGURES, Figure
from replicator import __version__
from replicator.lab.harness.relay import REGIONS, one_way_ms

DOCS = Path(__file__).parent.parent / "docs" / "results"
_RATIOS = {"failover": 1.0, "drain": 123.4, "sync": 1.0}


def test_benchmark_pages_match_their_raw_results() -> None:
    kept = sorted(DOCS.glob("benchmarks*.json"))
    assert kept
    for path in kept:
        for file, text in pages(path.stem, json.loads(path.read_text("utf-8"))).items():
            assert (DOCS / file).read_text("utf-8") == text


def test_the_page_of_misses_is_generated_from_all_stored_results():
    assert (DOCS / "misses.md").read_text("utf-8") == misses_page.page(DOCS)


def test_every_benchmark_has_figures_and_a_report_section():
    sections = {*report.PARTS, *kubernetes_report.PARTS}
    assert set(command._ROWS) == {figure.part for figure in FIGURES} == sections


@pytest.fixture
def rerun(tmp_path, monkeypatch):
    """Return a function that stores a result of ``writes`` in a copy of the results."""
    shutil.copy(DOCS / "benchmarks-kubernetes.json", tmp_path)
    monkeypatch.setattr(command, "_DOCS", tmp_path)
    monkeypatch.setattr(command.machine, "two_cores", list)

    def run(drain, commit):
        ratios = _RATIOS | {"drain": drain}
        result = {"1000": {"ratio": ratios, "ratios": [ratios]}}
        monkeypatch.setitem(command._ROWS, "writes", lambda _: result)
        monkeypatch.setattr(command.machine, "_git", lambda *_, **__: commit)
        assert command.main(["writes", "--docs"]) == 0
        return result

    return run


def drain_row(directory):
    lines = (directory / "benchmarks-kubernetes.md").read_text("utf-8").splitlines()
    return next(line for line in lines if "1,000 services: drain relative" in line)


def test_rerunning_one_benchmark_updates_only_its_own_results(rerun, tmp_path):
    result = rerun(123.4, "old")
    before, after = (
        json.loads((at / "benchmarks-kubernetes.json").read_bytes()) for at in (DOCS, tmp_path)
    )
    run = after["taken"]["writes"]
    assert run["version"] == __version__
    assert after["rows"] == before["rows"] | {"writes": result}
    assert after["taken"] == before["taken"] | {"writes": run}
    assert drain_row(tmp_path).endswith("| missed |")


def test_the_opening_table_gives_each_figures_own_runs_and_version():
    results = json.loads((DOCS / "benchmarks-kubernetes.json").read_bytes())
    results["rows"]["writes"]["1000"] |= {
        "agent": {"drain": {"seconds": 9}},
        "ratios": [_RATIOS] * 4,
    }
    results["taken"]["writes"] |= {"version": "0.9", "commit": "abc", "uncommitted_files": 0}
    opening = kubernetes_report.page(results).split("\n## ")[0]
    assert "| 9 s | 4 | version 0.9 (commit abc) |" in opening
    assert opening.count("version 0.9") == 1


def test_a_miss_stays_in_its_row_after_a_rerun_until_a_change_explains_it(rerun, tmp_path, capsys):
    rerun(123.4, "old")
    rerun(1.0, "new")
    assert "| 1 x ([earlier miss](#misses)) | <= 1.8 x | missed |" in drain_row(tmp_path)
    file = str(tmp_path / "benchmarks-kubernetes.json")
    capsys.readouterr()
    explain_miss.main([file])
    names = [line.split()[0] for line in capsys.readouterr().out.splitlines()]
    explain_miss.main([file, *names, "--change", "new", "--reason", "A timer."])
    assert "| 1 x | <= 1.8 x | met |" in drain_row(tmp_path)


@pytest.mark.parametrize(
    ("value", "verdict"), [(0.61, "met"), (0.6101, "missed"), (None, "not measured")]
)
def test_a_result_is_compared_with_its_target_before_rounding(value, verdict):
    assert Figure("delay.ratio", "Latency", "x", 0.61).verdict(value) == verdict


def way(origin: str, over_delay: float, *, without: str = "") -> Way:
    """Return a change that arrives ``over_delay`` ms later than the network allows."""
    seen = {
        to: 1.0 + (one_way_ms(origin, to) + over_delay) / 1e3 for to in REGIONS if to != without
    }
    return Way(origin, 1.0, seen)


def test_latency_to_all_regions_is_the_latency_to_the_slowest_region() -> None:
    found = figures([way("us-east-1", 10.0), way("us-east-1", 20.0)])
    assert found["everywhere_ms"] == {
        "count": 2,
        "p50": 85.0,
        "p90": 95.0,
        "p99": 95.0,
        "max": 95.0,
    }
    assert found["over_delay_ms"]["count"] == 8
    assert (found["over_delay_ms"]["p50"], found["over_delay_ms"]["max"]) == (10.0, 20.0)
    assert {(one["from"], one["count"]) for one in found["pairs"]} == {("us-east-1", 2)}


def test_a_change_that_one_region_never_saw_is_excluded_from_the_latency() -> None:
    found = figures([way("us-east-1", 10.0, without="sa-east-1")])
    assert found["not_seen_everywhere"] == 1
    assert found["everywhere_ms"]["p50"] is None
    assert len(found["pairs"]) == 3


def test_a_superseded_change_is_not_counted_as_lost_and_is_timed_until_its_successor_arrives():
    first, second = (way("us-east-1", 10.0, without="sa-east-1") for _ in range(2))
    first.successor = second
    assert figures([first])["lost"] == 1
    second.successor = Way("us-east-1", 1.25, {"sa-east-1": 1.5})
    found = figures([first])
    assert (found["superseded"], found["lost"], found["everywhere_ms"]["max"]) == (1, 0, 500.0)


def test_a_lost_change_fails_the_benchmark_run(monkeypatch, capsys):
    results = json.loads((DOCS / "benchmarks.json").read_text("utf-8"))
    rates = results["rows"]["delay"]["systems"]["replicator"]
    for rate in ("at_1", "at_5", "at_20"):
        rates[rate] |= {"lost": 0, "superseded": 0}
    monkeypatch.setattr(command, "measured", lambda *_: results)
    assert command.main(["delay"]) == 0
    rates["at_20"]["lost"] = 2
    assert command.main(["delay"]) == 1
    assert "2 changes were lost" in capsys.readouterr().err


def test_the_explanation_of_the_latency_takes_its_figures_from_the_run() -> None:
    results = json.loads((DOCS / "benchmarks.json").read_text("utf-8"))
    systems = results["rows"]["delay"]["systems"]
    systems["etcd"]["at_1"]["everywhere_ms"]["p50"] = 420.0
    systems["replicator"]["at_20"]["cpu_ms_per_change_and_member"] = 1.4
    page = report.page(results)
    assert "alone is 0.25 of etcd's median" in page
    assert "need 0.7 cores" in page
    del systems["etcd"]
    assert "of etcd's median" not in report.page(results)


def test_ratios_divide_replicator_latency_by_the_other_systems() -> None:
    ours, other = ({"at_1": figures([way("us-east-1", over)])} for over in (5.0, 85.0))
    assert ratios({"replicator": ours, "etcd": other}) == {
        "etcd": {"at_1": {"p50": 0.5, "p90": 0.5, "p99": 0.5}}
    }


def test_percentiles_are_not_interpolated() -> None:
    found = spread([float(value) for value in range(200, 0, -1)])
    assert found == {"count": 200, "p50": 100.0, "p90": 180.0, "p99": 198.0, "max": 200.0}
    assert spread([7.0]) == {"count": 1, "p50": 7.0, "p90": 7.0, "p99": 7.0, "max": 7.0}
    assert spread([]) == {"count": 0, "p50": None, "p90": None, "p99": None, "max": None}


def test_a_changes_latency_ends_at_the_first_slice_that_has_it_or_a_later_change() -> None:
    seen = Sightings()
    assert [seen.ask("cart", now) for now in (1.0, 2.0, 3.0)] == [0, 1, 2]
    assert seen.ask("till", 4.0) == 0
    for number, now in ((0, 1.01), (1, 2.01), (2, 3.01)):
        seen.see("cart", number, now, there=False)
    seen.see("cart", 1, 2.5, there=True)
    seen.see("cart", 1, 2.9, there=True)
    seen.see("other", 0, 2.9, there=True)
    assert seen.lost() == 2
    found = seen.milliseconds(until=4.0)
    assert found["changes"] == 3
    assert found["from_request"]["count"] == 2
    assert found["from_request"]["max"] == 1500.0
    assert found["from_event"]["p50"] == 490.0
    assert seen.milliseconds(since=2.0, until=3.0)["from_request"]["max"] == 500.0
