"""Measures how often the CRDT test kit finds each planted bug, and what a check costs.

``python -m bench.kit`` prints both as tables. The cost is the CPU time of a default check of a
correct type.

A violation of batch counts for the state machine too. The three common mistakes that it misses
break the law pure or round trip, which it does not check. The client-server bugs were written
before the kit supported a server, and share one protocol.
"""

import argparse
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from bench.kit_search import Make, machine_finds, searched
from bench.render import print_table
from crdt.testing import Crdt
from crdt.testing.planted import PLANTED
from testbed.specimens import deep, deep_messages, deep_states, deep_untuned, mixed_paths
from testbed.specimens.client_server import CLIENT_SERVER
from testbed.specimens.delta_protocols import PROTOCOLS
from testbed.specimens.expiry import EXPIRING
from testbed.specimens.restarts import forked_past
from testbed.specimens.three_writers import THREE_WRITERS

GROUPS: dict[str, Sequence[Callable[[], Crdt[Any]]]] = {
    "Common mistakes": [one.make for one in PLANTED],
    "Bugs that need four or more events": (*deep.TUNED, *deep.UNTUNED, *deep.HELD_OUT),
    "Lists and trees with three writers": THREE_WRITERS,
    "Delta protocols with packets or buffers": PROTOCOLS,
    "Mixed paths and batches": (*mixed_paths.MIXING, *mixed_paths.BATCHING),
    "Tombstones and IDs that expire after a year of nanoseconds": EXPIRING,
    "Restarts after a long history": [forked_past],
    "Client-server protocols with two clients": CLIENT_SERVER,
}
TIMED: dict[str, Make] = {
    "`merge`": deep_states.one_sibling,
    "`effect`": deep_messages.long_cycle,
    "`merge`, `delta`": deep_untuned.stale_batch,
    "`merge`, `effect`": deep_messages.context_without_gaps,
    "`effect`, `delta`": mixed_paths.unlogged_push,
    "All three": mixed_paths.summary_over_gap,
    "`merge`, with `restarts`": forked_past,
    "`delta`, with `server`": CLIENT_SERVER[0],
}
"""One type for each combination of paths, and for the options that change the schedules."""


def _strict(crdt: Crdt[Any]) -> Crdt[Any]:
    """Turn a warning about batches into a failure, because the search counts it as found."""
    return replace(crdt, batch=True) if crdt.batch is None else crdt


def detection(seeds: int) -> Iterator[Sequence[str]]:
    """Yield the rows of a table of the searches and state machines that found their bug."""
    for kind, makes in GROUPS.items():
        found = [bool(searched(make, seed).law) for make in makes for seed in range(seeds)]
        by_machine = [machine_finds(_strict(make()), s) for make in makes for s in range(seeds)]
        yield kind, str(len(makes)), *(f"{sum(one)} of {len(one)}" for one in (found, by_machine))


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
    print_table(("Kind", "Bugs", "Default search", "State machine"), detection(options.seeds))
    print_table(("Paths", "CPU"), cost())


if __name__ == "__main__":
    main()
