"""Check the failover guarantees with whole agents: ``python -m tests.explorer 0-99``."""

# ruff: noqa: T201 - a command prints its results
import argparse
import gc
import os
import re
import signal
import sys
import time
from dataclasses import replace
from pathlib import Path

from tests.explorer.generator import draw
from tests.explorer.minimizer import minimize
from tests.explorer.runner import play
from tests.explorer.schedule import HISTORIES, Schedule

_COMMAND = "python -m tests.explorer"
_OUTPUT = Path("build/explorer")


def _schedules(word):
    """Return the schedules that an argument names, by label."""
    if match := re.fullmatch(r"(\d+)(?:-(\d+))?", word):
        if seeds := range(int(match[1]), int(match[2] or match[1]) + 1):
            return {str(seed): draw(seed) for seed in seeds}
    elif word == "histories":
        return {name: Schedule.parse(path.read_text()) for name, path in HISTORIES.items()}
    elif (path := HISTORIES.get(word, Path(word))).is_file():
        return {word: Schedule.parse(path.read_text())}
    raise argparse.ArgumentTypeError(f"{word} is no seed, range of seeds, history or file")


def _options():
    parser = argparse.ArgumentParser(prog=_COMMAND, description=__doc__)
    parser.add_argument(
        "schedules",
        nargs="+",
        type=_schedules,
        help="a seed, a range such as 0-99, a schedule's file, a history's name, or 'histories'",
    )
    parser.add_argument("--trace", action="store_true", help="print steps, routes and logs")
    parser.add_argument("--minimize", action="store_true", help=f"shrink failures into {_OUTPUT}")
    return parser.parse_args()


def _save_minimized(label, schedule, violations):
    rule, first = next(iter(violations.items()))
    schedule = replace(schedule, steps=tuple(one for one in schedule.steps if one.at <= first.at))
    schedule = minimize(schedule, lambda candidate: rule in play(candidate, until=rule))
    path = _OUTPUT / f"{Path(label).stem}.yaml"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"# Violates {rule}.\n{schedule}")
    print(f"{schedule}  replay: {_COMMAND} {path} --trace", flush=True)


def main():
    options = _options()
    schedules = {label: one for some in options.schedules for label, one in some.items()}
    gc.freeze()
    gc.set_threshold(100_000)
    failed, began = 0, time.process_time()
    for label, schedule in schedules.items():
        violations = play(schedule, trace=print) if options.trace else play(schedule)
        if not violations:
            continue
        failed += 1
        for rule, violation in violations.items():
            print(f"{label}: {rule} at {violation.at:.1f} s: {violation.detail}")
        if options.minimize:
            _save_minimized(label, schedule, violations)
        else:
            print(f"  replay: {_COMMAND} {label} --trace, or --minimize", flush=True)
    seconds = (time.process_time() - began) / len(schedules)
    print(f"{failed} of {len(schedules)} schedules failed; {seconds:.2f} CPU seconds each")
    return int(failed > 0)


if __name__ == "__main__":
    if "PYTHONHASHSEED" not in os.environ:  # The order of sets affects the agents' timing.
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})  # noqa: S606
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # A trace is often piped to head.
    sys.exit(main())
