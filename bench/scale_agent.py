"""An instrumented agent: ``python -m bench.scale_agent CONFIG``.

It prints one JSON line when it has joined its peers, one when the prober has read their endpoints,
and one when it is told to stop. The endpoint addresses are invented, so probes use a dialer that
opens no socket.
"""

import asyncio
import gc
import json
import signal
import sys
from collections import Counter, defaultdict
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from time import monotonic, process_time, thread_time
from types import FrameType
from typing import Any

from clusters.runtime.clock import SystemClock
from replicator.cli.agent import run_agent
from replicator.daemon import run
from replicator.daemon.build import Parts
from replicator.daemon.surroundings import Surroundings
from replicator.failover.probing.reachability import Result

_SAMPLE_SECONDS = 0.005
_RTT_SECONDS = 0.02


class _Instruments:
    def __init__(self) -> None:
        self._run = run.run
        self._longest = {"step": 0.0, "iteration": 0.0, "collection": 0.0}
        self._collecting_since = 0.0
        self._probes = defaultdict[int, list[float]](list)
        self._modules = defaultdict[str, float](float)
        self._sampled = 0.0

    async def dial(self, address: str, *_: float) -> tuple[Result, float]:
        cluster = int(address.split(".")[1]) >> 4  # Each cluster has one /12.
        self._probes[cluster].append(monotonic())
        await asyncio.sleep(_RTT_SECONDS)
        return Result.ACCEPTED, _RTT_SECONDS

    def _time(self, name: str, owner: type, method: str) -> None:
        plain: Callable[[object], None] = getattr(owner, method)

        def timed(instance: object) -> None:
            began = thread_time()
            plain(instance)
            self._longest[name] = max(self._longest[name], thread_time() - began)

        setattr(owner, method, timed)

    def _time_collection(self, phase: str, _: dict[str, int]) -> None:
        if phase == "start":
            self._collecting_since = thread_time()
        else:
            seconds = thread_time() - self._collecting_since
            self._longest["collection"] = max(self._longest["collection"], seconds)

    def _sample(self, _: int, frame: FrameType | None) -> None:
        before, self._sampled = self._sampled, thread_time()
        while frame is not None and "__file__" not in frame.f_globals:
            frame = frame.f_back
        if frame is not None:
            self._modules[frame.f_globals["__name__"]] += self._sampled - before

    async def run(self, parts: Parts, *arguments: Any) -> None:  # noqa: ANN401 - passed through
        async with asyncio.TaskGroup() as group:
            joining = group.create_task(self._report_join(parts))
            await self._run(parts, *arguments)
            joining.cancel()
        gaps = (b - a for times in self._probes.values() for a, b in pairwise(times))
        _report(
            **{f"longest_{name}_ms": round(1e3 * one, 1) for name, one in self._longest.items()},
            probe_gap_seconds=round(max(gaps, default=0), 2),
            targets=sum(one.table.cluster.size for one in parts.failover.prober.monitors.values()),
            paths=Counter(path.state.value for path in parts.failover.prober.paths.values()),
        )

    async def _report_join(self, parts: Parts) -> None:
        while not parts.agent.links.peers:  # noqa: ASYNC110 - startup ends with the first dial
            await asyncio.sleep(0)
        self._time("step", asyncio.Handle, "_run")
        self._time("iteration", asyncio.BaseEventLoop, "_run_once")
        gc.callbacks.append(self._time_collection)
        began = monotonic()
        self._modules["startup"] = self._sampled = thread_time()
        signal.signal(signal.SIGPROF, self._sample)
        signal.setitimer(signal.ITIMER_PROF, _SAMPLE_SECONDS, _SAMPLE_SECONDS)
        try:
            while not _joined(parts):  # noqa: ASYNC110 - the agent has no such event
                await asyncio.sleep(0.1)
            await parts.journal.persist_remote([])  # Waits for the write in progress.
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)
        self._modules["other threads"] = process_time() - thread_time()
        ranked = sorted(self._modules.items(), key=lambda item: -item[1])
        _report(
            cpu_seconds=round(process_time(), 2),
            wall_seconds=round(monotonic() - began, 1),
            elements=sum(
                len(one.elements) - one.index.hidden for one in parts.remote_view.remotes()
            ),
            profile_seconds={name: round(seconds, 2) for name, seconds in ranked[:25]},
        )
        while not _has_all_targets(parts):  # noqa: ASYNC110 - the prober has no such event
            await asyncio.sleep(0.1)
        _report(all_targets_seconds=round(monotonic() - began, 1))


def _has_all_targets(parts: Parts) -> bool:
    """Whether the prober, which reads a few endpoints per tick, has caught up with replication."""
    monitors = parts.failover.prober.monitors
    complete = {name for name, one in monitors.items() if one._reader.is_complete}  # noqa: SLF001
    return complete >= parts.remote_view.expected()


def _joined(parts: Parts) -> bool:
    """Whether every peer's state is verified, announced to the controllers and stored."""
    return (
        parts.remote_view.heard_at().keys() == parts.remote_view.expected()
        and not parts.agent.replica.receiving.pending_changes.has_more
        and not parts.agent.recorder._torn  # noqa: SLF001 - origins that are not stored yet
        and not parts.local.waiting
    )


def _report(**figures: object) -> None:
    print(json.dumps(figures), flush=True)


if __name__ == "__main__":
    instruments = _Instruments()
    vars(run)["run"] = instruments.run
    run_agent(Path(sys.argv[1]), SystemClock(), Surroundings(dial=instruments.dial))
