"""Limits how often a planned order closes the direct connections to one endpoint.

kube-proxy sends a reconnecting client elsewhere. A direct client chooses the address itself, and
may return because of a DNS cache, or because it never looks the address up again.

A planned closing of direct connections therefore starts 3 s later and runs up to three times, at
least 35 s apart. In an outage, the node agent refuses that client's stuck handshakes to the
unreachable endpoints for two minutes.
"""

from math import inf

_FIRST_SECONDS = 3.0
"""Allows an ingress controller to apply the route. Traefik waits for up to 2 s by default."""
_REPEAT_SECONDS = 35.0
"""Outlasts the 30 s for which a standard Corefile caches a name."""
_MAX_CLOSINGS = 3


class Repeats:
    """The closings of one order. Times are monotonic."""

    def __init__(self, arrived: float) -> None:
        self._first = 0, arrived + _FIRST_SECONDS
        self._by_address: dict[str, tuple[int, float]] = {}
        """The number of closings so far, and the earliest time of the next."""

    def next_at(self, address: str) -> float:
        """Return when an endpoint's connections may be closed; infinite after the last time."""
        closings, earliest = self._by_address.get(address, self._first)
        return earliest if closings < _MAX_CLOSINGS else inf

    def record(self, address: str, now: float) -> None:
        """Record that connections were closed. The steps of one closing count once."""
        closings, earliest = self._by_address.get(address, self._first)
        self._by_address[address] = closings + (now >= earliest), now + _REPEAT_SECONDS
