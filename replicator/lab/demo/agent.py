"""Runs an agent for ``replicator demo``.

Two directories stand in for the API server, and probes cross the demo's pod network. Replication,
probing, routing and the written EndpointSlices are those of a Kubernetes deployment.

Usage: ``python -m replicator.lab.demo.agent --config FILE``.
"""

from __future__ import annotations

import sys
from pathlib import Path
from unittest.mock import patch

from clusters.clock import SystemClock
from clusters.folder.cluster import DirectoryCluster
from clusters.model import SliceChange
from replicator.agent.surroundings import Surroundings
from replicator.cli.agent import run_agent
from replicator.config import load_config
from replicator.lab.demo.network import FILE, ProbeDialer


class _Cluster(DirectoryCluster):
    """Discards Events, because a target directory holds only EndpointSlices."""

    async def apply(self, change: SliceChange) -> None:
        if change.manifest["kind"] != "Event":
            await super().apply(change)

    async def api_resources(self, _api_version: str) -> frozenset[str]:
        """Answer API discovery as a cluster without Cilium."""
        return frozenset()


def main(path: Path) -> None:
    """Run the agent of a directory-mode configuration in ``mcs`` mode, for global Services."""
    clock, config = SystemClock(), load_config(path, {})
    source, target = config.source, config.target
    cluster = _Cluster(
        cluster=config.cluster,
        source=source.path,
        target=target.path,
        export=source.export,
        namespaces=source.namespaces,
        clock=clock,
    )
    config = config.model_copy(update={"target": target.model_copy(update={"mode": "mcs"})})
    dialer = ProbeDialer(path.parent.with_name(FILE), config.cluster, clock)

    async def open_clusters(*_: object) -> tuple[_Cluster, _Cluster]:
        return cluster, cluster

    with patch("replicator.cli.agent.follow_config", return_value=lambda: config):
        run_agent(path, clock, Surroundings(open_clusters=open_clusters, dial=dialer.dial))


if __name__ == "__main__":
    main(Path(sys.argv[2]))
