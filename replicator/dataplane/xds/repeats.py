"""Keeps a client that repeats its request after every response from being answered endlessly."""

from collections.abc import Callable
from math import inf

MOST_IN_A_ROW = 3
PAUSE_SECONDS = 1.0
"""A repeated request that follows the previous exchange within this time continues a row."""


class Repeats:
    """Counts the repeated requests of one stream."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._in_a_row = 0
        self._row_ends_at = -inf
        """Infinite until the client replies to the answer, so that latency does not end a row."""

    def admit(self) -> bool:
        """Record a repeated request, and return whether to answer it."""
        now = self._monotonic()
        self._in_a_row = 1 if now >= self._row_ends_at else self._in_a_row + 1
        admitted = self._in_a_row <= MOST_IN_A_ROW
        self._row_ends_at = inf if admitted else max(self._row_ends_at, now + PAUSE_SECONDS)
        return admitted

    def replied(self) -> None:
        """Record that the client has acknowledged or rejected a response."""
        if self._row_ends_at == inf:
            self._row_ends_at = self._monotonic() + PAUSE_SECONDS
