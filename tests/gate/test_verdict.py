"""The verdict of the whole release check, for journals that the tests write."""

import shutil
from pathlib import Path

import pytest

from testbed.nodes.programs import run
from tests.gate import __main__ as gate
from tests.gate.journal import JOURNAL, Result, append, current_commit, current_product
from tests.gate.parts import TESTS


@pytest.fixture
def check(tmp_path, monkeypatch, capsys):
    """Return the exit status and output of a check of two tests, which runs neither."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(gate, "collect", lambda _: {"install": ["first", "second"]})
    for name in ("require", "run", "record_figures"):
        monkeypatch.setattr(gate, name, lambda *_: True)
    set_version("1.0.0")

    def main(*words):
        monkeypatch.setattr("sys.argv", ["release-check", *(words or ["--report"])])
        return gate.main(), capsys.readouterr().out

    return main


def set_version(version):
    Path("pyproject.toml").write_text(f'[project]\nversion = "{version}"\n')


def fix_product():
    Path("Dockerfile").write_text("fixed")


def record(test, outcome="passed", commit="old", figures=()):
    append(JOURNAL, test, Result(outcome, commit, product=current_product(), figures=figures))


@pytest.mark.parametrize("words", [(), ("--part=install",)])
@pytest.mark.parametrize("of_open_connections", [False, True])
@pytest.mark.parametrize(
    ("seconds", "named", "status"), [(5, False, 0), (5.1, True, 0), (9.9, True, 0), (10, True, 1)]
)
def test_a_missed_target_is_named_and_fails_the_check_from_twice_its_time(
    check, words, of_open_connections, seconds, named, status
):
    run = {"about": {"scenario": "A cut"}, "worst": 5, "seconds": 60}
    run |= {"moved": {"grpc": seconds}} if of_open_connections else {"last_failure": seconds}
    record("first")
    record("second", figures=(run,))
    found, printed = check(*words)
    assert (found, "Missed: A cut" in printed) == (status, named)


@pytest.mark.parametrize(("outcome", "status"), [("passed", 0), ("failed", 1)])
def test_a_fix_after_a_complete_run_keeps_its_passes_and_names_the_repeated_tests(
    check, outcome, status
):
    record("first")
    record("second", outcome)
    check()
    fix_product()
    assert check()[0] == status
    record("second", commit="new")
    found, printed = check()
    assert found == 0
    assert "1 passed at old" in printed
    assert "passed at new: second" in printed


def test_a_fix_before_the_run_is_complete_outdates_its_passes(check):
    record("first")
    check()
    fix_product()
    record("second")
    assert check()[0] == 1


def test_a_new_version_needs_its_own_complete_run(check):
    record("first")
    record("second")
    assert check()[0] == 0
    set_version("1.1.0")
    assert check()[0] == 1


def test_starting_the_whole_check_again_forgets_the_complete_run(check):
    record("first")
    record("second")
    check()
    check("--again")
    record("first")
    fix_product()
    record("second")
    assert check()[0] == 1


def git(*words):
    identity = "-c", "user.name=test", "-c", "user.email=test@example.com"
    return run(["git", *identity, *words], Path.cwd()).strip()


def test_a_new_clone_resumes_the_check_and_its_results_do_not_mark_the_commit(check, monkeypatch):
    shutil.copy(TESTS.parent / ".gitignore", ".")
    record("first")
    git("init")
    git("add", "--all")
    git("commit", "--message=Record half of the check")
    git("clone", ".", "elsewhere")
    monkeypatch.chdir("elsewhere")
    record("second")
    assert check()[0] == 0
    assert current_commit() == git("rev-parse", "--short=8", "HEAD")
    set_version("1.1.0")
    assert current_commit().endswith("-dirty")
