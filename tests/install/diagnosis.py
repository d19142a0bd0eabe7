"""Checks of what ``doctor`` says during a fault."""

from contextlib import suppress

from testbed.waiting import wait_for


def diagnosed(cluster, *causes):
    """Assert that ``doctor`` exits with 1 and that its findings name every cause."""
    diagnosis = cluster.replicator("doctor", "--output=wide", statuses=(1,))
    assert [cause for cause in causes if cause not in diagnosis] == [], diagnosis


def eventually_diagnosed(cluster, *causes, within=60):
    """The same, for a fault whose detection moves no traffic that a test could wait for."""

    def named():
        # Until the probes have failed, a dark cluster is only one that could not be asked.
        diagnosis = cluster.replicator("doctor", "--output=wide", statuses=(0, 1, 3))
        return all(cause in diagnosis for cause in causes)

    with suppress(TimeoutError):  # The assertion shows the output.
        wait_for(named, "the diagnosis", within)
    diagnosed(cluster, *causes)


def pods_unreachable(cluster):
    return f"cluster {cluster.name}: pods unreachable"


def zone_unreachable(cluster, node):
    return f"cluster {cluster.name}: zone {node.zone} unreachable"
