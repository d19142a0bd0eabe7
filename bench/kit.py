"""Measures how often the CRDT test kit finds each planted bug, and what a check costs.

``python -m bench.kit --against CHECKOUT`` prints the tables of docs/crdt-kit/detection.md. The cost
is the CPU time of a default check of a correct type, relative to the kit of an earlier checkout.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.kit_worker import ROOT, Kit, Make, running
from bench.render import print_table
from crdt.testing.planted import PLANTED
from testbed.specimens import deep, deep_messages, deep_states, deep_untuned, mixed_paths
from testbed.specimens.delta_protocols import PROTOCOLS
from testbed.specimens.expiry import EXPIRING
from testbed.specimens.three_writers import THREE_WRITERS

GROUPS: dict[str, Sequence[Make]] = {
    "Common mistakes": [one.make for one in PLANTED],
    "Bugs that need four or more events": (*deep.TUNED, *deep.UNTUNED, *deep.HELD_OUT),
    "Lists and trees with three writers": THREE_WRITERS,
    "Delta protocols with packets or buffers": PROTOCOLS,
    "Mixed paths and batches": (*mixed_paths.MIXING, *mixed_paths.BATCHING),
    "Tombstones and IDs that expire after a year of nanoseconds": EXPIRING,
}
TIMED: dict[str, Make] = {
    "`merge`": deep_states.one_sibling,
    "`effect`": deep_messages.long_cycle,
    "`merge`, `delta`": deep_untuned.stale_batch,
    "`merge`, `effect`": deep_messages.context_without_gaps,
    "`effect`, `delta`": mixed_paths.unlogged_push,
    "All three": mixed_paths.summary_over_gap,
}
"""One type for each combination of paths."""


def detection(kit: Kit, seeds: int) -> Iterator[Sequence[str]]:
    """Yield the rows of a table of the searches that found their bug."""
    for kind, makes in GROUPS.items():
        found = [bool(kit.searched(make, seed).law) for make in makes for seed in range(seeds)]
        yield kind, str(len(makes)), f"{sum(found)} of {len(found)}"


def cost(kit: Kit, earlier: Kit) -> Iterator[Sequence[str]]:
    """Yield the rows of a table of CPU times; exit if a correct type fails."""
    for paths, make in TIMED.items():
        with ThreadPoolExecutor() as pool:  # at the same time, so that other load affects both
            runs = [pool.submit(one.searched, make, 0, bug=False) for one in (kit, earlier)]
        now, before = (run.result() for run in runs)
        if law := now.law or before.law:
            raise SystemExit(f"the correct twin of {make.__name__} broke the law {law!r}")
        yield paths, f"{now.seconds:.1f} s", f"{now.seconds / before.seconds:.2f}"


def main(argv: Sequence[str] | None = None) -> None:
    """Run the benchmark and print its tables."""
    parser = argparse.ArgumentParser(prog="python -m bench.kit", description=__doc__)
    parser.add_argument("--against", type=Path, help="also compare the cost with this checkout's")
    parser.add_argument("--seeds", type=int, default=3, help="seeds per bug (default: 3)")
    options = parser.parse_args(argv)
    if options.seeds < 1:
        parser.error("--seeds must be at least 1")
    if options.against and not (options.against / "crdt" / "testing").is_dir():
        parser.error(f"{options.against} has no crdt/testing; pass the top of a checkout")
    with running(ROOT) as kit:
        if options.against:
            with running(options.against) as earlier:
                print_table(("Paths", "CPU", f"Relative to {earlier.version}"), cost(kit, earlier))
        print_table(("Kind", "Bugs", "Searches that found the bug"), detection(kit, options.seeds))


if __name__ == "__main__":
    main()
