"""The result format and the renderer that the benchmarks share."""

import pytest

from bench import machine
from bench.render import Cell, tables
from bench.results import Results


@pytest.mark.parametrize(
    ("first", "second", "kept"),
    [
        ({}, {"date": "Friday"}, [1, 2]),
        ({}, {}, [2]),
        ({}, {"date": "Friday", "commit": "new"}, [2]),
        ({"seed": 0}, {"seed": 1}, [1, 2]),
        ({"seed": 0}, {"seed": 0, "date": "Friday"}, [2]),
    ],
)
def test_a_scenarios_runs_add_up_only_if_they_are_distinct_and_of_one_commit(
    first, second, kept, tmp_path
):
    for value, (name, about) in enumerate([("zone", {}), ("dark", first), ("dark", second)]):
        Results(tmp_path, "x").add(name, {"commit": "old", "date": "Monday"} | about, {"n": value})
    saved = Results(tmp_path, "x").runs
    values = {name: [run["n"] for run in runs] for name, runs in saved.items()}
    assert values == {"zone": [0], "dark": kept}


def test_an_aborted_scenario_is_reported_without_ending_the_benchmark(tmp_path, capsys):
    results = Results(tmp_path, "x")
    with results.attempting("dark"):
        raise TimeoutError("no leader")
    assert results.aborted == ["dark"]
    assert "no leader" in capsys.readouterr().err


@pytest.mark.parametrize(("commit", "release"), [("old-dirty", "0.9.1"), ("lost", "unknown")])
def test_a_run_of_another_commit_does_not_get_this_checkouts_release(commit, release, monkeypatch):
    answers = {("show", "old:replicator/__init__.py"): '__version__ = "0.9.1"'}
    monkeypatch.setattr(machine, "_git", lambda *words: answers.get(words))
    assert machine.release(commit) == release


def test_a_row_from_two_releases_lists_1_9_before_1_10():
    runs = [
        {"about": {"release": release, "machine": {"cpu": "Z80", "cores": 2}}}
        for release in ("1.10.0", "1.9.0")
    ]
    assert "Release: 1.9.0 or 1.10.0." in tables([Cell("t", "Node", "4 s", runs)])["t"]


def test_a_caption_names_the_release_of_python():
    about = {"release": "2.2.0", "machine": {"cpu": "Z80", "cores": 2}}
    runs = [{"about": about | {"versions": {"python": python}}} for python in ("3.14.8", "3.14.9")]
    assert tables([Cell("t", "Node", "4 s", runs)])["t"].endswith(" Python: 3.14.")


def test_a_table_marks_misses_and_gives_each_rows_runs_and_release():
    old, new = (
        {"about": {"release": release, "machine": {"cpu": "Z80", "cores": 2}}}
        for release in ("1.0.0", "1.1.0")
    )
    cells = [
        Cell("t", "Node", "4 s", [old, old], "10 s", met=True, column="Small"),
        Cell("t", "Zone", "3 s", [new], column="Small", repetitions=2),
        Cell("t", "Node", "21 s", [old, old], "20 s", met=False, column="Large"),
    ]
    assert tables(cells)["t"].splitlines() == [
        "| Measurement | Small | Large | Target | Release |",
        "|---|--:|--:|--:|--:|",
        "| Node | 4 s | 21 s (**missed**) | 10 s (Large: 20 s) | 1.0.0 |",
        "| Zone | 3 s | - |  | 1.1.0 |",
        "",
        "Runs: 2. Machine: Z80, 2 cores.",
    ]
