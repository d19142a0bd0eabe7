"""Tests the path to each linked peer with full-size packets, again and again.

A black hole is a path on which every exchange in full-size segments stalls while every exchange in
small ones completes. Packet loss and a busy peer affect both kinds alike.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Protocol

import structlog

from clusters.clock import Clock
from replicator.api.schema.mtu import MtuRow
from replicator.config import Peer
from replicator.mtu.path_test import Outcome
from replicator.transport.segments import SMALLEST_SEGMENT, Exchange

INTERVAL_SECONDS = 20.0
_RETEST_SECONDS = 5.0
"""The interval while there is no link or a black hole."""
_ROUNDS, _PAIRS = 2, 3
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
        self._round_trips, self._clock = round_trips, clock
        self._holes: dict[str, MtuRow] = {}

    def rows(self) -> Iterator[MtuRow]:
        """Yield the black holes for the status document. A lost link has a finding of its own."""
        linked = self._round_trips()
        return (row for cluster, row in sorted(self._holes.items()) if cluster in linked)

    async def run(self, peers: Iterable[Peer], dialer: PaddingDialer) -> None:
        """Test until cancelled."""
        async with asyncio.TaskGroup() as group:
            for peer in peers:
                group.create_task(self._watch(peer, dialer))

    async def _watch(self, peer: Peer, dialer: PaddingDialer) -> None:
        rtt = None
        while True:
            healthy = rtt is not None and peer.cluster not in self._holes
            await self._clock.sleep(INTERVAL_SECONDS if healthy else _RETEST_SECONDS)
            if (rtt := self._round_trips().get(peer.cluster)) is not None:
                await self._test(peer, dialer, rtt)

    async def _test(self, peer: Peer, dialer: PaddingDialer, rtt: float) -> None:
        cluster = peer.cluster
        first = await dialer.exchange_padding(peer.url, rtt, None)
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
        found = await asyncio.gather(*(dialer.exchange_padding(url, rtt, one) for one in segments))
        if found != expected:
            return False
    return True
