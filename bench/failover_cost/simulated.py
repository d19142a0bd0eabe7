"""Measures region failovers in a modelled fleet: ``simulated.py SIZE RUNS``.

It runs as a script, so that ``PYTHONPATH`` selects the checkout with the agents and the model.
During a failover the leader's CPU time passes on the virtual clock, as if it had one core.
"""

from __future__ import annotations

import asyncio
import gc
import heapq
import sys
import tempfile
import time
from base64 import b64decode
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from bench.fleet.cluster import ORDERS  # Release 1.5 has no testbed.world.
from bench.fleet.faults import LIMIT, Figures
from bench.fleet.layout import FLEETS
from bench.fleet.meters import CLIENTS, PROCESS, MeteredLoop
from bench.fleet.runner import _measure, _start
from bench.fleet.world import World
from replicator.agent.heap import COLLECT_AFTER
from replicator.node_agent import orders

_QUIET_SECONDS = 5


class _Loop(MeteredLoop):
    charges = False
    """Whether the leader's callbacks take virtual time."""

    def _run_once(self) -> None:
        if not self.charges:
            super()._run_once()
            return
        if not self._ready:
            self._now = max(self._now, self._timers[0][0])
        while self._timers and self._timers[0][0] <= self._now:
            self._ready.append(heapq.heappop(self._timers)[2])
        for _ in range(len(self._ready)):
            handle, began = self._ready.popleft(), time.thread_time()
            if handle.cancelled():
                continue
            handle._run()  # noqa: SLF001 - as every event loop does
            if handle._context.get(PROCESS) == CLIENTS:  # noqa: SLF001 - public from Python 3.12
                spent = time.thread_time() - began
                self.cpu_seconds += spent
                self._now += spent


class _Writes:
    """Records the leader's writes as the API server stores them."""

    def __init__(self, world: World) -> None:
        self._world, self._loop = world, asyncio.get_running_loop()
        self.dead = {pod.address for pod in world.working()}
        self._in_use = {pod.service.shape.name for pod in world.working()}
        self.ordered_at: dict[str, float] = {}
        """When each service in use first had a closing order."""
        self.order_bytes: list[int] = []
        self.slices = 0
        self.latest_at = self.moved_at = self.moved_cpu = 0.0

    def stored(self, _: str, manifest: Mapping[str, Any]) -> None:
        now = self._world.clock.now
        if manifest["kind"] == "EndpointSlice":
            self.slices, self.latest_at = self.slices + 1, now
            listed = {entry["addresses"][0] for entry in manifest.get("endpoints") or ()}
            if off := {
                address for address in listed & self.dead if address not in self._world.used
            }:
                self.dead -= off
                self.moved_at, self.moved_cpu = now, self._loop.cpu_seconds
        elif manifest["metadata"]["name"] == ORDERS:
            entries = {name: b64decode(text) for name, text in manifest["binaryData"].items()}
            self.order_bytes.append(sum(map(len, entries.values())))
            self.latest_at = now
            for order in orders.decode(entries).orders:
                if order.target.service in self._in_use:
                    self.ordered_at.setdefault(order.target.service, now)


async def _region(world: World, delay: float) -> Figures:
    loop, clock, writes = asyncio.get_running_loop(), world.clock, _Writes(world)
    router, verdicts = world.agents[CLIENTS].local.imports.router, []

    def rerouted(_: object) -> None:
        if not verdicts and "west" in router.inventory.unreachable:
            verdicts.append((clock.now, loop.cpu_seconds))

    await clock.sleep(delay)
    router.subscribe(rerouted)
    world.clusters[CLIENTS].store.watchers.append(writes.stored)
    loop.charges = True
    world.kill_nodes(world.west.nodes, with_agent=True)
    async with asyncio.timeout(LIMIT):
        while writes.dead or clock.now - writes.latest_at < _QUIET_SECONDS:
            await clock.sleep(0.25)
    [(began, cpu_before)] = verdicts
    ordered = [at - began for at in writes.ordered_at.values()]
    return {
        "cpu_seconds": writes.moved_cpu - cpu_before,
        "last_slice": writes.moved_at - began,
        "slice_writes": writes.slices,
        "ordered_services": len(ordered),
        "first_order": min(ordered),
        "median_order": median(ordered),
        "last_order": max(ordered),
        "order_writes": len(writes.order_bytes),
        "order_kb": sum(writes.order_bytes) / 1000,
    }


async def _run(size: str, runs: int, folder: Path) -> None:
    world = World(FLEETS[size], 1, folder)
    await _start(world)
    gc.freeze()
    for run in range(runs):
        await _measure(world, folder, "region", partial(_region, delay=run * 0.37))


if __name__ == "__main__":
    gc.set_threshold(*COLLECT_AFTER)
    with tempfile.TemporaryDirectory() as directory:
        _Loop().run_until_complete(_run(sys.argv[1], int(sys.argv[2]), Path(directory)))
