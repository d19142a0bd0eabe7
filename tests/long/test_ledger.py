"""The long simulation's ledger: merging parts, finding missing seeds and rendering the page."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from replicator.lab.simulation.plan import KINDS, Plan, Shape
from replicator.lab.simulation.run import Found, SimulationReport
from tests.long.__main__ import LEDGER, search
from tests.long.__main__ import _arguments as arguments_of
from tests.long.code import Code
from tests.long.ledger import Run, blocks, merged, missing, read, write
from tests.long.page import page_of
from tests.long.search import run_block

CODE = Code("c0de", "abc1234")


def part(first: int, last: int, code: str = "c0de") -> Run:
    return Run(
        first,
        last,
        code,
        "abc1234",
        60.0,
        {"events": 5},
        {"crash": 2, f"only-{first}": 1},
    )


def test_adjacent_runs_of_the_same_code_are_merged() -> None:
    whole = merged([part(10, 19), part(0, 9), part(40, 49), part(20, 29, "other")])
    assert [(run.first, run.last, run.code) for run in whole] == [
        (0, 19, "c0de"),
        (20, 29, "other"),
        (40, 49, "c0de"),
    ]
    assert whole[0].totals == {"events": 10}
    assert whole[0].faults == {"crash": 4, "only-0": 1, "only-10": 1}
    assert whole[0].cpu_seconds == 120.0
    assert whole[0].schedules == 20


def test_a_seed_that_was_run_twice_is_refused() -> None:
    with pytest.raises(ValueError, match="seed 9 was run twice"):
        merged([part(0, 9), part(9, 12)])


def test_seeds_simulated_only_on_other_code_are_listed_as_still_to_run() -> None:
    runs = [part(0, 4), part(6, 7), part(0, 9, "other")]
    assert missing(range(10), runs, "c0de") == [5, 8, 9]
    assert blocks(missing(range(20), runs, "c0de"), 5) == [
        range(5, 6),
        range(8, 13),
        range(13, 18),
        range(18, 20),
    ]


def test_a_ledger_round_trips_through_its_file(tmp_path: Path) -> None:
    path = tmp_path / "ledger.json"
    assert read(path) == []
    broken = replace(part(20, 29), violations=({"seed": 20, "rule": "12"},))
    write(path, [part(0, 9), broken])
    assert read(path) == [part(0, 9), broken]


def test_a_simulation_search_resumes_from_its_ledger_and_merges_other_ledgers(
    tmp_path: Path,
) -> None:
    ledger, other = tmp_path / "ledger.json", tmp_path / "other.json"
    write(other, [part(0, 249)])
    words = ["--seeds", "240..251", "--ledger", str(ledger), "--take", str(other)]
    assert search(arguments_of(words), CODE) == 0
    (run,) = read(ledger)
    assert (run.first, run.last) == (0, 251)
    assert not ledger.with_suffix(".md").exists()
    assert search(arguments_of([*words[:4], "--minutes", "0"]), CODE) == 0
    assert search(arguments_of(["--ledger", str(ledger), "--minutes", "0"]), CODE) == 3


def test_the_simulation_target_needs_100_000_seeds_and_no_violation(tmp_path):
    assert "**Target met:** 100,000 of" in page_of([part(0, 99_999)])
    assert "**Target not met:** 99,999 of" in page_of([part(1, 99_999)])
    violation = {"seed": 200_000, "rule": "13", "detail": "planted", "replay": "again"}
    broken = replace(part(200_000, 200_001), violations=(violation,))
    assert "**Target not met:** 0 of" in page_of([part(0, 99_999), broken])
    write(tmp_path / "ledger.json", [broken])
    arguments = arguments_of(["--ledger", str(tmp_path / "ledger.json"), "--minutes", "0"])
    assert search(arguments, CODE) == 1


def test_results_for_other_code_are_replaced_and_never_merged(tmp_path):
    ledger = tmp_path / "ledger.json"
    write(ledger, [part(0, 99_999, "other")])
    words = ["--seeds", "2..2", "--ledger", str(ledger)]
    with pytest.raises(ValueError, match="records other code"):
        search(arguments_of([*words, "--take", str(ledger)]), CODE)
    assert search(arguments_of(words), CODE) == 0
    assert [(run.code, run.schedules) for run in read(ledger)] == [(CODE.code, 1)]


def test_a_block_of_simulated_seeds_totals_its_events_faults_and_violations() -> None:
    def runner(plan: Plan) -> SimulationReport:
        found = Found("12", "planted", 1.0) if plan.seed == 7 else None
        return SimulationReport(plan, found, None, 6.0, 1, 2, 3, 4, 5, 6, copies=0.0, digest="")

    def small(seed: int, _: Shape, found: Found) -> dict[str, Any]:
        return {"seed": seed, "rule": found.rule, "detail": found.detail, "replay": "again"}

    run = run_block(range(5, 9), CODE, runner, small)
    assert (run.first, run.last, run.schedules) == (5, 8, 4)
    assert run.totals == {"events": 4, "checks": 8, "frames": 12, "commits": 20, "starts": 24}
    assert run.faults.pop("data-path outage") >= 4
    assert sum(run.faults.values()) == 4 * 60
    assert run.faults.keys() <= {*KINDS}
    assert [violation["seed"] for violation in run.violations] == [7]
    page = page_of([run])
    assert "| 5 to 8 | 4 | `abc1234` |" in page
    assert "- seed 7, property 12: planted; `again`" in page


def test_the_results_page_matches_its_ledger() -> None:
    page = LEDGER.with_suffix(".md").read_text("utf-8")
    assert page == page_of(read(LEDGER))
    assert page.count("## ") == 3
