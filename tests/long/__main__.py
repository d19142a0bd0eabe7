"""Runs the long simulation in resumable blocks and writes its results page.

Seeds that already ran on the same code are skipped; results for other code are replaced. Parallel
parts use separate ledgers, merged with ``--take``. Only the default ledger updates the page.

Exits with 0 without violations, 1 with violations, 2 for uncommitted code or an unusable ledger,
and 3 if the time limit is reached first.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.long.code import ROOT, Code, code_of_tree
from tests.long.ledger import Run, blocks, merged, missing, read, write
from tests.long.page import WANTED, page_of
from tests.long.search import run_block

LEDGER = ROOT / "docs" / "results" / "sim-long.json"
BLOCK = 250


def _arguments(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.long", description=__doc__)
    parser.add_argument("--seeds", default=f"0..{WANTED - 1}", help="A..B, both included")
    parser.add_argument("--ledger", type=Path, default=LEDGER, help="file that records the run")
    parser.add_argument("--take", type=Path, nargs="*", default=[], help="ledgers to merge first")
    parser.add_argument("--minutes", type=float, default=1e9, help="time limit for new blocks")
    return parser.parse_args(words)


def _save(ledger: Path, runs: Sequence[Run]) -> list[Run]:
    """Write the ledger, and the results page if it is the default ledger."""
    whole = merged(runs)
    write(ledger, whole)
    if ledger == LEDGER:
        ledger.with_suffix(".md").write_text(page_of(whole), "utf-8")
    return whole


def search(arguments: argparse.Namespace, code: Code) -> int:
    """Run the missing seeds and return the exit status."""
    first, _, last = arguments.seeds.partition("..")
    seeds = range(int(first), int(last) + 1)
    runs = [run for run in read(arguments.ledger) if run.code == code.code]
    for other in arguments.take:
        parts = read(other)
        if {part.code for part in parts} != {code.code}:
            message = f"{other} is missing or records other code; run that part again"
            raise ValueError(message)
        runs += parts
    if runs:
        runs = _save(arguments.ledger, runs)
    end = time.monotonic() + 60 * arguments.minutes
    for block in blocks(missing(seeds, runs, code.code), BLOCK):
        if time.monotonic() >= end:
            break
        found = run_block(block, code)
        runs = _save(arguments.ledger, [*runs, found])
        sys.stdout.write(
            f"seeds {found.first} to {found.last}: {len(found.violations)} violations,"
            f" {found.cpu_seconds / found.schedules * 1000:.1f} ms each\n"
        )
        for violation in found.violations:
            sys.stdout.write(f"  {violation['replay']}\n")
        sys.stdout.flush()
    if any(run.violations for run in runs):
        return 1
    return 3 if missing(seeds, runs, code.code) else 0


def main(words: Sequence[str]) -> int:
    arguments = _arguments(words)
    try:
        return search(arguments, code_of_tree())
    except ValueError as error:
        sys.stderr.write(f"{error}\n")
        return 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
