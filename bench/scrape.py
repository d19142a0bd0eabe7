"""Measures how long a scrape of the metrics holds the event loop: ``python -m bench.scrape``.

Whole agents run in virtual time. Each Service has a pod in every cluster, and fails over only to
``c1``. The figures are CPU time, for five scrapes in each situation.
"""

import argparse
import gc
import logging
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

import structlog

from replicator.gossip.origins.decisions import DRAIN, DRAINED_LAST, Decision, Subject
from testbed.world.clusterset import HOME, Clusterset, Layout, play

_SCRAPES = 5


def _steps(world: Clusterset) -> list[float]:
    """Return the CPU seconds of each part of one scrape. Nothing else runs in between."""
    scrape, seconds = world[HOME].views.scrape().__await__(), []
    is_done = False
    while not is_done:
        began = time.thread_time()
        try:
            next(scrape)
        except StopIteration:
            is_done = True
        seconds.append(time.thread_time() - began)
    return seconds


async def _report(world: Clusterset, situation: str) -> None:
    await world.clock.sleep(10)
    gc.freeze()  # The other agents' objects would lengthen the measured agent's collections.
    scrapes = [_steps(world) for _ in range(_SCRAPES)]
    longest, totals = (sorted(1000 * how(one) for one in scrapes) for how in (max, sum))
    named = world[HOME].views.metrics().count(b"\nreplicator_service_state{")
    sys.stdout.write(
        f"{situation}: longest step {longest[0]:.0f} to {longest[-1]:.0f} ms, "
        f"in all {totals[0]:.0f} to {totals[-1]:.0f} ms, {named} series of service states\n"
    )


async def _measure(count: int, world: Clusterset) -> None:
    services = [f"s{number}" for number in range(count)]
    for service in services:
        world.deploy(service, dict.fromkeys(world.names, 1), {"failover": "c1"})
    await world.begin()
    await _report(world, "healthy")
    drain = Decision(DRAIN, Subject("c1"), DRAINED_LAST, 1, "kim", world.clock.wall_ns(), 0)
    world[HOME].agent.learn([drain.signed(world.operator)])
    await _report(world, "no service has a backup")
    for service in services:
        world.scale(HOME, service, 0)
    await _report(world, "no service has an endpoint")
    for service in services:
        world.declare(HOME, service, {"global": "true", "failover": "nowhere"})
    await _report(world, "every service fails for a cause that only a trace finds")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.scrape", description=__doc__)
    parser.add_argument("--clusters", type=int, default=30)
    parser.add_argument("--services", type=int, default=1000)
    options = parser.parse_args()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    with tempfile.TemporaryDirectory() as folder:
        play(partial(_measure, options.services), Path(folder), Layout(options.clusters))


if __name__ == "__main__":
    main()
