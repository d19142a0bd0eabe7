"""Decides how many consecutive failures an outage needs on a path that loses packets.

Ten probes in a row are rarely lost on a clean path, but often when three in four are. This estimate
must be ready within the few seconds that a verdict takes, so it is rougher than ``packet_loss``.

Above about 30% loss, a verdict needs more than ten timeouts in a row, up to 40.
"""

from collections import deque
from math import ceil, log

from replicator.failover.probing.levels import OUTAGE_FAILURES

MOST_FAILURES = 40
"""Meets about :data:`CHANCE` at 75% loss. A worse path may as well count as dead."""
CHANCE = 1e-5
"""The probability with which packet loss alone may give the required run of failures."""
_WINDOW_SECONDS = 5.0
_WINDOW_ANSWERS = 64
"""About as long as a verdict takes, so that past loss does not delay one. Empirical."""
_LEAST_RETRIES = 3
"""One or two pods that answer late are no evidence of a lossy path. Empirical."""
_CLEAN_ANSWERS = 6
"""On a path that loses half of its packets, such a run of prompt answers has odds of 2%."""


class ShortTermLoss:
    """Estimates short-term packet loss, so that lost probes are not taken for an outage.

    It counts the unanswered probes of pods that then accepted one. Dead pods never accept, so they
    do not raise the estimate, which would delay marking other dead pods down.
    """

    def __init__(self) -> None:
        self._answers: deque[tuple[float, int]] = deque(maxlen=_WINDOW_ANSWERS)
        self._last_lossy: str | None = None
        self._clean_elsewhere: deque[float] = deque(maxlen=_CLEAN_ANSWERS)

    def answered(self, now: float, missed: int, namespace: str) -> None:
        """Record a successful probe, and how many probes its pod had ``missed`` before it."""
        self._answers.append((now, missed if missed < OUTAGE_FAILURES else 0))
        if namespace != self._last_lossy and missed > 0:
            self._last_lossy = namespace
            self._clean_elsewhere.clear()
        elif namespace != self._last_lossy:
            self._clean_elsewhere.append(now)

    def lossy_namespace(self, now: float) -> str | None:
        """Return the only namespace that loses probes, if others have just answered promptly."""
        clean = self._clean_elsewhere
        is_confined = len(clean) == _CLEAN_ANSWERS and now - clean[0] < _WINDOW_SECONDS
        return self._last_lossy if is_confined else None

    def required_failures(self, now: float, known_share: float) -> int:
        """Return how many consecutive probe failures are too many to be packet loss.

        ``known_share`` is the loss that ``packet_loss`` has measured, from 0 to 1.
        """
        answers = self._answers
        while answers and answers[0][0] < now - _WINDOW_SECONDS:
            answers.popleft()
        runs = [missed for _, missed in answers if missed > 0]
        share = sum(runs) / (sum(runs) + len(answers)) if len(runs) >= _LEAST_RETRIES else 0.0
        if not 0 < (share := max(share, known_share)) < 1:
            return MOST_FAILURES if share else OUTAGE_FAILURES
        return max(OUTAGE_FAILURES, min(ceil(log(CHANCE) / log(share)), MOST_FAILURES))
