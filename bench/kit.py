"""Measures how often the CRDT test kit finds each deep planted bug.

``python -m bench.kit`` prints the results, and ``--docs`` also writes them to the manual. The
baseline is a plain Hypothesis state machine. All times are CPU time, so other load matters little.
``--deltas`` measures only the delta protocols, and keeps the rest of the page.
"""

from __future__ import annotations

import argparse
import sys
import tomllib
from collections.abc import Callable, Sequence
from contextlib import suppress
from importlib.metadata import version
from pathlib import Path
from statistics import median
from time import process_time
from typing import Any, NamedTuple

from hypothesis import HealthCheck, Phase, Verbosity, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule, run_state_machine_as_test

from bench import machine
from crdt.testing import Budget, Crdt, Event, Network, Sync, examine, ours
from crdt.testing.check import first_breach
from crdt.testing.network import by_deltas
from crdt.testing.planted import PLANTED
from crdt.testing.run_laws import specification, validity
from crdt.testing.schedule import operations, optional_events, pairs
from testbed.specimens import deep
from testbed.specimens.delta_protocols import PROTOCOLS

_ROOT = Path(__file__).parent.parent
_KIT = tomllib.loads((_ROOT / "pyproject.toml").read_text("utf-8"))["project"]["version"]
_PAGE = _ROOT / "docs" / "crdt-kit" / "detection.md"
_LEAST_SECONDS = 0.3
_HEAD = """# Detection rate of the test kit

`python -m bench.kit --docs` writes this page. It ran with kit {kit}, Python {python} and
Hypothesis {hypothesis} on {cpu}.

Each type in `testbed/specimens` has one bug that needs at least four events, and a
correct twin. The table counts the seeds, out of {seeds}, on which each search found the bug.

- **Kit** is the default `Budget`, stopped at the first violation and without shrinking.
- **Machine** is a Hypothesis `RuleBasedStateMachine` with three replicas and one rule each for
  operations and syncs, plus the events that the type opts into. It checks the same meaning and
  invariant after every step, and convergence at the end. A sync uses deltas if the type has them.
  The machine has no delayed states or deltas and no merge laws. On every seed it gets the
  **CPU time** of the kit's slowest seed for that bug, and at least {least} s to cover its startup.
- **Twin** is the CPU time of a full default check of the correct type, with seed 0.

The bugs have the same authors as the search, and all but the last four influenced its design, so
rates for other bugs may be lower.

{summary}
"""
_DELTAS = "## Delta protocols"
_DELTAS_HEAD = """

`python -m bench.kit --deltas --docs` writes this section. It ran with kit {kit}.

These protocols have packet limits, garbage collection or bounded buffers. The table counts the
seeds, out of {seeds}, on which the default `Budget` found the bug. The bugs influenced the design
of the search for transfers. Each has a correct twin, which the slow tests check.

| Bug | Kit |
| --- | ---: |
"""


class Row(NamedTuple):
    """The results for one bug; times are CPU seconds."""

    story: str
    kit: int
    baseline: int
    slowest: float
    twin: float
    alarms: int


class _Stop(KeyboardInterrupt):
    """Ends the baseline at once; Hypothesis would replay any other exception."""


def baseline(crdt: Crdt[Any], start: int, seconds: float) -> bool:
    """Return whether a plain state machine finds a violation within ``seconds`` of CPU time."""
    deadline, found = process_time() + seconds, []
    syncs = pairs(3).map(lambda pair: Sync(*pair))

    class Plain(RuleBasedStateMachine):
        def __init__(self) -> None:
            super().__init__()
            self.network = Network(by_deltas(crdt), ("a", "b", "c"))
            self.watches = [specification(self.network), validity(self.network)]

        def step(self, event: Event) -> None:
            self.network.step(event)
            self.judge(ok=not any(watch(at) for watch in self.watches for at in range(3)))

        def judge(self, *, ok: bool) -> None:
            if not ok:
                found.append(True)
            if found or process_time() > deadline:
                raise _Stop

        @rule(event=operations(crdt, 3))
        def operate(self, event: Event) -> None:
            self.step(event)

        @rule(event=st.one_of(syncs, *optional_events(crdt, 3)))
        def exchange(self, event: Event) -> None:
            self.step(event)

        def teardown(self) -> None:
            self.network.settle()
            first, *others = self.network.states
            agree = all(crdt.agree(first, state) for state in others)
            self.judge(ok=agree and not any(watch(0) for watch in self.watches))

    unlimited = settings(
        max_examples=10**9,
        database=None,
        deadline=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
        verbosity=Verbosity.quiet,
    )
    with suppress(_Stop):
        run_state_machine_as_test(seed(start)(Plain), settings=unlimited)
    return bool(found)


