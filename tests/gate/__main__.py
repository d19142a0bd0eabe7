"""Runs the tests that CI leaves out, except those that have passed for this release.

A run is complete once the whole check, or ``--report``, finds a result for every test on the same
product code. Until then, any change to the packages, the chart, the image or their dependencies
outdates all results, even before it is committed. Afterwards, its passes stand until the version
changes, and the report names the commit of the complete run and of each later test.
"""

import argparse
import io
import json
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import redirect_stdout, suppress
from itertools import chain
from pathlib import Path

import pytest

from bench import pages
from bench.outage_report import FROM_TESTS
from bench.results import RECORDED
from tests.gate import requirements
from tests.gate.journal import (
    JOURNAL,
    Result,
    append,
    complete_run,
    complete_run_key,
    current_product,
    elapsed,
    latest,
    note_if_complete,
    read,
)
from tests.gate.parts import IN_RELEASE_CHECK, parts_of_item
from tests.gate.targets import report_misses


def collect(selection: list[str]) -> dict[str, list[str]]:
    """Return the tests of each part, among those that these arguments of pytest select."""
    tests = {part: [] for part in IN_RELEASE_CHECK}

    class Collector:
        def pytest_collection_finish(self, session):
            for item in session.items:
                for part in parts_of_item(item) & tests.keys():
                    tests[part].append(item.nodeid)

    with redirect_stdout(io.StringIO()) as output:
        status = pytest.main(["--collect-only", "-qq", *selection], plugins=[Collector()])
    if status not in {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}:
        sys.exit(f"{output.getvalue()}release-check: pytest could not collect the tests")
    return tests


def pending_of(tests: list[str], journal: Path) -> list[str]:
    return [test for test, result in latest(journal, tests).items() if result.outcome != "passed"]


def require(parts: list[str]) -> None:
    """Exit with all that these parts lack, before hours have passed."""
    lacking = {part: requirements.missing(part) for part in parts}
    if lines := [f"  {part} needs {', '.join(names)}" for part, names in lacking.items() if names]:
        sys.exit("\n".join(["release-check: no test ran; provide these first:", *lines]))


def run(part: str, tests: list[str], journal: Path) -> bool:
    """Run the tests that have not passed yet, and return whether pytest succeeded."""
    if not (pending := pending_of(tests, journal)):
        return True
    with tempfile.NamedTemporaryFile("w", encoding="utf-8") as names:
        names.write("\n".join(pending))
        names.flush()
        options = ["-p", "tests.gate.journal", f"--journal={journal}", *IN_RELEASE_CHECK[part]]
        with subprocess.Popen(
            [sys.executable, "-m", "pytest", *options, f"@{names.name}"]
        ) as child:
            try:
                return child.wait() == 0
            finally:
                child.wait()  # After Ctrl-C, pytest still has to remove its clusters.


def report(part: str, tests: list[str], journal: Path) -> bool:
    """Print a part's results, and return whether each test has passed or may be skipped."""
    results = read(journal)
    last = latest(journal, sorted(tests))
    minutes = sum(result.seconds for result in last.values()) / 60
    took = elapsed(last.values()) / 60
    lines = [f"{part} ({took:.1f} minutes; {minutes:.1f} for all workers together)"]
    counts = Counter((result.outcome, result.commit) for result in last.values())
    for (outcome, commit), count in sorted(counts.items()):
        lines.append(f"  {count} {outcome}" + (f" at {commit}" if commit else ""))
    if any(outcome == "outdated" for outcome, _ in counts):
        lines.append("  The product has changed since the outdated results; run the check again.")
    for test, result in last.items():
        if result.outcome in {"failed", "skipped"}:
            lines.append(f"  {result.outcome} at {result.commit}: {test}: {result.reason}")
        if result.outcome == "skipped":
            excuse = requirements.excuse_of(result.reason)
            lines.append(f"    allowed: {excuse}" if excuse else "    This skip fails the check.")
        lines.extend(
            f"  failed earlier at {earlier.commit}: {test}: {earlier.reason}"
            for earlier in results.get(test, [])[:-1]
            if earlier.outcome == "failed"
        )
    sys.stdout.write("\n".join(lines) + "\n")
    return all(map(_is_acceptable, last.values()))


def report_later_fixes(results: dict[str, Result], journal: Path) -> None:
    """If the product has changed since the complete run, print the tests that have run since."""
    if not (whole := complete_run(journal)) or whole.product == current_product():
        return
    later = [
        f"  {result.outcome} at {result.commit}: {test}"
        for test, result in results.items()
        if result.commit and result.product != whole.product
    ]
    lines = [
        f"The product has changed since the complete run at {whole.commit}. Tests run since:",
        *(later or ["  none"]),
        "Each change needs CI, and --again with the paths of the tests that concern it.",
    ]
    sys.stdout.write("\n".join(lines) + "\n")


def report_all(selected: dict[str, list[str]], journal: Path) -> bool:
    """Print the results of these parts, and return whether they pass the check."""
    passed = [report(part, tests, journal) for part, tests in selected.items()]
    results = latest(journal, sorted(chain(*selected.values())))
    report_later_fixes(results, journal)
    return report_misses(results.items()) and all(passed)


def _is_acceptable(result: Result) -> bool:
    if result.outcome == "skipped":
        return requirements.excuse_of(result.reason) is not None
    return result.outcome == "passed"


def record_figures(tests: list[str], journal: Path, folder: Path) -> None:
    """Replace the figures in ``folder`` with those of the tests, which must all have passed."""
    runs = (run for result in latest(journal, sorted(tests)).values() for run in result.figures)
    lines = "".join(f"{json.dumps(run)}\n" for run in runs)
    (folder / f"{FROM_TESTS}.jsonl").write_text(lines, encoding="utf-8")
    pages.update(folder)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="release-check", description=__doc__)
    parser.add_argument("paths", nargs="*", help="only these test files or directories")
    parser.add_argument(
        "-k", default="", metavar="EXPRESSION", help="only these tests, as in pytest"
    )
    parser.add_argument("--part", action="append", choices=IN_RELEASE_CHECK, help="only this part")
    parser.add_argument("--journal", type=Path, default=JOURNAL)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--again", action="store_true", help="also repeat the tests that have passed")
    mode.add_argument("--report", action="store_true", help="print the results and run nothing")
    return parser.parse_args()


def main() -> int:
    options = parse_arguments()
    found = collect([*options.paths, "-k", options.k])
    selected = {part: found[part] for part in options.part or found if found[part]}
    if not selected:
        sys.exit("release-check: none of its tests match; check --part, -k and the paths")
    if not options.report:
        unfinished = [part for part in selected if pending_of(selected[part], options.journal)]
        require(list(selected) if options.again else unfinished)
    names = sorted(chain(*selected.values()))
    is_whole = not (options.part or options.paths or options.k)
    if options.again:
        for test in [*names, complete_run_key()] if is_whole else names:
            append(options.journal, test, Result())
    succeeded = True
    if not options.report:
        with suppress(KeyboardInterrupt):
            for part, tests in selected.items():
                succeeded &= run(part, tests, options.journal)
    if is_whole:
        note_if_complete(options.journal, names)
    succeeded &= report_all(selected, options.journal)
    if not is_whole:
        sys.stdout.write("This is only a selection; --report alone shows the whole check.\n")
    elif succeeded:
        record_figures(selected["install"], options.journal, RECORDED)
        sys.stdout.write("The check has passed. Commit the figures in bench/ and docs/.\n")
    return 0 if succeeded else 1


if __name__ == "__main__":
    sys.exit(main())
