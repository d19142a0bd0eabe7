"""Limits how often one message is logged. No I/O."""

from collections.abc import Hashable

QUIET_SECONDS = 600.0
_LIMIT = 1024
"""Maximum number of keys that the log rate limiter tracks."""


class LogRateLimiter:
    """A log rate limiter that allows each key once every ten minutes.

    The number of keys is bounded, so peers cannot exhaust memory by causing distinct errors.
    """

    def __init__(self) -> None:
        self._logged_at: dict[Hashable, float] = {}

    def due(self, key: Hashable, now: float) -> bool:
        """Return whether the key may be logged at ``now`` (monotonic seconds); if so, record it."""
        last = self._logged_at.get(key)
        if last is not None and now - last < QUIET_SECONDS:
            return False
        self._logged_at.pop(key, None)
        if len(self._logged_at) >= _LIMIT:
            del self._logged_at[next(iter(self._logged_at))]
        self._logged_at[key] = now
        return True
