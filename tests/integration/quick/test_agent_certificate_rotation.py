"""Leaf, intermediate and root rotation in complete agents while endpoints change."""

import asyncio
from collections.abc import AsyncIterator
from itertools import count
from pathlib import Path

import pytest

from clusters.model import ServiceKey
from testbed.virtual.agent_harness import CLUSTERS
from testbed.virtual.tls_agent_harness import TlsAgentHarness
from tests.support.certificates import now
from tests.support.issuers import ISSUER_PROFILES, Issuer, trust

CART, LASTING = ServiceKey("shop", "cart"), "10.20.0.1"
RESTARTED = 5
"""The rotation at which mesa restarts with a journal signed by earlier keys."""


class Rotation:
    """Gives the agents certificates from an intermediate CA, and keeps their endpoints changing."""

    def __init__(self, agents: TlsAgentHarness) -> None:
        self._agents, self.rounds = agents, 0
        self.issuer = Issuer(ISSUER_PROFILES["SPIRE"]._replace(domain="prod"))
        for cluster in CLUSTERS:
            self.issuer.issue(agents.folder / cluster, cluster)

    async def churn(self) -> None:
        """Replace one endpoint in each cluster as soon as all have seen the previous change."""
        for number in count():
            wanted = [LASTING, f"10.20.{1 + number // 250}.{1 + number % 250}"]
            for cluster in CLUSTERS:
                self._agents.export(cluster, *wanted)
            await self._agents.until(lambda wanted=wanted: self._all_see(wanted))
            self.rounds += 1

    def _all_see(self, wanted: list[str]) -> bool:
        seen = []
        for cluster in self._agents.running:
            for remote in self._agents[cluster].agent.replica.remotes.values():
                seen.append([row.address for _, row in remote.index.visible(CART)])
                assert LASTING in seen[-1] or not self.rounds, "an endpoint was lost"
        return len(seen) == len(CLUSTERS) * (len(CLUSTERS) - 1) and all(s == wanted for s in seen)

    async def rotated(self) -> None:
        """Reload the TLS files and wait until changes replicate with them."""
        for cluster in CLUSTERS:
            assert self._agents[cluster].tls.check()
        await self.changed(3)

    async def changed(self, times: int) -> None:
        """Wait for ``times`` rounds of changes, the last signed with the current keys."""
        done = self.rounds
        await self._agents.until(
            lambda: self.rounds >= done + times and self._heads_use_current_keys()
        )

    def _heads_use_current_keys(self) -> bool:
        keys = {
            cluster: self._agents[cluster].agent.replica.own.signer.key_id for cluster in CLUSTERS
        }
        return all(
            remote.head is not None and remote.head.key_id == keys[remote.origin]
            for cluster in CLUSTERS
            for remote in self._agents[cluster].agent.replica.remotes.values()
        )


@pytest.fixture
async def tls_agents(tmp_path: Path) -> AsyncIterator[TlsAgentHarness]:
    async with TlsAgentHarness(tmp_path, dialer_now=now) as made:
        yield made
        await made.stop()


@pytest.mark.extended
@pytest.mark.covers("EC50", "EC62", "P39")
@pytest.mark.linux("listening on a reserved port")
async def test_rotating_leaf_intermediate_and_root_loses_no_endpoint(
    tls_agents: TlsAgentHarness,
) -> None:
    rotation = Rotation(tls_agents)
    await tls_agents.start_all()
    changes = asyncio.create_task(rotation.churn())
    await tls_agents.until(lambda: rotation.rounds)
    first = rotation.issuer
    second = Issuer(first.shape, first)
    last = Issuer(first.shape)
    for issuer in (first, second):
        for cluster in CLUSTERS:
            issuer.issue(tls_agents.folder / cluster, cluster)
        await rotation.rotated()
    for cluster in CLUSTERS:
        trust(tls_agents.folder / cluster, first, last)
    await rotation.rotated()
    for cluster in CLUSTERS:
        last.issue(tls_agents.folder / cluster, cluster, first, last)
    await rotation.rotated()
    for cluster in CLUSTERS:
        trust(tls_agents.folder / cluster, last)
    await rotation.rotated()
    assert not changes.done()
    changes.cancel()
    await asyncio.gather(changes, return_exceptions=True)
    assert {tls_agents[cluster].agent.replica.own.epoch for cluster in CLUSTERS} == {1}


@pytest.mark.slow
@pytest.mark.linux("listening on a reserved port")
async def test_ten_spire_key_rotations_and_a_restart_lose_no_endpoint(
    tls_agents: TlsAgentHarness,
) -> None:
    """Each certificate lasts an hour and has a new key."""
    rotation = Rotation(tls_agents)
    await tls_agents.start_all()
    changes = asyncio.create_task(rotation.churn())
    await tls_agents.until(lambda: rotation.rounds)
    for number in range(10):
        for cluster in CLUSTERS:
            rotation.issuer.issue(tls_agents.folder / cluster, cluster)
        if number == RESTARTED:
            await tls_agents.stop("mesa")
            await tls_agents.start("mesa")
        for cluster in CLUSTERS:
            tls_agents[cluster].tls.check()
        await rotation.changed(1)
        assert not any(tls_agents[cluster].views.status()["problems"] for cluster in CLUSTERS)
    assert not changes.done()
    changes.cancel()
    await asyncio.gather(changes, return_exceptions=True)
    assert {tls_agents[cluster].agent.replica.own.epoch for cluster in CLUSTERS} == {1}
