"""Tests the path to each linked peer with full-size packets, again and again.

A black hole is a path on which every exchange in full-size segments stalls while every exchange in
small ones completes. Packet loss and a busy peer affect both kinds alike.

Links between agents survive a black hole, because their TCP segments have at most 1,140 bytes, and
536 after a stall. The agents test that path on a separate connection, without ICMP, which also
notices a repair.

Links always use small TCP segments. A link that shrank them only after a stall would first lose 10
s of updates.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from math import inf
from typing import Protocol

import structlog

from clusters.runtime.clock import Clock
from replicator.config import Peer
from replicator.dataplane.mtu.path_test import Outcome
from replicator.formats.mtu import MtuRow
from replicator.gossip.transport.segments import SMALLEST_SEGMENT, Exchange

REST_SECONDS = 280.0
"""The interval on a path that has passed. It leaves time to confirm a stall within five minutes."""
_RETEST_SECONDS = 5.0
"""The interval in a black hole. After a test without a result, it doubles up to the rest."""
_ROUNDS = 2
_PAIRS = 3
_log = structlog.get_logger()


class PaddingDialer(Protocol):
    """The part of the TLS dialer that the test uses."""

    narrow: set[str]

    async def exchange_padding(self, url: str, rtt: float, segment: int | None) -> Exchange:
        """Exchange padding with the agent at ``url``, in full-size segments for None."""
        ...


class PeerPaths:
    """The black holes on the paths to linked peers."""

    def __init__(self, round_trips: Callable[[], Mapping[str, float]], clock: Clock) -> None:
        """``round_trips`` returns the round-trip time of each cluster that has a link."""
        self._round_trips = round_trips
        self._clock = clock
        self._holes: dict[str, MtuRow] = {}
        self._wanted: set[str] = set()

    def rows(self) -> Iterator[MtuRow]:
        """Yield the black holes for the status document. A lost link has a finding of its own."""
        linked = self._round_trips()
        return (row for cluster, row in sorted(self._holes.items()) if cluster in linked)

    async def run(self, peers: Iterable[Peer], dialer: PaddingDialer) -> None:
        """Test until cancelled."""
        async with asyncio.TaskGroup() as group:
            for peer in peers:
                group.create_task(self._watch(peer, dialer))

    def start_again(self, cluster: str) -> None:
        """End the rest of the path to a peer."""
        self._wanted.add(cluster)

    async def _watch(self, peer: Peer, dialer: PaddingDialer) -> None:
        due_at = -inf
        retry = _RETEST_SECONDS
        while True:
            await self._clock.sleep(_RETEST_SECONDS)
            now = self._clock.monotonic()
            rtt = self._round_trips().get(peer.cluster)
            if peer.cluster in self._wanted:
                self._wanted.remove(peer.cluster)
                due_at = now
                retry = _RETEST_SECONDS
            if rtt is None or now < due_at:
                continue
            first = await dialer.exchange_padding(peer.url, rtt, None)
            await self._judge(peer, dialer, rtt, first)
            if first is Exchange.COMPLETED:
                due_at = now + REST_SECONDS
                retry = _RETEST_SECONDS
            elif peer.cluster not in self._holes:
                due_at = now + retry
                retry = min(2 * retry, REST_SECONDS)

    async def _judge(self, peer: Peer, dialer: PaddingDialer, rtt: float, first: Exchange) -> None:
        cluster = peer.cluster
        if first is not Exchange.STALLED:
            dialer.narrow.discard(cluster)
            if self._holes.pop(cluster, None):
                _log.info("link_mtu_changed", peer=cluster, black_hole=False)
        elif cluster not in self._holes and await _depends_on_size(peer.url, dialer, rtt):
            dialer.narrow.add(cluster)
            _log.warning("link_mtu_changed", peer=cluster, black_hole=True)
            self._holes[cluster] = {
                "cluster": cluster,
                "path": "link",
                "since": str(self._clock.wall_ns()),
                "address": peer.url,
                "node": None,
                "result": Outcome.BLACK_HOLE.value,
                "size": None,
                "passes": None,
                "detail": "",
            }


async def _depends_on_size(url: str, dialer: PaddingDialer, rtt: float) -> bool:
    segments = [None] * _PAIRS + [SMALLEST_SEGMENT] * _PAIRS
    expected = [Exchange.STALLED] * _PAIRS + [Exchange.COMPLETED] * _PAIRS
    for _ in range(_ROUNDS):
        outcomes = await asyncio.gather(
            *(dialer.exchange_padding(url, rtt, segment) for segment in segments)
        )
        if outcomes != expected:
            return False
    return True
