"""Connects the MTU tests to an agent."""

import asyncio
from collections.abc import Callable, Iterable
from random import Random

from clusters.runtime.clock import Clock
from replicator.agent.links import Links
from replicator.config import Peer
from replicator.dataplane.mtu.echo import Packets
from replicator.dataplane.mtu.path_test import Outcome
from replicator.dataplane.mtu.peer_paths import PeerPaths
from replicator.dataplane.mtu.pod_paths import PodPaths
from replicator.failover.controllers.probe_source import ReportingSource
from replicator.failover.controllers.router import Router
from replicator.failover.probing.prober import Scope
from replicator.formats.mtu import MtuRow
from replicator.gossip.transport.base import Dialer
from replicator.gossip.transport.dialer import TlsDialer

_LINK_POLL_SECONDS = 2.0


class MtuTests:
    """The tests of the paths to peers and, with ``packets``, to their pods."""

    def __init__(
        self,
        links: Links,
        router: Router,
        scope: Callable[[], Scope],
        packets: Packets | None,
        clock: Clock,
        instance: str,
        *,
        is_failing_over: Callable[[], bool] = lambda: False,
    ) -> None:
        def current() -> Scope:
            # Opt-outs are unknown until the local Services are listed.
            return scope() if router.inventory.listed else Scope("the agent is starting")

        self.packets = packets
        self._links = links
        self._clock = clock
        self._peers = PeerPaths(links.round_trips, clock)
        rng = Random(instance)  # noqa: S311 - it only chooses endpoints
        targets = ReportingSource(router)
        self._pods: PodPaths | None = None
        if packets is not None:
            self._pods = PodPaths(
                targets, current, packets, clock, rng, is_failing_over=is_failing_over
            )

    def rows(self) -> list[MtuRow]:
        """Return the results for the status document."""
        return [*(self._pods.rows() if self._pods else ()), *self._peers.rows()]

    def untestable(self) -> set[str]:
        """Return the clusters whose pods give the periodic tests no result, as without ICMP."""
        rows = self._pods.rows() if self._pods else ()
        return {row["cluster"] for row in rows if row["result"] == Outcome.UNKNOWN}

    def start_again(self, cluster: str) -> None:
        """Test the paths to a cluster soon, even if they have passed."""
        self._peers.start_again(cluster)
        if self._pods is not None:
            self._pods.start_again(cluster)

    async def _follow_links(self) -> None:
        """Start again after each new link, because the route to its cluster may have changed."""
        links: dict[int, str] = {}
        while True:
            await self._clock.sleep(_LINK_POLL_SECONDS)
            before = links
            links = self._links.clusters_by_link()
            for number in links.keys() - before.keys():
                self.start_again(links[number])

    async def run(self, peers: Iterable[Peer], dialer: Dialer) -> None:
        """Test until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow_links())
            if self._pods is not None:
                group.create_task(self._pods.run())
            if isinstance(dialer, TlsDialer):  # Links in memory have no packets.
                group.create_task(self._peers.run(peers, dialer))
