"""Tests whether full-size packets reach one endpoint.

The full size is what a TCP connection to the endpoint would send, so MSS clamping and working path
MTU discovery are not faults. A black hole needs answers to small packets and none to 21 full-size
ones in between them, which random loss does not produce.

The chart's NetworkPolicy admits only the UDP packet, not the ping. Linux limits the rate of its
ICMP replies, so ``explain --probe`` and the retest of a black hole try again after 6 s if they
cannot tell.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from clusters.model import Endpoint
from replicator.dataplane.mtu.echo import Method, Packets, Reply
from replicator.formats.mtu import MtuResult

RETRY_SECONDS = 6.0
"""Linux saves up six ICMP errors for each client, at one a second. A test can use them all."""
_NO_ANSWER = "pings get no answer"
_FORBIDDEN = "net.ipv4.ping_group_range does not let the agent send pings"
_CONNECT_SECONDS = 3.5
_ROUND_SECONDS = 0.15
_EMPTY = 0
_FULL_PER_ROUND = 3
_ROUNDS = 5
_ANSWERED_ROUNDS = 3
_COMMON_MTUS = (8900, 8500, 4000, 1500, 1480, 1460, 1450, 1440, 1420, 1400, 1380, 1350, 1300, 1280)
_SMALL_MTUS = (1200, 1100, 1000, 576)
_FILTERED_BELOW = 1100
"""Some firewalls drop pings above 1,024 bytes by policy, while TCP passes at full size."""
_DISCOVERIES = 4
"""The most reductions of the path MTU that one test follows."""


class Outcome(StrEnum):
    """The conclusion of a test."""

    OK = "ok"
    BLACK_HOLE = "black_hole"
    OUTBOUND_OK = "outbound_ok"
    """Full-size packets arrive, and the way back could not be tested."""
    UNKNOWN = "unknown"
    NOT_CONNECTED = "not_connected"


@dataclass(frozen=True, slots=True)
class Measurement:
    """The result of a test. Sizes are those of IP packets, in bytes."""

    outcome: Outcome
    size: int | None = None
    passes: int | None = None
    """In a black hole, the largest size that was answered."""
    detail: str = ""
    """Why the test could not tell."""

    def to_json(self, cluster: str, endpoint: Endpoint) -> MtuResult:
        """Return the result of a test of ``endpoint`` as the API shows it."""
        return {
            "cluster": cluster,
            "address": endpoint.address,
            "node": endpoint.node,
            "result": self.outcome.value,
            "size": self.size,
            "passes": self.passes,
            "detail": self.detail,
        }


async def measure(packets: Packets, address: str, port: int) -> Measurement:
    """Test the path to an endpoint that may be probed. Its server receives no data."""
    connection = await packets.negotiate(address, port, _CONNECT_SECONDS)
    if connection is None:
        return Measurement(Outcome.NOT_CONNECTED, detail="the TCP connection failed")
    patience = 0.5 + 1.5 * connection.rtt
    ping = await _Test(packets, Method.PING, address, patience).run(connection.size)
    if ping.outcome is Outcome.BLACK_HOLE and (ping.passes or 0) < _FILTERED_BELOW:
        ping = Measurement(Outcome.UNKNOWN, ping.size, detail="a firewall seems to drop long pings")
    if ping.outcome is not Outcome.UNKNOWN:
        return ping
    udp = await _Test(packets, Method.UDP, address, patience).run(connection.size)
    if udp.outcome is Outcome.OK:
        return replace(udp, outcome=Outcome.OUTBOUND_OK, detail=ping.detail)
    if udp.outcome is Outcome.BLACK_HOLE:
        return udp
    if udp.detail in {_NO_ANSWER, _FORBIDDEN, ping.detail}:
        return ping
    return replace(ping, detail=f"{ping.detail}; over UDP, {udp.detail}")


@dataclass(frozen=True, slots=True)
class _Test:
    packets: Packets
    method: Method
    address: str
    patience: float

    async def run(self, size: int) -> Measurement:
        # For UDP, the answer to an empty datagram also shows that no server has the port.
        replies = await self._send([[_EMPTY]]) or await self._send([[_EMPTY]] * 2)
        if (_EMPTY, Reply.FORBIDDEN) in replies:
            return Measurement(Outcome.UNKNOWN, size, detail=_FORBIDDEN)
        if not replies:
            return Measurement(Outcome.UNKNOWN, size, detail=_NO_ANSWER)
        for _ in range(_DISCOVERIES):
            size = min(size, self.packets.known_mtu(self.address))
            if measurement := await self._at(size):
                return measurement
        return Measurement(Outcome.UNKNOWN, size, detail="the path MTU keeps changing")

    async def _at(self, size: int) -> Measurement | None:
        """Test one size. Return None if path MTU discovery has lowered it."""
        # Large packets go first, so that a limit on the rate of replies affects the small ones.
        full = [size] * _FULL_PER_ROUND
        ladder = [mtu for mtu in (*_COMMON_MTUS, *_SMALL_MTUS) if mtu < size]
        passed: list[int] = []
        for rounds in ([[size]], [[*full, _EMPTY]] * _ROUNDS, [[*full, *ladder]] * 2):
            replies = await self._send(rounds)
            if (size, Reply.TOO_BIG) in replies:
                return None
            if (size, Reply.ANSWERED) in replies:
                return Measurement(Outcome.OK, size)
            if (size, Reply.FRAGMENTED) in replies:
                why = "replies return in fragments, so the way back has a smaller MTU"
                return Measurement(Outcome.OUTBOUND_OK, size, detail=why)
            passed += [mtu for mtu, reply in replies if reply is not Reply.FORBIDDEN]
        if passed.count(_EMPTY) < _ANSWERED_ROUNDS:
            return Measurement(Outcome.UNKNOWN, size, detail="too many small packets are lost")
        return Measurement(Outcome.BLACK_HOLE, size, max(passed) or None)

    async def _send(self, rounds: Sequence[Sequence[int]]) -> list[tuple[int, Reply]]:
        """Send packets of these sizes in spaced rounds, and return those that were not lost."""
        sent = []
        async with asyncio.TaskGroup() as group:
            for number, sizes in enumerate(rounds):
                await asyncio.sleep(_ROUND_SECONDS if number else 0)
                for size in sizes:
                    sending = self.packets.send(self.method, self.address, size, self.patience)
                    sent.append((size, group.create_task(sending)))
        return [(size, task.result()) for size, task in sent if task.result() is not Reply.LOST]
