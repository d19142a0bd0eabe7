"""Rate-limits TLS handshakes while CPU use is high.

Before the handshake only the source address is known, and NAT makes it differ from a peer's
configured URL. Addresses from which a peer has authenticated are therefore exempt. Other addresses
share a small budget, so that a peer with a new address can still connect.

Each cluster's last eight authenticated addresses stay exempt until the agent restarts, and with
them every client that shares one through SNAT.
"""

from collections import Counter, deque

LIMIT_FROM = 0.8
"""Share of one core at which the limit applies. Handshakes cost CPU time and fill no queue."""
PER_SECOND = 64
PER_ADDRESS_PER_SECOND = 4
ADDRESSES_PER_CLUSTER = 8


class HandshakeBudget:
    """Decides which connections may start a TLS handshake."""

    def __init__(self) -> None:
        self._peers: dict[str, deque[str]] = {}
        self._exempt: set[str] = set()
        self._second = 0
        self._started = Counter[str]()

    def authenticated(self, cluster: str, address: str) -> None:
        """Exempt an address. A cluster can displace only its own least recently used address."""
        recent = self._peers.setdefault(cluster, deque(maxlen=ADDRESSES_PER_CLUSTER))
        if address in recent:
            recent.remove(address)
        recent.append(address)
        self._exempt = set().union(*self._peers.values())

    def take(self, address: str, cpu: float, now: float) -> bool:
        """Return whether a handshake may start, and charge it to the budget if one applies."""
        if cpu < LIMIT_FROM or address in self._exempt:
            return True
        if int(now) != self._second:
            self._second = int(now)
            self._started = Counter()
        if self._started[address] >= PER_ADDRESS_PER_SECOND or self._started.total() >= PER_SECOND:
            return False
        self._started[address] += 1
        return True
