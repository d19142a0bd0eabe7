"""The coverage gate fails below a threshold, and names the files and lines that lack coverage."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.coverage_gate import is_pure, judge, main, pure_modules

PROJECT: dict[str, Any] = {
    "tool": {
        "importlinter": {
            "contracts": [
                {"type": "layers", "layers": ["replicator"]},
                {
                    "type": "forbidden",
                    "source_modules": ["crdt", "replicator.gossip.protocol.codec"],
                    "forbidden_modules": ["asyncio", "os"],
                },
                {
                    "type": "forbidden",
                    "source_modules": ["replicator.agent.agent"],
                    "forbidden_modules": ["yaml"],
                },
            ]
        },
        "replicator": {"coverage": {"pure": 100, "other": 90}},
    }
}


def entry(lines: int, covered: int, branches: int = 0, reached: int = 0) -> dict[str, Any]:
    """Return one file's entry in a coverage report."""
    return {
        "summary": {
            "num_statements": lines,
            "covered_lines": covered,
            "num_branches": branches,
            "covered_branches": reached,
        },
        "missing_lines": list(range(covered + 1, lines + 1)),
        "missing_branches": [[1, 7]] if reached < branches else [],
    }


def run_gate(**files: dict[str, Any]) -> tuple[list[str], bool]:
    """Run the gate on these files. The keyword ``a__b`` stands for ``a/b.py``."""
    named = {name.replace("__", "/") + ".py": value for name, value in files.items()}
    return judge({"files": named}, PROJECT)


def test_modules_that_may_not_import_asyncio_count_as_io_free() -> None:
    assert pure_modules(PROJECT) == {"crdt", "replicator.gossip.protocol.codec"}


@pytest.mark.parametrize(
    ("file", "pure"),
    [
        ("crdt/stamp.py", True),
        ("crdt/__init__.py", True),
        ("crdt/testing/laws.py", True),
        ("replicator/gossip/protocol/codec.py", True),
        ("replicator/codec_other.py", False),
        ("replicator/agent/agent.py", False),
        ("crdtx/a.py", False),
    ],
)
def test_a_file_counts_as_io_free_only_inside_an_io_free_module_or_package(
    file: str, *, pure: bool
) -> None:
    assert is_pure(file, pure_modules(PROJECT)) == pure


def test_coverage_at_the_thresholds_passes() -> None:
    lines, passed = run_gate(crdt__stamp=entry(10, 10, 4, 4), replicator__agent=entry(10, 9))
    assert passed
    assert lines == ["pure: 100.00 % of 1 files", "replicator: 90.00 % of 1 other files"]


def test_one_uncovered_branch_in_an_io_free_file_fails_the_gate_and_is_named() -> None:
    lines, passed = run_gate(crdt__stamp=entry(10, 10, 4, 3), crdt__head=entry(1000, 1000))
    assert not passed
    assert lines[-1] == "  crdt/stamp.py: 92.86 % of 100 %, missing 1->7"


def test_files_that_do_io_share_one_coverage_threshold_per_package() -> None:
    lines, passed = run_gate(replicator__a=entry(10, 5), replicator__b=entry(90, 90))
    assert passed
    assert len(lines) == 2


def test_a_package_below_its_threshold_fails_and_its_weak_files_are_named() -> None:
    lines, passed = run_gate(
        replicator__a=entry(10, 5), replicator__b=entry(10, 10), clusters__c=entry(10, 10)
    )
    assert not passed
    assert lines[1:] == [
        "clusters: 100.00 % of 1 other files",
        "replicator: 75.00 % of 2 other files",
        "  replicator/a.py: 50.00 % of 90 %, missing 6 7 8 9 10",
    ]


def test_gate_exits_0_on_pass_1_on_failure_and_2_on_invalid_input(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    report = tmp_path / "coverage.json"
    report.write_text(json.dumps({"files": {"crdt/stamp.py": entry(1, 1)}}), encoding="utf-8")
    assert main([str(report)]) == 0
    report.write_text(json.dumps({"files": {"crdt/stamp.py": entry(1, 0)}}), encoding="utf-8")
    assert main([str(report)]) == 1
    report.write_text(json.dumps({"files": {}}), encoding="utf-8")
    assert main([str(report)]) == 2
    report.write_text("{", encoding="utf-8")
    assert main([str(report)]) == 2
    assert main([]) == 2
    assert "coverage is as wanted" in capsys.readouterr().out
