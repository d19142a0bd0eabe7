"""Measures replication latency between local agents.

Each change carries the time at which its origin observed it, and each watch reports the commit
time. All agents share this machine's clock, so the difference is exact.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from replicator.api.client import AgentClient
from replicator.api.views import Selection
from replicator.errors import CheckFailedError, ReplicatorError

Delay = Callable[[str, str], float]
"""Returns the one-way delay between two regions, in milliseconds."""

_KEPT = 500_000
"""Samples to retain: about forty minutes of five regions at ten changes per second each."""
_RECENT = 20_000
"""The number of samples searched for recent commits."""


@dataclass(frozen=True, slots=True)
class Sample:
    """One change committed by one remote region. Times are in Unix nanoseconds."""

    origin: str
    reader: str
    made_at: int
    committed_at: int

    @property
    def ms(self) -> float:
        """The latency in milliseconds."""
        return (self.committed_at - self.made_at) / 1e6


def sample_of(reader: str, change: Mapping[str, Any]) -> Sample | None:
    """Parse a ``/v1/watch`` event. Return None for the reader's own changes."""
    origin = str(change["origin"])
    if origin == reader:
        return None
    made_at = int(str(change["item"]["tag"]).rpartition(":")[2])
    return Sample(origin, reader, made_at, int(change["committed_at"]))


@dataclass(frozen=True, slots=True)
class Spread:
    """Nearest-rank percentiles in milliseconds; each is an observed value."""

    p50: float
    p99: float
    longest: float
    count: int


def spread(times: Iterable[float]) -> Spread | None:
    """Return the percentiles of ``times``, or None if there are no values."""
    ordered = sorted(times)
    if not ordered:
        return None

    def rank(share: float) -> float:
        return ordered[math.ceil(share * len(ordered)) - 1]

    return Spread(rank(0.50), rank(0.99), ordered[-1], len(ordered))


def by_pair(samples: Iterable[Sample]) -> dict[tuple[str, str], Spread]:
    """Return the percentiles of each (origin, reader) pair with samples, sorted by pair."""
    times: dict[tuple[str, str], list[float]] = {}
    for sample in samples:
        times.setdefault((sample.origin, sample.reader), []).append(sample.ms)
    found = {pair: spread(times[pair]) for pair in sorted(times)}
    return {pair: made for pair, made in found.items() if made is not None}


def over_the_delay(samples: Iterable[Sample], delay: Delay) -> Spread | None:
    """Return percentiles of the latency beyond the one-way delay, across all pairs."""
    return spread(sample.ms - delay(sample.origin, sample.reader) for sample in samples)


@dataclass(frozen=True, slots=True)
class Phases:
    """The partitioned region and the demo's milestones, in Unix nanoseconds."""

    victim: str
    began: int
    cut: int
    heal: int

    def _across(self, sample: Sample) -> bool:
        return self.victim in {sample.origin, sample.reader}

    def before(self, samples: Iterable[Sample]) -> list[Sample]:
        """Return the changes made and committed before the partition."""
        return [s for s in samples if s.made_at >= self.began and s.committed_at < self.cut]

    def waited(self, samples: Iterable[Sample]) -> list[Sample]:
        """Return the changes that crossed the partition only after it ended."""
        return [s for s in samples if s.made_at < self.heal <= s.committed_at and self._across(s)]


class Watchers:
    """Watches every agent in its own thread, because the client blocks.

    A thread ends with its agent. :meth:`check` reports a watch that ended early, so that incomplete
    measurements are never shown.
    """

    def __init__(self, clients: Mapping[str, AgentClient]) -> None:
        self._samples: list[Sample] = []  # needs no lock: append and slice are atomic
        self._failed: dict[str, str] = {}
        self._threads = [
            threading.Thread(target=self._follow, args=pair, name=f"watch-{pair[0]}", daemon=True)
            for pair in clients.items()
        ]

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def _follow(self, region: str, client: AgentClient) -> None:
        try:
            for change in client.watch(Selection()):
                sample = sample_of(region, change)
                if sample is not None:
                    self._samples.append(sample)
                if len(self._samples) > 2 * _KEPT:
                    del self._samples[:_KEPT]
        except ReplicatorError as error:
            self._failed[region] = str(error)

    def check(self) -> None:
        """Raise :class:`CheckFailedError` if a watch has ended."""
        for region, why in sorted(self._failed.items()):
            message = f"the watch of {region} has ended: {why}"
            raise CheckFailedError(message)

    def samples(self) -> list[Sample]:
        """Return the retained samples: all, or at least the latest 500,000."""
        return self._samples[:]

    def since(self, wall_ns: int) -> list[Sample]:
        """Return the samples committed since a recent time, in Unix nanoseconds."""
        return [sample for sample in self._samples[-_RECENT:] if sample.committed_at >= wall_ns]
