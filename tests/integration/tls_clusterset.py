"""Whole agents with real TLS on loopback, whose certificates, clocks and URLs a test changes."""

from __future__ import annotations

import asyncio
import json
import ssl
from datetime import timedelta

from structlog.testing import capture_logs

from replicator.transport.certificate_authority import issue
from replicator.transport.dialer import TlsDialer
from replicator.transport.listener import TlsListener
from replicator.transport.pem import certificates_pem
from testbed.kube.ports import free_ports
from testbed.virtual.agent_harness import CLUSTERS, AgentHarness
from tests.replicator.cli.command import run
from tests.support import certificates

_NO_CHECK_TIME = 0x200000
"""OpenSSL's ``X509_V_FLAG_NO_CHECK_TIME``."""


class LoopbackClusterset(AgentHarness):
    host = "127.0.0.1"

    def __init__(self, folder, capsys, names=CLUSTERS):
        super().__init__(folder, names)
        self._capsys = capsys
        self.ports.update(zip(names, free_ports(len(names)), strict=True))
        self.own_ports = dict(self.ports)
        """Where the agents listen. Their peers dial ``ports``."""
        self.undialled: set[tuple[str, str]] = set()
        """The directions in which the peer's URL leads to a closed port."""
        self.without_alerts: set[str] = set()
        """The agents that reject callers silently, as release 1.5 does."""
        self._closed_urls = {name: f"https://{self.host}:{free_ports(1)[0]}" for name in names}
        self._issued_at = self.now

    def config(self, name):
        config = super().config(name)
        for peer in config["peers"]:
            if (name, peer["cluster"]) in self.undialled:
                peer["url"] = self._closed_urls[peer["cluster"]]
        return config

    def listener(self, name, admit, load):
        if name in self.without_alerts:
            self.tls[name].state.server.sslobject_class = ssl.SSLObject
        return TlsListener(self.host, self.own_ports[name], self.tls[name], admit=admit, load=load)

    def dialer(self, name):
        return TlsDialer(self.tls[name], lambda: self.tls[name].now())  # noqa: PLW0108 - replaced

    def reissue(self, name, issuer, *also_trusted, days_from_now=0):
        """Give a cluster a new certificate that lasts ten days, and a new trust bundle."""
        self._issued_at += timedelta(seconds=2)
        pair = issue(issuer, name, [self.host], self._issued_at + timedelta(days_from_now), 10)
        certificates.write(self.folder / name, pair, [issuer.certificate])
        self.trust(name, issuer, *also_trusted)

    def trust(self, name, *authorities):
        bundle = certificates_pem([authority.certificate for authority in authorities])
        (self.folder / name / "ca.crt").write_bytes(bundle)
        if name in self.running:
            self.tls[name].check()

    def set_clock(self, name, days):
        """Move a started agent's clock ``days`` from the real time.

        OpenSSL's clock cannot be moved. The real time therefore plays the wrong one, and an agent
        that is moved into the certificates' validity skips OpenSSL's check of dates.
        """
        tls, clock = self.tls[name], self.clocks[name]
        tls.now = lambda: certificates.now() + timedelta(days)
        clock.began_ns = self.clock.began_ns + days * 86400 * 10**9
        for context in (tls.state.server, tls.state.client):
            context.verify_flags |= _NO_CHECK_TIME if days else 0

    def _peers(self):
        return [row for name in self.running for row in self[name].views.connections.peers()]

    async def start_stopped(self):
        for name in self.names:
            if name not in self.running:
                await self.start(name)

    async def settle(self):
        """Start the agents, and wait until each has a link or a failed handshake with each peer."""
        await self.start_stopped()

        def is_settled(row):
            is_closed = row["last_error"] and row["url"] in self._closed_urls.values()
            return row["state"] == "connected" or row["handshake"] or is_closed

        await self.until(lambda: all(map(is_settled, self._peers())), 30)

    async def wait_linked(self):
        await self.until(lambda: all(row["state"] == "connected" for row in self._peers()), 30)

    async def command(self, name, command):
        with capture_logs():  # The agents would log into the output.
            result = await asyncio.to_thread(
                run, self._capsys, command, "--agent", self.address(name), "-o", "json"
            )
        return json.loads(result.out)

    async def first_entries(self):
        """Return the first entry of ``doctor`` in each cluster."""
        return [(await self.command(name, "doctor"))["causes"][0] for name in self.names]
