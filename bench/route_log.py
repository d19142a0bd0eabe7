"""Measures what the log of route changes costs a large failover: ``python -m bench.route_log``.

Whole agents run in virtual time, with the real log on standard error. A drain moves every Service
from ``c1`` to ``c2``. Each kind of log runs in a process of its own, and ``off`` is the control.
"""

import argparse
import asyncio
import gc
import os
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from unittest.mock import patch

from replicator.agent import route_log
from replicator.agent.log import log_to_stderr
from replicator.gossip.origins.decisions import DRAIN, DRAINED, Decision, Subject
from testbed.world.clusterset import HOME, Clusterset, Layout, play

_LOGS = "off", "pipe", "stalled-pipe", "file"
_STALL_SECONDS = 5
_POLL_SECONDS = 0.01


class _Collector:
    """Reads what the process writes to standard error, as a container runtime does."""

    def __init__(self, kind: str, folder: Path) -> None:
        if kind == "file":
            writer = os.open(folder / "log", os.O_WRONLY | os.O_CREAT)
            self._reader = os.open(folder / "log", os.O_RDONLY)
        else:
            self._reader, writer = os.pipe()
            os.set_blocking(self._reader, False)
        os.dup2(writer, sys.stderr.fileno())
        self.text = bytearray()
        self.stalled_until = 0.0

    async def run(self, world: Clusterset) -> None:
        while True:
            await world.clock.sleep(_POLL_SECONDS)
            if world.clock.monotonic() >= self.stalled_until:
                with suppress(BlockingIOError):
                    self.text += os.read(self._reader, 1 << 20)


def _time_reviews(log: route_log.RouteLog) -> list[float]:
    """Return a list that receives the real duration of each of the log's steps."""
    review = log.review
    durations: list[float] = []

    def timed() -> None:
        began = time.perf_counter()
        review()
        durations.append(time.perf_counter() - began)

    patch.object(log, "review", timed).start()
    # Virtual time stands still during a step, so the log would never reach its deadline.
    patch.object(log, "_monotonic", time.perf_counter).start()
    return durations


async def _measure(kind: str, count: int, collector: _Collector, world: Clusterset) -> None:
    reading = asyncio.create_task(collector.run(world))
    for number in range(count):
        world.deploy(f"s{number}", {"c1": 1, "c2": 1, HOME: 0}, {"failover": "c1,c2"})
    await world.begin()
    await world.clock.sleep(10)
    gc.freeze()  # The other agents' objects would lengthen the measured agent's collections.
    imports = world[HOME].local.imports
    steps = _time_reviews(imports.route_log)
    collector.text.clear()
    began = world.clock.monotonic()
    cpu_before = time.process_time()
    if kind == "stalled-pipe":
        collector.stalled_until = began + _STALL_SECONDS
    drain = Decision(DRAIN, Subject("c1"), DRAINED, 1, "kim", world.clock.wall_ns(), 0)
    world[HOME].agent.learn([drain.signed(world.operator)])
    await world.clock.sleep(_POLL_SECONDS)
    while imports.planner.rerouting:
        await world.clock.sleep(_POLL_SECONDS)
    written = world.clock.monotonic() - began
    cpu = time.process_time() - cpu_before
    await world.clock.sleep(_STALL_SECONDS + 10)
    reading.cancel()
    sys.stdout.write(
        f"{kind}: written after {written:.2f} virtual s and {cpu:.2f} s of CPU; "
        f"{collector.text.count(b'route_changed')} lines, "
        f"{collector.text.count(b'log_lines_dropped')} reports of loss; the log took "
        f"{1000 * sum(steps):.0f} ms, at most {1000 * max(steps):.1f} ms at a time\n"
    )


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.route_log", description=__doc__)
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--log", choices=_LOGS, help="Measure only this kind of log.")
    options = parser.parse_args()
    if options.log is None:
        for kind in _LOGS:
            command = [sys.executable, "-m", "bench.route_log", *sys.argv[1:], "--log", kind]
            subprocess.run(command, check=True)  # noqa: S603 - runs this module
        return
    if options.log == "off":
        route_log.LINES_PER_TICK = 0
    terminal = os.dup(sys.stderr.fileno())
    with tempfile.TemporaryDirectory() as folder:
        collector = _Collector(options.log, Path(folder))
        log_to_stderr()
        try:
            measure = partial(_measure, options.log, options.services, collector)
            play(measure, Path(folder), Layout(3))
        finally:
            os.dup2(terminal, sys.stderr.fileno())


if __name__ == "__main__":
    main()
