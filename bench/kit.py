"""Measures how often the CRDT test kit finds each planted bug, and what a check costs.

``python -m bench.kit`` prints the tables of docs/crdt-kit/detection.md. The cost is the CPU time of
a default check of a correct type.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Sequence

from bench.kit_search import Make, searched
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


def detection(seeds: int) -> Iterator[Sequence[str]]:
    """Yield the rows of a table of the searches that found their bug."""
    for kind, makes in GROUPS.items():
        found = [bool(searched(make, seed).law) for make in makes for seed in range(seeds)]
        yield kind, str(len(makes)), f"{sum(found)} of {len(found)}"


def cost() -> Iterator[Sequence[str]]:
    """Yield the rows of a table of CPU times; exit if a correct type fails."""
    for paths, make in TIMED.items():
        law, seconds = searched(make, 0, bug=False)
        if law:
            raise SystemExit(f"the correct twin of {make.__name__} broke the law {law!r}")
        yield paths, f"{seconds:.1f} s"


def main(argv: Sequence[str] | None = None) -> None:
    """Run the benchmark and print its tables."""
    parser = argparse.ArgumentParser(prog="python -m bench.kit", description=__doc__)
    parser.add_argument("--seeds", type=int, default=3, help="seeds per bug (default: 3)")
    options = parser.parse_args(argv)
    if options.seeds < 1:
        parser.error("--seeds must be at least 1")
    print_table(("Kind", "Bugs", "Searches that found the bug"), detection(options.seeds))
    print_table(("Paths", "CPU"), cost())


if __name__ == "__main__":
    main()
