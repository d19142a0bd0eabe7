"""Measures the memory of a nearly empty agent and the memory per element.

``python -m bench.memory COUNT`` prints the bytes that a set of COUNT elements uses in a separate
process.
"""

from __future__ import annotations

import gc
import subprocess
import sys
import tracemalloc
from dataclasses import asdict
from typing import Any

from bench.merge import FIRST_STAMP, TICK_NS, element, value
from bench.worlds import row_of, running
from crdt import OriginSet, Version
from replicator.agent.heap import TRIM_SECONDS
from replicator.lab.harness.processes import Churn

_BATCH = 100
_PER_SERVICE = 20
_SETTLE_SECONDS = TRIM_SECONDS + 3.0
_LATE_SECONDS = 60.0
_FULL, _HOLDER = "full", "holder"


def filled(count: int) -> OriginSet:
    """Build a set of ``count`` elements in batches, as replication does."""
    elements, stamp = OriginSet(), FIRST_STAMP
    for first in range(0, count, _BATCH):
        batch = []
        for number in range(first, min(first + _BATCH, count)):
            stamp += TICK_NS
            batch.append((element(number), stamp, 0, value(number, number)))
        elements.advance(batch, version=Version(1, stamp), floor=0)
        elements.root()
    return elements


def _weigh(count: int) -> int:
    """Bytes allocated for :func:`filled`."""
    filled(_BATCH)
    gc.collect()
    tracemalloc.start()
    elements = filled(count)
    gc.collect()
    taken = tracemalloc.get_traced_memory()[0]
    del elements
    return taken


def _alone(count: int) -> float:
    command = [sys.executable, "-m", "bench.memory", str(count)]
    answer = subprocess.run(command, check=True, capture_output=True, text=True)  # noqa: S603
    return round(int(answer.stdout) / count, 1)


async def _holding(services: int, endpoints: int, seed: int) -> dict[str, int]:
    """Elements and resident bytes of an agent that holds another cluster's endpoints."""
    churns = {
        _FULL: Churn(services, endpoints, 0.0, seed, 0.0),
        _HOLDER: Churn(1, 1, 0.0, seed, 0.0),
    }
    async with running(churns, direct=True) as world:
        deadline, held = world.clock.monotonic() + _LATE_SECONDS, 0
        while held < services * endpoints:
            held = row_of(await world.status(_HOLDER), _FULL)["elements"]
            world.check_alive()
            if world.clock.monotonic() > deadline:
                message = f"only {held} elements arrived within a minute"
                raise RuntimeError(message)
            await world.clock.sleep(0.2)
        await world.clock.sleep(_SETTLE_SECONDS)
        return {"elements": held, **asdict(world.usage(_HOLDER))}


async def measure(count: int, seed: int) -> dict[str, Any]:
    """Measure an empty agent, and the bytes per element in a bare set and in an agent."""
    empty = await _holding(1, 1, seed)
    full = await _holding(count // _PER_SERVICE, _PER_SERVICE, seed)
    more = full["elements"] - empty["elements"]
    return {
        "elements": count,
        "empty_agent_mebibytes": round(empty["resident_bytes"] / 2**20, 1),
        "mapped_mebibytes": round(empty["mapped_bytes"] / 2**20, 1),
        "bytes_per_element_of_set": _alone(count),
        "bytes_per_element_of_agent": round(
            (full["resident_bytes"] - empty["resident_bytes"]) / more, 1
        ),
    }


if __name__ == "__main__":
    print(_weigh(int(sys.argv[1])))
