"""Whole agents with real TLS, whose certificates a test replaces."""

from __future__ import annotations

from itertools import count
from pathlib import Path

from clusters.model import ServiceKey
from replicator.transport.dialer import TlsDialer
from replicator.transport.listener import TlsListener
from testbed.kube.ports import free_ports
from testbed.virtual.agent_harness import CLUSTERS, AgentHarness
from tests.support.certificates import now
from tests.support.issuers import ISSUER_PROFILES, Issuer

CART, LASTING = ServiceKey("shop", "cart"), "10.20.0.1"


class TlsClusterset(AgentHarness):
    """Agents with real TLS links and certificates from an intermediate CA."""

    host = "127.0.0.1"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.issuer = Issuer(ISSUER_PROFILES["SPIRE"]._replace(domain="prod"))
        self.rounds = 0
        for cluster in CLUSTERS:
            self.issuer.issue(folder / cluster, cluster)
            self.ports[cluster] = free_ports(1)[0]

    def listener(self, name, admit, load):
        return TlsListener(self.host, self.ports[name], self.tls[name], admit=admit, load=load)

    def dialer(self, name):
        return TlsDialer(self.tls[name], now)

    async def churn(self) -> None:
        """Replace one endpoint in each cluster as soon as all have seen the previous change."""
        for number in count():
            wanted = [LASTING, f"10.20.{1 + number // 250}.{1 + number % 250}"]
            for cluster in CLUSTERS:
                self.export(cluster, *wanted)
            await self.until(lambda wanted=wanted: self._all_see(wanted))  # type: ignore[misc]
            self.rounds += 1

    def _all_see(self, wanted: list[str]) -> bool:
        seen = []
        for cluster in self.running:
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
