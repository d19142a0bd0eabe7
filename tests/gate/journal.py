"""The results of the release check, one JSON line each, and the pytest plugin that adds them."""

import hashlib
import json
import re
import tomllib
from collections.abc import Iterable
from math import inf
from pathlib import Path
from typing import NamedTuple

from testbed.checkout import commit_of

JOURNAL = Path("bench/recorded/release-check.jsonl")
"""It is committed, so that another machine can resume the check."""
PRODUCT = (
    *("clusters", "crdt", "replicator", "deploy/chart", "deploy/manifests.yaml"),
    *("Dockerfile", "pyproject.toml", "requirements.lock"),
)


class Result(NamedTuple):
    outcome: str = "not run"
    commit: str = ""
    reason: str = ""
    seconds: float = 0.0
    product: str = ""
    """The digest of the product's files when the run began."""
    ended: float = 0.0
    """The Unix time at which the test ended."""
    figures: tuple[dict, ...] = ()
    """The faults that the test measured; see ``tests/install/figures.py``."""


def append(journal: Path, test: str, result: Result) -> None:
    journal.parent.mkdir(parents=True, exist_ok=True)
    with journal.open("a", encoding="utf-8") as file:
        file.write(json.dumps({"test": test, **result._asdict()}) + "\n")


def read(journal: Path) -> dict[str, list[Result]]:
    """Return the results of each test, oldest first."""
    results = {}
    lines = journal.read_text("utf-8").splitlines() if journal.exists() else []
    for number, line in enumerate(lines, start=1):
        try:
            fields = json.loads(line)
        except ValueError:
            raise SystemExit(f"line {number} of {journal} is not JSON; delete the line") from None
        test = fields.pop("test")
        results.setdefault(test, []).append(Result(**fields))
    return results


def current_commit() -> str:
    return commit_of(Path.cwd())


def current_product() -> str:
    """Return a digest of the product's files, with uncommitted changes; empty if there are none."""
    paths = sorted(path for name in PRODUCT for path in (Path(name), *Path(name).rglob("*")))
    lines = [
        f"{hashlib.sha256(path.read_bytes()).hexdigest()} {path}"
        for path in paths
        if path.is_file() and "__pycache__" not in path.parts
    ]
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:16] if lines else ""


def complete_run_key() -> str:
    """Return the name under which the journal notes that every test has run on this version."""
    project = Path("pyproject.toml")
    settings = tomllib.loads(project.read_text("utf-8"))["project"] if project.exists() else {}
    return f"the complete run of {settings.get('version')}"


def complete_run(journal: Path) -> Result | None:
    """Return the commit and product of this version's complete run, if there was one."""
    note = read(journal).get(complete_run_key(), [Result()])[-1]
    return note if note.outcome == "complete" else None


def note_if_complete(journal: Path, tests: list[str]) -> None:
    """Note the first time that all tests have a result for the same product code."""
    product = current_product()
    is_complete = all(one.product == product for one in latest(journal, tests).values())
    if is_complete and not complete_run(journal):
        append(journal, complete_run_key(), Result("complete", current_commit(), product=product))


def latest(journal: Path, tests: list[str]) -> dict[str, Result]:
    """Return each test's last result.

    Until a run is complete, a pass or a skip of other product code is ``outdated``.
    """
    results, product, found = read(journal), current_product(), {}
    expiring = () if complete_run(journal) else ("passed", "skipped")
    for test in tests:
        result = results.get(test, [Result()])[-1]
        is_outdated = result.outcome in expiring and result.product != product
        found[test] = result._replace(outcome="outdated") if is_outdated else result
    return found


def elapsed(results: Iterable[Result]) -> float:
    """Return the seconds during which at least one of these tests ran."""
    total, covered = 0.0, -inf
    for began, ended in sorted((one.ended - one.seconds, one.ended) for one in results):
        total += max(0, ended - max(began, covered))
        covered = max(covered, ended)
    return total


class Recorder:
    """Records a failure at once, and any other result when the test's teardown has passed."""

    def __init__(self, journal: Path) -> None:
        self._journal = journal
        self._commit, self._product = current_commit(), current_product()
        self._reports = {}

    def pytest_runtest_logreport(self, report) -> None:
        reports = self._reports.setdefault(report.nodeid, [])
        reports.append(report)
        if report.failed:
            crash = getattr(report.longrepr, "reprcrash", None)
            outcome, reason = "failed", crash.message if crash else str(report.longrepr)
        elif report.when != "teardown" or any(phase.failed for phase in reports):
            return
        elif skip := next((phase for phase in reports if phase.skipped), None):
            expected = hasattr(skip, "wasxfail")
            reason = f"expected failure: {skip.wasxfail}" if expected else skip.longrepr[2]
            outcome = "skipped"
        elif any(phase.when == "call" for phase in reports):
            outcome, reason = "passed", ""
        else:
            return  # The test was interrupted.
        reason = reason.removeprefix("Skipped: ").partition("\n")[0]
        reason = reason.replace(f"{Path.home()}/", "~/")  # The journal is published.
        seconds = round(sum(phase.duration for phase in reports), 1)
        figures = tuple(value for key, value in report.user_properties if key == "figures")
        append(
            self._journal,
            re.sub(r"@\w+$", "", report.nodeid),  # xdist appends the test's group.
            Result(outcome, self._commit, reason, seconds, self._product, report.stop, figures),
        )


def pytest_addoption(parser):
    parser.addoption("--journal", type=Path, help="the file that receives each test's result")


def pytest_configure(config):
    if not hasattr(config, "workerinput"):  # The workers of xdist report to their controller.
        config.pluginmanager.register(Recorder(config.getoption("journal")))
