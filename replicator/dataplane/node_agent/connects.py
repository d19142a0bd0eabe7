"""Test connects, by which the agent learns whether this node reaches a remote cluster.

A request only selects one of the endpoints that the agent has listed in the ConfigMap. The token
travels unencrypted, so it must not suffice to have a node dial an address of the caller's choice.
"""

from collections.abc import Callable, Iterable, Mapping
from ipaddress import ip_address
from math import inf

from clusters.runtime.clock import Clock
from replicator.dataplane.node_agent.flows import Socket
from replicator.failover.probing.dialer import Dial, with_handshake
from replicator.failover.probing.result import Result

PATH = "/v1/connect"
FULL_HANDSHAKE = "full_handshake"
"""The query parameter that passes ``probes.full_handshake`` on."""
KEY = "connects-1.txt"
"""The ConfigMap entry with the permitted endpoints, one ``ADDRESS PORT`` on each line."""
_DIAL_SECONDS = 3.5
"""Allows for two retransmitted SYNs."""
_PAUSE_SECONDS = 5.0
_PORTS = range(1, 1 << 16)


def name(endpoint: Socket) -> str:
    """Return the text that stands for an endpoint in the entry and in a request."""
    return f"{endpoint[0]} {endpoint[1]}"


def encode(endpoints: Iterable[Socket]) -> bytes:
    """Return the ConfigMap entry."""
    return "".join(sorted({f"{name(endpoint)}\n" for endpoint in endpoints})).encode()


def decode(entry: bytes) -> dict[str, Socket]:
    """Return the permitted endpoints by their names, or raise ValueError."""
    sockets = {}
    for line in entry.decode().splitlines():
        address, port = line.split(" ")
        ip_address(address)
        if int(port) not in _PORTS:
            raise ValueError(f"{port} is not a port")
        sockets[line] = address, int(port)
    return sockets


class RefusedError(Exception):
    """The node agent does not make the requested connect."""


class Connects:
    """Connects to permitted endpoints on request, at a limited rate, and sends nothing."""

    def __init__(
        self, permitted: Callable[[], Mapping[str, Socket]], dial: Dial, clock: Clock
    ) -> None:
        self._permitted = permitted
        self._dial = dial
        self._clock = clock
        self._last_at = -inf

    async def connect(self, wanted: str, full_handshake: bool) -> Result:  # noqa: FBT001 - a callback
        """Connect to the endpoint with this name, or raise :class:`RefusedError`."""
        if (endpoint := self._permitted().get(wanted)) is None:
            raise RefusedError("the node agents' ConfigMap does not list this endpoint")
        if self._clock.monotonic() < self._last_at + _PAUSE_SECONDS:
            raise RefusedError(f"the last connect began less than {_PAUSE_SECONDS:g} s ago")
        self._last_at = self._clock.monotonic()
        dial = with_handshake(self._dial, full=full_handshake)
        return (await dial(*endpoint, _DIAL_SECONDS))[0]