def searched(make: Callable[[], Crdt[Any]], seeds: int) -> tuple[int, float]:
    """Return on how many seeds the kit finds a bug, and the time of its slowest seed."""
    found, slowest = 0, 0.0
    for start in range(seeds):
        began = process_time()
        found += first_breach(make(), Budget(seed=start)) is not None
        slowest = max(slowest, process_time() - began)
    print(f"{make.__name__}: kit {found}, {slowest:.2f} s", file=sys.stderr, flush=True)
    return found, slowest


def checked(crdt: Crdt[Any]) -> tuple[float, int]:
    """Return the time of a default check of a correct type, and its false alarms."""
    began = process_time()
    alarms = sum(not finding.held for finding in examine(crdt))
    seconds = process_time() - began
    print(f"{crdt.name}: {alarms} alarms, {seconds:.1f} s", file=sys.stderr, flush=True)
    return seconds, alarms


def measure(seeds: int) -> tuple[list[Row], str]:
    """Return each deep bug's row, and a summary of the shallow bugs and this library's types."""
    makes = (*deep.TUNED, *deep.UNTUNED, *deep.HELD_OUT)
    kit = {make: searched(make, seeds) for make in makes}
    shallow = [searched(one.make, seeds)[0] for one in PLANTED]
    own = {crdt.name: checked(crdt) for crdt in (ours.origin_sets(), ours.lww_element_set())}
    twins = {make: checked(make(bug=False)) for make in makes}
    rows = {}
    for make, (found, slowest) in kit.items():
        seconds = max(slowest, _LEAST_SECONDS)
        plain = sum(baseline(make(), start, seconds) for start in range(seeds))
        print(f"{make.__name__}: machine {plain}", file=sys.stderr, flush=True)
        rows[make] = Row(f"`{make.__name__}`: {make.__doc__}", found, plain, slowest, *twins[make])
    times = " and ".join(f"`{name}` took {one[0]:.1f} s" for name, one in own.items())
    others = (
        f"The kit found the {len(shallow)} shallower bugs of `crdt.testing.planted` in "
        f"{sum(shallow)} of {seeds * len(shallow)} runs. A default check of {times}, with "
        f"{sum(alarms for _, alarms in own.values())} false alarms."
    )
    return list(rows.values()), others


def page(rows: list[Row], others: str, seeds: int) -> str:
    """Format the results as Markdown."""
    twins, about = [row.twin for row in rows], machine.describe()
    summary = (
        f"The kit found the bug in {sum(row.kit for row in rows)} of {seeds * len(rows)} runs, and "
        f"the machine in {sum(row.baseline for row in rows)}. The {len(rows)} twins caused "
        f"{sum(row.alarms for row in rows)} false alarms. A check of a twin took "
        f"{median(twins):.1f} s in the median and at most {max(twins):.1f} s."
    )
    head = _HEAD.format(
        kit=_KIT,
        python=about["versions"]["python"],
        hypothesis=version("hypothesis"),
        cpu=about["machine"]["cpu"],
        seeds=seeds,
        least=_LEAST_SECONDS,
        summary=f"{summary}\n\n{others}",
    )
    lines = [
        head,
        "| Bug | Kit | Machine | CPU time | Twin |",
        "| --- | ---: | ---: | ---: | ---: |",
    ]
    lines += [
        f"| {row.story} | {row.kit} | {row.baseline} | {row.slowest:.2f} s | {row.twin:.1f} s |"
        for row in rows
    ]
    return "\n".join(lines) + "\n"


def delta_section(seeds: int) -> str:
    """Measure the delta protocols, and format the results as Markdown."""
    rows = [f"| `{m.__name__}`: {m.__doc__} | {searched(m, seeds)[0]} |\n" for m in PROTOCOLS]
    head = _DELTAS_HEAD.format(kit=_KIT, seeds=seeds)
    return _DELTAS + head + "".join(rows)


def main(argv: Sequence[str] | None = None) -> None:
    """Run the benchmark and print its page."""
    parser = argparse.ArgumentParser(prog="python -m bench.kit", description=__doc__)
    parser.add_argument("--seeds", type=int, default=20, help="seeds per bug (default: 20)")
    parser.add_argument("--docs", action="store_true", help="update docs/crdt-kit/detection.md")
    parser.add_argument("--deltas", action="store_true", help="measure only the delta protocols")
    options = parser.parse_args(argv)
    if options.deltas:
        text = _PAGE.read_text("utf-8").partition(_DELTAS)[0]
    else:
        text = page(*measure(options.seeds), options.seeds)
    text = f"{text.rstrip()}\n\n{delta_section(options.seeds)}"
    print(text)
    if options.docs:
        _PAGE.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
