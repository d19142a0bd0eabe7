"""The clients of the guide's Valkey follow the primary, and never return to a former one."""

import time
from contextlib import ExitStack
from datetime import UTC, datetime

import pytest

from testbed.install import node_agents, outages, workload
from testbed.install.clusters import RECOVERY, in_parallel
from testbed.install.databases import members, valkey
from testbed.install.databases.members import VALKEY
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

IN_FLIGHT = 2
"""Seconds after a cut in which a reply can be the old primary's. No election is that quick."""
BESIDE = 10
"""Seconds for which the old primary stays Ready after its region is in use again."""


@pytest.fixture
def everywhere(deployed):
    """The clusters, with a new Valkey."""
    with members.installed(VALKEY, deployed.values()):
        yield list(deployed.values())


def is_in_use(remote, local):
    """Whether a cluster sends the clients of a stateless Service to another."""
    labels = (
        "kubernetes.io/service-name=spread",
        f"multicluster.kubernetes.io/source-cluster={remote.name}",
    )
    listing = "get", "endpointslices", f"--selector={','.join(labels)}"
    ready = "--output=jsonpath={.items[*].endpoints[*].conditions.ready}"
    return "true" in local.kubectl(workload.SCOPE, *listing, ready)


def lost_in_an_outage(clusters):
    """Cut off the primary's region, and let it return with that primary still Ready.

    Returns the writes of the other regions that were acknowledged after the election, and lost.
    """
    old = valkey.settled_primary(clusters)
    healthy = [cluster for cluster in clusters if cluster != old]
    with ExitStack() as stack:
        writers = [
            stack.enter_context(valkey.writing(cluster, keeps_connection=keeps))
            for cluster in healthy
            for keeps in (True, False)
        ]
        with valkey.not_demoted(old):
            with outages.dark(old):
                since = time.monotonic() + IN_FLIGHT
                new = valkey.elected(healthy)
                for writer in writers:
                    writer.settle()
                assert not any(is_in_use(old, cluster) for cluster in healthy)
            wait_for(
                lambda: all(is_in_use(old, cluster) for cluster in healthy),
                "the region to be in use again",
                RECOVERY,
            )
            time.sleep(BESIDE)
            assert valkey.is_primary(old)
            assert valkey.is_ready(old)
        assert valkey.settled_primary(clusters) == new
        return set().union(*(valkey.lost_orders(writer, since, new) for writer in writers))


def test_healthy_regions_lose_no_write_when_the_old_primary_returns_three_times(everywhere):
    valkey.settled_primary(everywhere)
    with valkey.writable_alone(everywhere):
        for _ in range(3):
            assert lost_in_an_outage(everywhere) == set()


def test_the_same_outage_loses_writes_if_the_service_may_have_several_writers(everywhere):
    words = "annotate", "--overwrite", "service/valkey-client", "replicator.dev/single-writer=false"
    in_parallel(lambda cluster: cluster.kubectl(valkey.SCOPE, *words), everywhere)
    valkey.settled_primary(everywhere)
    with valkey.writable_alone(everywhere):
        assert lost_in_an_outage(everywhere)


def test_an_isolated_primary_fails_the_guides_probe_and_refuses_writes(everywhere):
    primary = valkey.settled_primary(everywhere)
    wait_for(lambda: valkey.is_ready(primary), "the primary to be Ready")
    with outages.dark(primary):
        wait_for(lambda: not valkey.is_ready(primary), "the probe to fail")
        assert valkey.is_primary(primary)
        assert valkey.command(primary, "sadd", "orders", "late").startswith("NOREPLICAS")


def test_a_maintenance_in_the_guides_order_loses_no_write(everywhere, east, west):
    assert valkey.settled_primary(everywhere) == east
    start = time.monotonic()
    with valkey.writing(west, keeps_connection=False) as writer, writer.uninterrupted():
        valkey.switch_over(east)
        writer.settle()
        with outages.drained(west, "east", "--wait"), outages.dark(east):
            writer.settle()
    assert valkey.lost_orders(writer, start, valkey.settled_primary(everywhere)) == set()


@pytest.mark.usefixtures("with_node_agents")
def test_node_agents_close_a_kept_connection_to_a_demoted_primary(everywhere, east, west, north):
    assert valkey.settled_primary(everywhere) == east
    valkey.command(north, "-e", "config", "set", "replica-priority", "0")
    start = datetime.now(UTC)
    with valkey.writing(north, keeps_connection=True) as writer, writer.uninterrupted():
        valkey.switch_over(east)
    assert valkey.is_primary(west)
    assert "cache/valkey-client" in node_agents.closed_services(north, start)
