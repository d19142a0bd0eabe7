"""Leaf, intermediate and root rotation in complete agents while endpoints change."""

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
"""The rotation at which mesa restarts with a journal signed by earlier keys."""


class TlsClusterset(World):
    """Agents with real TLS links and certificates from an intermediate CA."""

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

    async def churn(self) -> None:
        """Replace one endpoint in each cluster as soon as all have seen the previous change."""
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
        """Reload the TLS files and wait until changes replicate with them."""
        for cluster in CLUSTERS:
            assert self[cluster].tls.check()
        await self.changed(3)

    async def changed(self, times: int) -> None:
        """Wait for ``times`` rounds of changes, the last signed with the current keys."""
        done = self.rounds
        await self.until(lambda: self.rounds >= done + times and self._heads_use_current_keys())

    def _heads_use_current_keys(self) -> bool:
        keys = {cluster: self[cluster].agent.replica.own.signer.key_id for cluster in CLUSTERS}
        return all(
            remote.head is not None and remote.head.key_id == keys[remote.origin]
            for cluster in CLUSTERS
            for remote in self[cluster].agent.replica.remotes.values()
        )


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[TlsClusterset]:
    made = TlsClusterset(tmp_path)
    yield made
    for running in made.running.values():
        await running.end()


async def test_rotating_leaf_intermediate_and_root_loses_no_endpoint(world: TlsClusterset) -> None:
    await world.start_all()
    changes = asyncio.create_task(world.churn())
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


async def test_ten_spire_key_rotations_and_a_restart_lose_no_endpoint(
    world: TlsClusterset,
) -> None:
    """Each certificate lasts an hour and has a new key."""
    await world.start_all()
    changes = asyncio.create_task(world.churn())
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
