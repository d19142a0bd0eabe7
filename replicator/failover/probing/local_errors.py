"""Notices that the leader cannot send its probes to a cluster, for example for lack of sockets."""

from math import inf

from replicator.failover.probing.result import Result

_WINDOW_SECONDS = 10.0
_LASTING_WINDOWS = 3
"""A shortage during one burst of probes or connections is no fault."""
_SHARE = 0.25
"""With fewer errors, the remaining probes still find an outage in about the usual time."""
_IDLE_SECONDS = 60.0
"""The fault also ends if nothing is left to probe."""


class LocalErrors:
    """Detects that the leader keeps failing to send probes, for example for lack of sockets.

    It tracks the share of unsent probes in ten-second windows.
    """

    def __init__(self) -> None:
        self._window_began = -inf
        self._probes = self._errors = self._bad_windows = 0

    def record(self, result: Result, now: float) -> None:
        """Count a probe, and whether a local error kept it from being sent."""
        if now - self._window_began >= _WINDOW_SECONDS:
            is_bad = self._errors > _SHARE * self._probes
            self._bad_windows = self._bad_windows + 1 if is_bad else 0
            self._window_began = now
            self._probes = 0
            self._errors = 0
        self._probes += 1
        self._errors += result is Result.LOCAL_ERROR

    def are_lasting(self, now: float) -> bool:
        """Whether the leader has been unable to send many probes for long enough to report that."""
        return self._bad_windows >= _LASTING_WINDOWS and now - self._window_began < _IDLE_SECONDS
