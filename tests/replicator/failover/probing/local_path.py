"""Simulates the probes of the agent's own cluster."""

from math import inf

from replicator.failover.probing.reachability import PathMonitor
from tests.support.probing import (
    SimulatedPath,
)


def local(published, seed=0, saved=None):
    """Return a path to the local cluster. Other clusters answer until ``path.cut_at``."""
    path = SimulatedPath(published, rtt=0.001)
    path.source.local_cluster, path.cut_at = "west", inf
    path.monitor = PathMonitor(
        "west", path.source, seed, saved, contact=lambda: min(path.now, path.cut_at)
    )
    return path
