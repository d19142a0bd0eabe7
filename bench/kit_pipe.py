"""Measures the schedules that ``crdt-test`` runs per CPU second through an adapter.

``python -m bench.kit_pipe --against CHECKOUT -- ADAPTER`` alternates between this checkout and
another, such as that of a release. The time is that of the whole command and of its adapter.
"""

import argparse
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from bench.render import print_table


def rate(checkout: Path, arguments: Sequence[str], bytecode: str) -> float:
    """Run the command of ``checkout`` once; ``bytecode`` is a directory for compiled modules."""
    environment = os.environ | {"PYTHONPATH": str(checkout), "PYTHONPYCACHEPREFIX": bytecode}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    command = [sys.executable, "-P", "-m", "crdt.testing", *arguments]
    began = sum(os.times()[2:4])
    ended = subprocess.run(  # noqa: S603 - the user's own adapter
        command, env=environment, capture_output=True, text=True, check=False
    )
    seconds = sum(os.times()[2:4]) - began
    found = re.search(r"schedules: ([\d,]+)", ended.stdout)
    if found is None:
        raise SystemExit(f"the adapter must pass in {checkout}:\n{ended.stdout}{ended.stderr}")
    return int(found[1].replace(",", "")) / seconds


def main(argv: Sequence[str] | None = None) -> None:
    """Run the benchmark and print its table."""
    parser = argparse.ArgumentParser(prog="python -m bench.kit_pipe", description=__doc__)
    parser.add_argument("adapter", nargs="+", help="the adapter's command")
    parser.add_argument("--against", type=Path, action="append", default=[], metavar="CHECKOUT")
    parser.add_argument("--runs", type=int, default=5, help="runs per checkout (default: 5)")
    options = parser.parse_args(argv)
    if options.runs < 1:
        parser.error("--runs must be at least 1")
    for checkout in options.against:
        if not (checkout / "crdt/testing/command.py").is_file():
            parser.error(f"{checkout} has no crdt-test; pass the root of a checkout")
    arguments = ["--", *options.adapter]
    rates: dict[Path, list[float]] = {
        checkout: [] for checkout in (Path(__file__).parents[1], *options.against)
    }
    with TemporaryDirectory() as bytecode:
        for checkout in rates:  # compiles the modules, as an installation does
            rate(checkout, ["--budget", "10", *arguments], bytecode)
        for _ in range(options.runs):
            for checkout, measured in rates.items():
                measured.append(rate(checkout, arguments, bytecode))
    rows = (
        (str(checkout), f"{median(measured):.0f}", f"{min(measured):.0f} to {max(measured):.0f}")
        for checkout, measured in rates.items()
    )
    print_table(("Checkout", "Schedules per CPU second", "Range"), rows)


if __name__ == "__main__":
    main()
