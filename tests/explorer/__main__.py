"""Check the failover guarantees with whole agents: ``python -m tests.explorer 0-99``."""

# ruff: noqa: T201 - a command prints its results
import argparse
import gc
import re
import signal
import sys
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path

from pytest import MonkeyPatch  # noqa: PT013 - this is no test

from testbed.world.schedule import Schedule
from tests.explorer.generator import draw
from tests.explorer.minimizer import minimize
from tests.explorer.oracle.excuses import Excuse, Shortfall
from tests.explorer.oracle.goodput import MET, MISSED
from tests.explorer.oracle.served import UNEXCUSED
from tests.explorer.planted_bugs import PLANTED_BUGS
from tests.explorer.runner import HISTORIES, play

_COMMAND = "python -m tests.explorer"
_OUTPUT = Path("build/explorer")


def _seeds(word):
    match = re.fullmatch(r"(\d+)(?:-(\d+))?", word)
    if match and (seeds := range(int(match[1]), int(match[2] or match[1]) + 1)):
        return seeds
    raise argparse.ArgumentTypeError(f"{word} is no seed or ascending range of seeds")


def _schedules(word):
    """Return the schedules that an argument names, by label."""
    if re.fullmatch(r"[\d-]+", word):
        return {str(seed): draw(seed) for seed in _seeds(word)}
    if word == "histories":
        return {name: Schedule.parse(path.read_text()) for name, path in HISTORIES.items()}
    if (path := HISTORIES.get(word, Path(word))).is_file():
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
    parser.add_argument(
        "--seeds",
        type=_seeds,
        help="play each history or file with these seeds, such as 1-10, instead of its own",
    )
    parser.add_argument("--bug", choices=PLANTED_BUGS, help="plant a bug in the agents first")
    parser.add_argument("--trace", action="store_true", help="print steps, routes and logs")
    parser.add_argument("--minimize", action="store_true", help=f"shrink failures into {_OUTPUT}")
    return parser.parse_args()


def _reseeded(schedules, seeds):
    """Yield each schedule with the arguments that replay it."""
    for label, schedule in schedules.items():
        if label.isdigit() or not seeds:
            yield label, schedule
        else:
            yield from ((f"{label} --seeds {one}", replace(schedule, seed=one)) for one in seeds)


def _print_shares(heading, names, counts):
    total = sum(counts[name] for name in names)
    print(heading.format(f"{total} service-seconds"))
    for name in sorted(names, key=lambda name: -counts[name]):
        print(f"  {counts[name] / (total or 1):6.1%}  {name}")


def _save_minimized(label, schedule, violations):
    rule, first = next(iter(violations.items()))
    schedule = replace(schedule, steps=tuple(one for one in schedule.steps if one.at <= first.at))
    schedule = minimize(schedule, lambda candidate: rule in play(candidate, until=rule))
    path = _OUTPUT / f"{Path(label.split()[0]).stem}.yaml"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"# Violates {rule}.\n{schedule}")
    print(f"{schedule}  replay: {_COMMAND} {path} --trace", flush=True)


def main():
    options = _options()
    schedules = {label: one for some in options.schedules for label, one in some.items()}
    schedules = dict(_reseeded(schedules, options.seeds))
    if options.bug:
        PLANTED_BUGS[options.bug].plant(MonkeyPatch())
    bug = f" --bug {options.bug}" if options.bug else ""
    trace, excused = print if options.trace else lambda _: None, Counter()
    gc.freeze()
    gc.set_threshold(100_000)
    failed, began = 0, time.process_time()
    for label, schedule in schedules.items():
        violations = play(schedule, trace=trace, excused=excused)
        if not violations:
            continue
        failed += 1
        for rule, violation in violations.items():
            print(f"{label}: {rule} at {violation.at:.1f} s: {violation.detail}")
        if options.minimize:
            _save_minimized(label, schedule, violations)
        else:
            print(f"  replay: {_COMMAND} {label}{bug} --trace, or --minimize", flush=True)
    seconds = (time.process_time() - began) / len(schedules)
    failures = "Connections failed in {} with a live, permitted pod:"
    _print_shares(failures, (*Excuse, UNEXCUSED), excused)
    _print_shares("Goodput was judged in {}:", (MET, *Shortfall, MISSED), excused)
    print(f"{failed} of {len(schedules)} schedules failed; {seconds:.2f} CPU seconds each")
    return int(failed > 0)


if __name__ == "__main__":
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # A trace is often piped to head.
    sys.exit(main())
