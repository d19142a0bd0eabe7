"""Estimates how long a relay held a head before this agent received it.

The first head that a relay delivers after startup or a silence can be of any age, and another relay
may follow with a slightly newer one. Only their issue times show that the origin is silent. These
depend on the origin's clock, so they are used only in reports, and only until they have advanced
far enough to prove that the origin is alive.
"""

_PROOF_NS = 25 * 10**9
"""More than two renewals, which exceeds the difference between the heads of connected relays."""


class RelayDelay:
    """The age on arrival of one origin's latest relayed head."""

    def __init__(self) -> None:
        self.seconds = 0.0
        """0 once the origin is known to be alive."""
        self._first_issued_at = 0

    def note(self, issued_at: int, wall_ns: int, *, after_silence: bool) -> None:
        """Record a head that a relay delivered at ``wall_ns``."""
        if after_silence:
            self._first_issued_at = issued_at
        is_alive = abs(issued_at - self._first_issued_at) >= _PROOF_NS
        self.seconds = 0.0 if is_alive else max(0, wall_ns - issued_at) * 1e-9
