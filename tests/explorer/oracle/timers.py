"""Measures how long conditions have held, from one observation a second."""


class Timers:
    def __init__(self, clock):
        self._clock, self._previous, self._current = clock, {}, {}

    def next_round(self):
        """Forget the conditions that the last round did not observe."""
        self._previous, self._current = self._current, {}

    def held(self, *condition):
        """Observe a condition, and return for how many seconds it has held without a break."""
        now = self._clock.now
        self._current[condition] = since = self._previous.get(condition, now)
        return now - since

    def is_running(self, *condition):
        return condition in self._previous
