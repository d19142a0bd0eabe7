"""Measures how often the CRDT test kit finds each deep planted bug, and what a check costs.

``python -m bench.kit --against CHECKOUT`` prints the results, and ``--docs`` also writes them to
the manual. The baselines are a plain random loop and the kit of an earlier checkout. All times are
CPU time. ``--deltas`` measures the delta protocols instead, and keeps the rest of the page.
"""

from __future__ import annotations

import argparse
import os
import sys
import tomllib
from collections.abc import Sequence
from importlib.metadata import version
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench import machine
from bench.kit_loop import RUNS, STEPS, plain_loop
from bench.kit_worker import ROOT, Kit, Make, Result, running
from crdt.testing.planted import PLANTED
from testbed.specimens import deep
from testbed.specimens.delta_protocols import PROTOCOLS
from testbed.specimens.three_writers import THREE_WRITERS

_PAGE = ROOT / "docs" / "crdt-kit" / "detection.md"
_DEEP = (*deep.TUNED, *deep.UNTUNED, *deep.HELD_OUT)
_HEAD = """# Detection rate of the test kit

`python -m bench.kit --against CHECKOUT --seeds {seeds} --every {every} --docs` writes this page in
one run. It ran with Python {python} and Hypothesis {hypothesis} on {cpu}, at a load
average of {load:.0f} on {cores} cores. Other load raises CPU times, and makes them vary.

Each type in `testbed/specimens` has one bug that needs at least four events, and a correct twin.
The tables count the seeds, out of {seeds}, on which each search found the bug.

- **Kit** is the default `Budget`, stopped at the first violation and without shrinking.
- **Loop** makes {runs:,} runs of {steps} steps on three replicas. In each step a random replica
  performs an operation or receives all that a random peer has, as deltas if the type has them.
  Inserted values are distinct if the strategy has enough. The loop compares views and checks the
  invariant at the end. It has no meaning, delays, restarts or merge laws.
- **{earlier}** is the kit of that release.
- **Twin** is the CPU time of a full default check of the correct type, with seed 0, and **Ratio**
  divides it by that of {earlier}. The two checks run one after the other.

The bugs have the same authors as the search, and most influenced its design, so rates for other
bugs may be lower.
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
    """The results for one bug; ``twins`` has this kit's check and the earlier kit's, or neither."""

    make: Make
    kit: int
    loop: int
    earlier: int | None
    twins: tuple[Result, ...]

    @property
    def ratio(self) -> float:
        """The cost of a check of the twin, relative to the earlier kit's."""
        return self.twins[0].seconds / self.twins[1].seconds

    def line(self) -> str:
        """Format the results as a row of a Markdown table."""
        counts = [self.kit, self.loop, *([] if self.earlier is None else [self.earlier])]
        times = [f"{self.twins[0].seconds:.1f} s", f"{self.ratio:.2f}"] if self.twins else ["", ""]
        story = f"`{self.make.__name__}`: {self.make.__doc__}"
        return f"| {' | '.join([story, *map(str, counts), *times])} |"


def _version(checkout: Path) -> str:
    project = tomllib.loads((checkout / "pyproject.toml").read_text("utf-8"))["project"]
    return str(project["version"])


def measure(kit: Kit, earlier: Kit, seeds: int, every: int) -> list[Row]:
    """Return a row for each bug; only one in ``every`` has its twin checked."""
    makes = (*THREE_WRITERS, *_DEEP)
    rows, timed = [], makes[::every]
    for make in makes:
        found = kit.searched(make, seeds).found
        loop = sum(plain_loop(make(), start) for start in range(seeds))
        before = earlier.searched(make, seeds).found if make in THREE_WRITERS else None
        twins = tuple(one.checked(make, bug=False) for one in (kit, earlier) if make in timed)
        rows.append(Row(make, found, loop, before, twins))
        print(rows[-1].line(), file=sys.stderr, flush=True)
    return rows


