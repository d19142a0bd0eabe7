"""Measures CPU use and the load score, which start load shedding. No I/O."""

SHED_FROM = 85.0
SHED_UNTIL = 70.0
FULL_QUEUES = 10_000
_SMOOTHING_SECONDS = 5.0
_CPU = 60.0
_QUEUES = 40.0


class Load:
    """The agent's load score, which controls load shedding.

    The score is 0.6 x CPU + 0.4 x queue depth, each from 0 to 100. CPU is the process's share of
    one core, because replication runs on one event loop. Queue depth counts the Services waiting to
    be read or written, and reaches 100 at ``FULL_QUEUES``. Shedding starts at ``SHED_FROM`` and
    stops below ``SHED_UNTIL``.
    """

    def __init__(self) -> None:
        self.cpu = 0.0
        """Moving average of CPU use, as a share of one core."""
        self.score = 0.0
        """Moving average from 0 to 100. It is 0 until the second sample."""
        self.shedding = False
        """Whether clusters that are neither configured nor connected are rejected."""
        self.connections_shed = 0
        """Connections that the listener closed before the TLS handshake."""
        self._last: tuple[float, float] | None = None

    def note(self, now: float, cpu_seconds: float, waiting: int) -> None:
        """Update the score with a sample.

        ``now`` is monotonic seconds, ``cpu_seconds`` is the process's total CPU time, and
        ``waiting`` is the number of queued Services.
        """
        if self._last is None:
            self._last = now, cpu_seconds
            return
        at, used = self._last
        elapsed = now - at
        if elapsed <= 0:
            return
        self._last = now, cpu_seconds
        cpu = min(1.0, max(0.0, cpu_seconds - used) / elapsed)
        score = _CPU * cpu + _QUEUES * min(1.0, waiting / FULL_QUEUES)
        weight = min(1.0, elapsed / _SMOOTHING_SECONDS)
        self.cpu += (cpu - self.cpu) * weight
        self.score += (score - self.score) * weight
        self.shedding = self.score >= (SHED_UNTIL if self.shedding else SHED_FROM)
