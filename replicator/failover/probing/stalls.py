"""Notices that the probe loop keeps running late, so that failed probes prove nothing."""

from math import inf

STALL_SECONDS = 1.25
"""A tick that is a second late shows a stalled agent, which may itself cause timeouts."""
_CALM_SECONDS = 10.0
"""The time without a stall in which probes find a dead region, zone or node."""


class Stalls:
    """Tracks the gaps between ticks. One stall only delays a verdict, but a series prevents it."""

    def __init__(self) -> None:
        self._ticked_at = inf
        self._resumed_at = self._repeated_at = -inf

    def tick(self, now: float) -> None:
        """Record the start of a tick."""
        if now - self._ticked_at > STALL_SECONDS:
            if self._ticked_at - self._resumed_at < _CALM_SECONDS:
                self._repeated_at = now
            self._resumed_at = now
        self._ticked_at = now

    @property
    def are_repeating(self) -> bool:
        """Whether stalls have followed each other closely, and no calm period has passed since."""
        return self._ticked_at - self._repeated_at < _CALM_SECONDS
