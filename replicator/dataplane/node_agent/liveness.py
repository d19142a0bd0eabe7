"""Decides whether open TCP connections still work, from their packets. It performs no I/O.

A test first only watches. It then prompts a few clients of each backend that showed nothing, to
learn their sequence numbers, and sends keepalives in their name. If those go unanswered, it does
the same for the backend's other connections. The first answer ends the test of a backend.

Steps are counted, not timed, so a node agent that gets no CPU takes longer but decides the same.

Only Linux servers were tested. If a server or firewall ignores the keepalives, idle connections
follow the verdict. Heavy loss can defeat the first test of a node's only, idle connection to a
cluster.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from replicator.dataplane.node_agent import packets
from replicator.dataplane.node_agent.flows import Flow, Socket
from replicator.dataplane.node_agent.packets import ACK, RST, SEQUENCES, SYN, Segment

_WATCH_SECONDS = 0.1
_ROUND_SECONDS = 0.255
"""Linux answers once in 0.5 s, so every second round is a new chance."""
_SAMPLE = 4
_OTHER_ROUNDS = 3
_PROMPTS = 4
_MAX_CONNECTIONS = 4_000
"""Bounds the memory and the duration of a test. The next test takes the remaining connections."""
_BATCH = 100
_NEAR = (1, 2)
_FAR = (1, 1 << 12, 1 << 17, 1 << 22)
"""How far keepalives lie back, in the first round and later.

A server that missed data answers only those before the gap. The offsets vary because conntrack
shortens the timeout of a connection that repeats one packet.
"""


class Liveness(Enum):
    """The result for one connection."""

    ANSWERS = auto()
    """The backend answered on this connection or on another."""
    SILENT = auto()
    """The backend did not answer, or the client no longer has the connection."""
    UNKNOWN = auto()
    """The test was incomplete."""


@dataclass(slots=True)
class _Connection:
    flow: Flow
    due: float
    rounds: int
    sent: int = 0
    prompts: int = 0
    client: Segment | None = None
    """The client's latest packet."""
    received: int = 0
    """The acknowledgement in its first packet."""
    forgotten: bool = False
    """The client answered a prompt with a reset, as it does after its own timeout."""


class LivenessTest:
    """One test of established connections. Times are seconds since it began to watch."""

    def __init__(self, flows: Sequence[Flow], chances: int) -> None:
        """``chances`` is how often the server of a sampled connection can answer."""
        self._flows = flows
        self._answering: set[Socket] = set()
        self._silent: set[Flow] = set()
        self._open: dict[Flow, _Connection] = {}
        counts = Counter[Socket]()
        start = _WATCH_SECONDS
        for flow in flows[:_MAX_CONNECTIONS]:
            counts[flow.backend] += 1
            if counts[flow.backend] <= _SAMPLE:
                self._open[flow] = _Connection(flow, start, 2 * chances - 1)
            else:
                self._open[flow] = _Connection(flow, start + _ROUND_SECONDS, _OTHER_ROUNDS)
        self.backends = frozenset(counts)
        self._clients = {
            (flow.client, flow.frontend): connection for flow, connection in self._open.items()
        }
        self._servers = {
            (flow.backend, flow.source): connection for flow, connection in self._open.items()
        }

    @property
    def done(self) -> bool:
        """Whether no connection has a step left."""
        return not self._open

    def flow_to_server(self, segment: Segment) -> Flow | None:
        """Return the connection of a keepalive, or None for a prompt."""
        connection = self._servers.get((segment.receiver, segment.sender))
        return connection.flow if connection else None

    def observe(self, segment: Segment) -> None:
        """Take a packet as it entered the node, before any translation."""
        ends = segment.sender, segment.receiver
        if segment.flags == RST and (connection := self._clients.get(ends)):
            connection.forgotten = True
        if segment.flags & (SYN | RST | ACK) != ACK:
            return
        if connection := self._clients.get(ends):
            if connection.client is None:
                connection.received = segment.ack
                connection.due = 0.0 if connection.prompts else connection.due
            connection.client = segment
        elif (connection := self._servers.get(ends)) and connection.client:
            # A server that cannot hear the client only repeats what the client already has.
            is_new = (segment.seq - connection.received) % SEQUENCES < SEQUENCES // 2
            if is_new:
                self._answering.add(connection.flow.backend)

    def advance(self, now: float, send: Callable[[Segment], bool]) -> bool:
        """Take some of the steps that are due, and return whether more are due.

        All packets up to ``now`` must have been observed. ``send`` returns False if this node
        refused a packet.
        """
        due = [connection for connection in self._open.values() if connection.due <= now]
        for connection in due[:_BATCH]:
            connection.due = now + _ROUND_SECONDS
            if connection.flow.backend in self._answering or not self._step(connection, send):
                del self._open[connection.flow]
        return len(due) > _BATCH

    def _step(self, connection: _Connection, send: Callable[[Segment], bool]) -> bool:
        """Return whether the connection's test continues."""
        if connection.client is None:
            connection.prompts += 1
            if connection.prompts <= _PROMPTS:
                send(packets.client_prompt(connection.flow))  # A busy client also sends by itself.
            elif connection.forgotten:
                self._silent.add(connection.flow)
            return connection.prompts <= _PROMPTS
        if connection.sent == connection.rounds:
            self._silent.add(connection.flow)
            return False
        offsets = _FAR if connection.sent else _NEAR
        connection.sent += 1
        return all(map(send, packets.keepalives(connection.flow, connection.client, offsets)))

    def abandon(self) -> None:
        """End the test because packets may have been missed. Only answers still count."""
        self._open.clear()
        self._silent.clear()

    def results(self) -> dict[Flow, Liveness]:
        """Return the result of every connection."""
        verdicts = dict.fromkeys(self._flows, Liveness.UNKNOWN)
        verdicts |= dict.fromkeys(self._silent, Liveness.SILENT)
        return verdicts | {
            flow: Liveness.ANSWERS for flow in verdicts if flow.backend in self._answering
        }
