"""Estimate peer clock offsets from heartbeats, for reporting only. No I/O.

The four timestamps of a heartbeat exchange give the round-trip time and the offset (RFC 5905,
section 8). Entry stamps are not used, and the offset never affects which updates are accepted. An
offset is accurate to half the round-trip time; skew within that margin is not reported. All times
are in nanoseconds.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass

from clusters.runtime.problem import Problem

LIMIT_NS = 500_000_000
"""Clock skew above this limit, after allowing for measurement error, is reported as a problem."""
_SAMPLES = 8


@dataclass(frozen=True, slots=True)
class Exchange:
    """The round-trip time and clock offset (peer minus local) of one heartbeat exchange."""

    rtt_ns: int
    offset_ns: int

    @property
    def is_off(self) -> bool:
        """Whether the skew exceeds the limit even with fully asymmetric latency."""
        return abs(self.offset_ns) - self.rtt_ns // 2 > LIMIT_NS

    def agrees_with(self, other: Exchange) -> bool:
        """Return whether two samples are consistent. If not, a clock was stepped between them."""
        return 2 * abs(self.offset_ns - other.offset_ns) <= self.rtt_ns + other.rtt_ns + LIMIT_NS


def exchange(sent: int, peer_received: int, peer_sent: int, received: int) -> Exchange:
    """Compute round-trip time and offset. ``sent`` and ``received`` are local timestamps."""
    rtt = max(0, (received - sent) - (peer_sent - peer_received))
    offset = ((peer_received - sent) + (peer_sent - received)) // 2
    return Exchange(rtt, offset)


class ClockFilter:
    """Selects the recent sample with the lowest round-trip time, like NTP's clock filter."""

    __slots__ = ("_best", "_recent")

    def __init__(self) -> None:
        self._recent: deque[Exchange] = deque(maxlen=_SAMPLES)
        self._best: Exchange | None = None

    def add(self, sample: Exchange) -> None:
        """Add a sample, discarding earlier samples if a clock was stepped."""
        if self._best is not None and not sample.agrees_with(self._best):
            self._recent.clear()
        self._recent.append(sample)
        self._best = min(self._recent, key=lambda sample: sample.rtt_ns)

    def best(self) -> Exchange | None:
        """Return the sample with the lowest round-trip time among the last eight, if any."""
        return self._best


def clock_problems(measured: Mapping[str, Exchange]) -> list[Problem]:
    """Report clock skew, given the best sample for each connected cluster.

    If at least two peers and a majority are skewed, the local clock is reported instead.
    """
    off = {
        cluster: measurement.offset_ns / 1e9
        for cluster, measurement in measured.items()
        if measurement.is_off
    }
    if len(off) > 1 and 2 * len(off) > len(measured):
        offsets = ", ".join(
            f"{cluster} {seconds:+.1f} s" for cluster, seconds in sorted(off.items())
        )
        message = f"the local clock differs from the clocks of most peers ({offsets})"
        cure = "synchronize this host's clock with NTP"
        return [Problem("own_clock_off", message, cure)]
    return [
        Problem(
            "clock_off",
            f"the clock of {cluster} differs from the local clock by {seconds:+.1f} s",
            f"synchronize the clocks of this host and of {cluster}'s agent with NTP",
            clusters=(cluster,),
        )
        for cluster, seconds in sorted(off.items())
    ]
