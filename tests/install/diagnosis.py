"""Checks of what ``doctor`` says during a fault."""


def diagnosed(cluster, *causes):
    """Assert that ``doctor`` exits with 1 and names every cause."""
    diagnosis = cluster.replicator("doctor", statuses=(1,))
    assert [cause for cause in causes if cause not in diagnosis] == [], diagnosis


def pods_unreachable(cluster):
    return f"cluster {cluster.name}: pods unreachable"


def zone_unreachable(cluster, node):
    return f"cluster {cluster.name}: zone {node.zone} unreachable"
