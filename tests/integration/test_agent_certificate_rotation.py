"""Leaf, issuing authority and root change under whole agents over TLS, while services change."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from itertools import count
from pathlib import Path

import pytest

from clusters.model import ServiceKey
from replicator.agent.build import Parts
from replicator.protocol.identity import PeerIdentity
from replicator.transport.base import Dialer, Listener
from replicator.transport.dialer import TlsDialer
from replicator.transport.listener import TlsListener
from testbed.kube.ports import free_ports
from tests.integration.world import CLUSTERS, World
from tests.support.certificates import now
from tests.support.issuers import SHAPES, Issuer, trust

CART, LASTING = ServiceKey("shop", "cart"), "10.20.0.1"
RESTARTED = 5
"""The rotation at which an agent comes back with what it had stored under former keys."""


class TlsWorld(World):
    """The same over real links, with certificates of an authority below a root."""

    host = "127.0.0.1"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.issuer = Issuer(SHAPES["SPIRE"]._replace(domain="prod"))
        self.rounds = 0
        for cluster in CLUSTERS:
            self.issuer.issue(folder / cluster, cluster)
            self._ports[cluster] = free_ports(1)[0]

    def links(self, parts: Parts, identity: PeerIdentity) -> tuple[Listener, Dialer]:
        port, admit = self._ports[identity.cluster], parts.agent.links.admit
        return TlsListener(self.host, port, parts.tls, admit=admit), TlsDialer(parts.tls, now)

    async def change_for_ever(self) -> None:
        """Exchange one endpoint of each cluster as soon as all have seen the last one."""
        for number in count():
            wanted = [LASTING, f"10.20.{1 + number // 250}.{1 + number % 250}"]
            for cluster in CLUSTERS:
                self.write(cluster, *wanted)
            await self.until(lambda wanted=wanted: self._all_see(wanted))  # type: ignore[misc]
            self.rounds += 1

    def _all_see(self, wanted: list[str]) -> bool:
        seen = []
        for cluster in CLUSTERS:
            for remote in self[cluster].agent.replica.remotes.values():
                seen.append([row.address for _, row in remote.index.visible(CART)])
                assert LASTING in seen[-1] or not self.rounds, "an endpoint was lost"
        return len(seen) == len(CLUSTERS) * (len(CLUSTERS) - 1) and all(s == wanted for s in seen)

    async def rotated(self) -> None:
        """Have new files served, and wait until changes went round under them."""
        for cluster in CLUSTERS:
            assert self[cluster].tls.check()
        await self.changed(3)

    async def changed(self, times: int) -> None:
        """Wait until changes went round so often, and the last under the present keys."""
        done = self.rounds
        await self.until(lambda: self.rounds >= done + times and self._signed_anew())

    def _signed_anew(self) -> bool:
        """Whether everybody holds a head of everybody's present key."""
        keys = {cluster: self[cluster].agent.replica.own.signer.key_id for cluster in CLUSTERS}
        return all(
            remote.head is not None and remote.head.key_id == keys[remote.origin]
            for cluster in CLUSTERS
            for remote in self[cluster].agent.replica.remotes.values()
        )


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[TlsWorld]:
    made = TlsWorld(tmp_path)
    yield made
    for running in made.running.values():
        await running.end()


async def test_leaf_issuing_authority_and_root_rotate_under_steady_changes(world: TlsWorld) -> None:
    await world.start_all()
    changes = asyncio.create_task(world.change_for_ever())
    await world.until(lambda: world.rounds)
    first = world.issuer
    second = Issuer(first.shape, first)
    last = Issuer(first.shape)
    for issuer in (first, second):
        for cluster in CLUSTERS:
            issuer.issue(world.folder / cluster, cluster)
        await world.rotated()
    for cluster in CLUSTERS:
        trust(world.folder / cluster, first, last)
    await world.rotated()
    for cluster in CLUSTERS:
        last.issue(world.folder / cluster, cluster, first, last)
    await world.rotated()
    for cluster in CLUSTERS:
        trust(world.folder / cluster, last)
    await world.rotated()
    assert not changes.done()
    changes.cancel()
    await asyncio.gather(changes, return_exceptions=True)
    assert {world[cluster].agent.replica.own.epoch for cluster in CLUSTERS} == {1}


async def test_ten_keys_in_a_row_as_spire_issues_them_lose_nothing_also_over_a_restart(
    world: TlsWorld,
) -> None:
    """Certificates for an hour, each with a key of its own, of which nobody has to be told."""
    await world.start_all()
    changes = asyncio.create_task(world.change_for_ever())
    await world.until(lambda: world.rounds)
    for number in range(10):
        for cluster in CLUSTERS:
            world.issuer.issue(world.folder / cluster, cluster)
        if number == RESTARTED:
            await world.running["mesa"].end()
            await world.start("mesa")
        for cluster in CLUSTERS:
            world[cluster].tls.check()
        await world.changed(1)
        assert not any(world[cluster].views.status()["problems"] for cluster in CLUSTERS)
    assert not changes.done()
    changes.cancel()
    await asyncio.gather(changes, return_exceptions=True)
    assert {world[cluster].agent.replica.own.epoch for cluster in CLUSTERS} == {1}
