"""Runs whole agents in real time, with real TLS on loopback."""

import asyncio
import ssl
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from clusters.lease.steps import Answer
from clusters.lease.store import Contact
from replicator.gossip.transport.base import Admit, Dialer, Listener
from replicator.gossip.transport.certificate_authority import Authority, issue
from replicator.gossip.transport.dialer import TlsDialer
from replicator.gossip.transport.listener import TlsListener
from replicator.gossip.transport.overload.load import Load
from replicator.gossip.transport.pem import certificates_pem, key_pem
from testbed.kube.ports import free_ports
from testbed.virtual.agent_harness import CLUSTERS, AgentHarness, _cluster_of

_NO_CHECK_TIME = 0x200000
"""OpenSSL's ``X509_V_FLAG_NO_CHECK_TIME``."""


class TlsAgentHarness(AgentHarness):
    """Agents whose certificates, clocks and URLs a test changes."""

    host = "127.0.0.1"
    settling_seconds = 0

    def __init__(
        self,
        folder: Path,
        names: Sequence[str] = CLUSTERS,
        capsys: Any = None,
        *,
        pod_addresses: Mapping[str, str] | None = None,
        dialer_now: Callable[[], datetime] | None = None,
    ) -> None:
        """Give each cluster a port.

        With ``pod_addresses``, the agents have a loopback address each and share one port, as pods
        do. Their health addresses never answer. ``dialer_now`` replaces the agent's time in the
        explanation of a failed dial.
        """
        super().__init__(folder, names, capsys)
        self._pod_addresses, self._dialer_now = pod_addresses or {}, dialer_now
        clusters = list(self.ports)
        ports = free_ports(1) * len(clusters) if pod_addresses else free_ports(len(clusters))
        self.ports.update(zip(clusters, ports, strict=True))
        self.own_ports = dict(self.ports)
        """Where the agents listen. Their peers dial ``ports``."""
        self.undialled: set[tuple[str, str]] = set()
        """The directions in which the peer's URL leads to a closed port."""
        self.without_alerts: set[str] = set()
        """The agents that reject callers without a TLS alert."""
        self._closed_urls = {name: f"https://{self.host}:{free_ports(1)[0]}" for name in clusters}
        self._issued_at = self.now

    # Links

    def config(self, name: str) -> dict[str, Any]:
        config = super().config(name)
        for peer in config["peers"]:
            if (name, peer["cluster"]) in self.undialled:
                peer["url"] = self._closed_urls[peer["cluster"]]
        if address := self._pod_addresses.get(name):
            config["listen"] = f"{address}:{self.own_ports[_cluster_of(name)]}"
        return config

    def listener(self, name: str, admit: Admit, load: Load) -> Listener:
        if name in self.without_alerts:
            self.tls[name].state.server.sslobject_class = ssl.SSLObject
        host, port = self._pod_addresses.get(name, self.host), self.own_ports[_cluster_of(name)]
        return TlsListener(host, port, self.tls[name], admit=admit, load=load)

    def dialer(self, name: str) -> Dialer:
        def agent_now() -> datetime:
            return self.tls[name].now()  # A test may replace this function later.

        return TlsDialer(self.tls[name], self._dialer_now or agent_now)

    def contact(self, name: str) -> Contact:
        address = self._pod_addresses.get(name)
        return Contact(name, f"{address}:7481") if address else super().contact(name)

    async def _health(self, name: str) -> Answer | None:
        return None if self._pod_addresses else await super()._health(name)

    # Certificates and clocks

    def reissue(
        self, name: str, issuer: Authority, *also_trusted: Authority, days_from_now: float = 0
    ) -> None:
        """Give a cluster a new certificate that lasts ten days, and a new trust bundle."""
        self._issued_at += timedelta(seconds=2)
        pair = issue(issuer, name, [self.host], self._issued_at + timedelta(days_from_now), 10)
        (self.folder / name / "tls.crt").write_bytes(certificates_pem([pair.certificate]))
        (self.folder / name / "tls.key").write_bytes(key_pem(pair.key))
        self.trust(name, issuer, *also_trusted)

    def trust(self, name: str, *authorities: Authority) -> None:
        bundle = certificates_pem([authority.certificate for authority in authorities])
        (self.folder / name / "ca.crt").write_bytes(bundle)
        if name in self.running:
            self.tls[name].check()

    def set_clock(self, name: str, days: int) -> None:
        """Move a started agent's clock ``days`` from the real time.

        OpenSSL's clock cannot be moved. The real time therefore plays the wrong one, and an agent
        that is moved into the certificates' validity skips OpenSSL's check of dates.
        """
        tls, clock = self.tls[name], self.clocks[name]
        tls.now = lambda: datetime.now(UTC).replace(microsecond=0) + timedelta(days)
        clock.began_ns = self.clock.began_ns + days * 86400 * 10**9
        for context in (tls.state.server, tls.state.client):
            context.verify_flags |= _NO_CHECK_TIME if days else 0

    # Waiting

    def _peers(self) -> list[dict[str, Any]]:
        return [row for name in self.running for row in self[name].views.connections.peers()]

    async def _wait_started(self) -> None:
        """Wait until each agent has a link or a failed handshake with each peer."""

        def is_settled(row: Mapping[str, Any]) -> object:
            is_closed = row["last_error"] and row["url"] in self._closed_urls.values()
            return row["state"] == "connected" or row["handshake"] or is_closed

        await self.until(lambda: all(map(is_settled, self._peers())), 30)

    async def wait_linked(self) -> None:
        await self.until(lambda: all(row["state"] == "connected" for row in self._peers()), 30)

    async def run_client(self, client: Callable[..., Any], *arguments: Any) -> Any:
        return await asyncio.to_thread(client, *arguments)