def _summary(rows: list[Row], seeds: int, earlier: str) -> str:
    timed = [row for row in rows if row.twins]
    ratios = [row.ratio for row in timed]
    now, before = (sum(row.twins[at].seconds for row in timed) for at in (0, 1))
    behind = ", ".join(f"`{row.make.__name__}`" for row in rows if row.kit < row.loop) or "no bug"
    return (
        f"The kit found the bug in {sum(row.kit for row in rows)} of {seeds * len(rows)} runs, and "
        f"the loop in {sum(row.loop for row in rows)}. The loop did better on {behind}.\n\n"
        f"The {len(timed)} checked twins caused {sum(row.twins[0].found for row in timed)} false "
        f"alarms. Together they took {now / before:.2f} times the CPU time of {earlier}. The "
        f"ratios range from {min(ratios):.2f} to {max(ratios):.2f}, with a median of "
        f"{median(ratios):.2f}."
    )


def page(kit: Kit, against: Path, seeds: int, every: int) -> str:
    """Measure the bugs, and format the results as Markdown."""
    with running(against) as other:
        rows = measure(kit, other, seeds, every)
    shallow = sum(kit.searched(one.make, seeds).found for one in PLANTED)
    planted = f"`crdt.testing.planted` in {shallow} of {seeds * len(PLANTED)} runs"
    about, earlier = machine.describe(), _version(against)
    head = _HEAD.format(
        python=about["versions"]["python"],
        hypothesis=version("hypothesis"),
        cpu=about["machine"]["cpu"],
        load=os.getloadavg()[2],
        cores=os.cpu_count(),
        seeds=seeds,
        every=every,
        runs=RUNS,
        steps=STEPS,
        earlier=earlier,
    )
    lines = [
        head,
        _summary(rows, seeds, earlier),
        f"\nThe kit found the {len(PLANTED)} shallower bugs of {planted}.",
        "\n## Lists and trees with three writers\n",
        f"| Bug | Kit | Loop | {earlier} | Twin | Ratio |",
        "| --- | ---: | ---: | ---: | ---: | ---: |",
        *(row.line() for row in rows if row.earlier is not None),
        "\n## Other deep bugs\n",
        "| Bug | Kit | Loop | Twin | Ratio |",
        "| --- | ---: | ---: | ---: | ---: |",
        *(row.line() for row in rows if row.earlier is None),
    ]
    return "\n".join(lines) + "\n\n"


def delta_section(kit: Kit, seeds: int) -> str:
    """Measure the delta protocols, and format the results as Markdown."""
    rows = (
        f"| `{m.__name__}`: {m.__doc__} | {kit.searched(m, seeds).found} |\n" for m in PROTOCOLS
    )
    return _DELTAS + _DELTAS_HEAD.format(kit=_version(ROOT), seeds=seeds) + "".join(rows)


def main(argv: Sequence[str] | None = None) -> None:
    """Run the benchmark and print its page."""
    parser = argparse.ArgumentParser(prog="python -m bench.kit", description=__doc__)
    part = parser.add_mutually_exclusive_group(required=True)
    part.add_argument("--against", type=Path, help="the checkout of an earlier release")
    part.add_argument("--deltas", action="store_true", help="measure the delta protocols")
    parser.add_argument("--seeds", type=int, default=20, help="seeds per bug (default: 20)")
    parser.add_argument("--every", type=int, default=1, help="check one in this many twins")
    parser.add_argument("--docs", action="store_true", help="update docs/crdt-kit/detection.md")
    options = parser.parse_args(argv)
    if min(options.seeds, options.every) < 1:
        parser.error("--seeds and --every must be at least 1")
    if options.against and not (options.against / "crdt" / "testing").is_dir():
        parser.error(f"{options.against} has no crdt/testing; pass the top of a checkout")
    bugs, _, deltas = _PAGE.read_text("utf-8").partition(_DELTAS)
    with running(ROOT) as kit:
        if options.deltas:
            text = bugs + delta_section(kit, options.seeds)
        else:
            text = page(kit, options.against, options.seeds, options.every) + _DELTAS + deltas
    print(text)
    if options.docs:
        _PAGE.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
