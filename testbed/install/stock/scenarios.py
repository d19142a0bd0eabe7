"""The starting point that the tests and the benchmark of open connections share."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from testbed.install import outages, scenarios
from testbed.install.clusters import Cluster

from . import clients, servers
from .clients import Clients

SERVICE = "main"
CLOSE_AFTER = "close-connections-after"


@dataclass(frozen=True, slots=True)
class Site:
    """The place of the clients. Their Services prefer north, and then the third cluster."""

    clusters: Mapping[str, Cluster]
    client: str = "east"
    """East, whose kube-proxy uses nftables, or west, which uses iptables."""
    version: int = 4
    """The IP version of the Services' addresses."""

    @property
    def local(self) -> Cluster:
        """The clients' cluster."""
        return self.clusters[self.client]

    @property
    def north(self) -> Cluster:
        """The cluster in which the connections begin."""
        return self.clusters["north"]

    @property
    def spare(self) -> str:
        """The name of the cluster that takes over from north."""
        [name] = set(self.clusters) - {self.client, "north"}
        return name

    @contextmanager
    def connected(
        self,
        service: str = SERVICE,
        *,
        close_after: str | None = None,
        only_north: bool = False,
        tuned: bool = False,
        idle: bool = False,
    ) -> Iterator[Clients]:
        """Connect all clients to north through a Service that has no local pods."""
        policy = {"failover": "north" if only_north else f"north,{self.spare}"}
        policy |= {CLOSE_AFTER: close_after} if close_after else {}
        servers.expose(self.clusters.values(), self.local, service, policy, tuned=tuned)
        scenarios.restore_all_zones(self.local, self.clusters.values())
        try:
            clients.wait_for_route(self.local, service, "north", self.version, within=5)
        except TimeoutError:  # a verdict on this Service alone is still in its recovery delay
            outages.forget_probe_results(self.local)
        with clients.connected(
            self.local, service, "north", version=self.version, tuned=tuned, idle=idle
        ) as running:
            yield running

    def wait_for_route(self, to: str, service: str = SERVICE) -> None:
        """Wait until new connections lead to cluster ``to``."""
        clients.wait_for_route(self.local, service, to, self.version)

    def explained(self, service: str = SERVICE) -> str:
        """Return the output of ``explain`` in the clients' cluster."""
        return self.local.replicator("explain", f"{servers.NAMESPACE}/{service}")

    @contextmanager
    def drained(self, *options: str) -> Iterator[dict[str, Any]]:
        """Drain north during the block, which begins with the result of the command."""
        try:
            yield json.loads(self.local.replicator("drain", "north", "--output=json", *options))
        finally:
            self.local.replicator("undrain", "north")
