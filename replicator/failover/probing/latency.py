"""Derives connect timeouts and a stable distance band from round-trip times.

After a verdict or a takeover, probes wait up to 4 s, so that the leader can learn a round-trip time
of up to 2 s. A retransmitted SYN looks like such a slow answer. A pod that fails again within 10 s
therefore gets the usual timeout, which lets its packet loss show.
"""

from bisect import bisect
from collections import deque

BAND_EDGES = (0.010, 0.040, 0.100, 0.200)
"""Round-trip times in seconds that separate bands 0 to 4."""
_MARGIN = 1.2
"""The factor by which the round-trip time must pass an edge to leave a band."""
_SETTLE_SECONDS = 30.0
"""A new band can move traffic, so a brief detour must not change it. Empirical."""
_WINDOW = 20
"""Ten seconds of a cluster's own probes, so a longer path shows within that time."""
_FIRST_SAMPLES = 3
"""One slow handshake must not decide the first band."""
LONGEST_TIMEOUT = 4.0
"""Allows for the SYNs that the kernel sends again after one and three seconds."""


def answer_seconds(rtt: float) -> float:
    """Return how long to wait for a SYN-ACK on a path with this round-trip time."""
    return min(0.2 + 2 * rtt, LONGEST_TIMEOUT)


class Latency:
    """The recent round-trip times to one cluster, which set its probe timeout and distance.

    The distance is a *band*: one of the five ranges that :data:`BAND_EDGES` separates.
    """

    def __init__(self, band: int | None = None) -> None:
        self.band = band
        self._samples: deque[float] = deque(maxlen=_WINDOW)
        self._outside_since: float | None = None
        self.rtt: float | None = None
        """The lowest recent sample, because queueing and retransmissions only add time."""

    @property
    def expected(self) -> float | None:
        """The round-trip time to expect, in seconds; None if it is unknown.

        Before the first sample, it is the upper limit of the band that the previous leader saved.
        """
        if self._samples or self.band is None or self.band not in range(len(BAND_EDGES)):
            return self.rtt
        return BAND_EDGES[self.band] * _MARGIN

    @property
    def timeout(self) -> float:
        """The seconds after which the answer to a probe of this cluster counts as late."""
        rtt = self.expected
        return 0.75 if rtt is None else answer_seconds(rtt)

    def forget(self) -> None:
        """Drop the round-trip times after an outage, as the network path might have changed."""
        self._samples.clear()
        self.rtt = None

    def add(self, seconds: float, now: float) -> None:
        """Record a probe's round-trip time to the cluster.

        The cluster's latency range (``band``) changes only on a clear, lasting shift.
        """
        self._samples.append(seconds)
        self.rtt = rtt = min(self._samples)
        if self.band is None:
            if len(self._samples) >= _FIRST_SAMPLES:
                self.band = bisect(BAND_EDGES, rtt)
        elif bisect(BAND_EDGES, rtt / _MARGIN) <= self.band <= bisect(BAND_EDGES, rtt * _MARGIN):
            self._outside_since = None
        elif self._outside_since is None:
            self._outside_since = now
        elif now - self._outside_since >= _SETTLE_SECONDS:
            self.band = bisect(BAND_EDGES, rtt)
            self._outside_since = None
