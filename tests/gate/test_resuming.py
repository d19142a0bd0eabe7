"""The release check runs a small suite with real pytest processes."""

import pytest

from tests.gate.__main__ import report, run
from tests.gate.journal import Result, append, read
from tests.gate.parts import TESTS

SUITE = """
import os, pytest

BROKEN = not os.path.exists("fixed")

@pytest.fixture
def resource():
    yield
    assert not BROKEN, "leaked"

def test_done_before(): assert False
def test_passes(): pass
def test_skips(): pytest.skip("needs a browser")
def test_leaks(resource): pass
def test_interrupted():
    if BROKEN:
        raise KeyboardInterrupt
"""
NAMES = ("done_before", "passes", "skips", "leaks", "interrupted")


def test_a_second_run_repeats_only_what_has_not_passed(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(TESTS.parent))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_suite.py").write_text(SUITE)
    journal, tests = tmp_path / "journal", [f"test_suite.py::test_{name}" for name in NAMES]
    append(journal, tests[0], Result("passed", "abc123"))

    assert not run("kernel", tests, journal)
    assert not report("kernel", tests, journal)
    printed = capsys.readouterr().out
    for expected in ("1 passed at abc123", "1 not run", "test_skips: needs a browser", "leaked"):
        assert expected in printed

    (tmp_path / "fixed").touch()
    assert run("kernel", tests, journal)
    assert report("kernel", tests, journal)
    assert "failed earlier" in capsys.readouterr().out
    outcomes = [" ".join(result.outcome for result in read(journal)[test]) for test in tests]
    assert outcomes == ["passed", "passed", "skipped skipped", "failed passed", "passed"]


def test_installation_tests_are_skipped_with_the_missing_program_as_reason(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.gate.__main__.INSTALL_PROGRAMS", ["no-such-program"])
    assert run("install", ["test"], tmp_path / "journal")
    [result] = read(tmp_path / "journal")["test"]
    assert (result.outcome, result.reason.split()[-1]) == ("skipped", "no-such-program")


def test_a_truncated_journal_is_rejected_with_its_line_number(tmp_path):
    (tmp_path / "journal").write_text('{"test": "first"}\n{"te')
    with pytest.raises(SystemExit, match="line 2"):
        read(tmp_path / "journal")


def test_a_pass_counts_only_until_the_product_changes(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(TESTS.parent))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_suite.py").write_text(SUITE)
    template = tmp_path / "deploy/chart/templates/rbac.yaml"
    template.parent.mkdir(parents=True)
    template.write_text("first")
    check = "kernel", ["test_suite.py::test_passes"], tmp_path / "journal"
    assert run(*check)
    (tmp_path / "README.md").write_text("Documentation is not the product.")
    assert report(*check)

    template.write_text("second")
    assert not report(*check)
    assert "1 outdated at " in capsys.readouterr().out
    assert run(*check)
    assert report(*check)
