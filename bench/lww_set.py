"""Measures what applying a delta of one entry costs in LWW sets of several sizes.

``python -m bench.lww_set`` prints the table of docs/crdt-kit/library.md, and fails if ``update``
takes more than three times as long in the largest set as in the smallest. Each delta replaces a
random element. The sizes take turns, so that other load affects them alike.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import count
from random import Random
from statistics import median
from time import process_time

from bench.render import print_table
from crdt import LWWElementSet, Stamp

Pods = LWWElementSet[str]

SIZES = (10_000, 1_000_000)
ROUNDS = 9
MAX_RATIO = 3
_NANOTIMES = count(1)


def _added(numbers: Iterable[int]) -> Pods:
    pods = Pods()
    for number in numbers:
        pods.add(f"pod-{number}", Stamp(next(_NANOTIMES), "east"))
    return pods


def _microseconds(
    apply: Callable[[Pods, Pods], object], sets: dict[int, Pods], calls: int
) -> list[list[float]]:
    """Return, for each set, the mean CPU time of ``calls`` calls in each round."""
    random = Random(0)
    times: dict[int, list[float]] = {size: [] for size in sets}
    for _ in range(ROUNDS):
        for size, pods in sets.items():
            deltas = [_added([random.randrange(size)]) for _ in range(calls)]
            began = process_time()
            for delta in deltas:
                apply(pods, delta)
            times[size].append((process_time() - began) / calls * 1e6)
    return list(times.values())


def _cell(times: Sequence[float]) -> str:
    return f"{median(times):,.1f} ({min(times):,.1f} to {max(times):,.1f})"


def main() -> None:
    """Run the benchmark and print its table."""
    sets = {size: _added(range(size)) for size in SIZES}
    updates = _microseconds(Pods.update, sets, calls=5000)
    merges = _microseconds(Pods.merge, sets, calls=3)
    rows = [("`update`", *map(_cell, updates)), ("`merge`", *map(_cell, merges))]
    print_table(("Call", *(f"{size:,} elements" for size in SIZES)), rows)
    if (ratio := median(updates[-1]) / median(updates[0])) > MAX_RATIO:
        raise SystemExit(f"`update` is {ratio:.1f} times as slow in the largest set; profile it")


if __name__ == "__main__":
    main()
