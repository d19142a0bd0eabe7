"""The clients of the guide's Valkey follow the primary, and never return to a former one."""

import itertools
import sys
import time
from contextlib import ExitStack
from datetime import UTC, datetime

import pytest

from testbed.install import node_agents, outages, workload
from testbed.install.clusters import RECOVERY, in_parallel
from testbed.install.databases import clients, members, valkey
from testbed.install.databases.members import VALKEY
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

IN_FLIGHT = 2
"""Seconds after a cut in which a reply can be the old primary's. No election is that quick."""
BESIDE = 10
"""Seconds for which the old primary stays Ready after its region is in use again."""
USUAL_PORTS = range(32768, 61000)
UNUSED_PORTS = (range(first, first + 100) for first in itertools.count(10000, 100))


@pytest.fixture(scope="module")
def everywhere(deployed):
    """The clusters, with Valkey."""
    with members.installed(VALKEY, deployed.values()):
        valkey.settled_primary(deployed.values())
        yield list(deployed.values())


def use_source_ports(clusters, ports):
    in_parallel(lambda one: clients.use_source_ports(one, VALKEY.namespace, ports), clusters)


def lost_in_an_outage(clusters, *, reuses_ports=False):
    """Cut off the primary's region, and let it return with that primary still Ready.

    Returns the writes of the other regions that were acknowledged after the election, and lost.

    For two minutes, conntrack remembers where each unanswered connection went, and a new one from
    the same source port bypasses kube-proxy's rules. The kernel would reuse such a port by chance,
    so ``reuses_ports`` decides whether the clients do.
    """
    old, healthy = primary_and_replicas(clusters)
    use_source_ports(healthy, next(UNUSED_PORTS))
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
                assert not any(workload.uses(cluster, old) for cluster in healthy)
                if not reuses_ports:
                    use_source_ports(healthy, USUAL_PORTS)
                    # A connection from a reused port may still be repeating its SYN.
                    for writer in writers:
                        writer.settle()
            returned = time.monotonic()
            wait_for(
                lambda: all(workload.uses(cluster, old) for cluster in healthy),
                "the region to be in use again",
                RECOVERY,
            )
            time.sleep(BESIDE)
            assert valkey.is_primary(old)
            assert valkey.is_ready(old)
            stored_by_old = set(valkey.command(old, "smembers", "orders").split())
        assert valkey.settled_primary(clusters) == new
        lost = set().union(*(valkey.lost_orders(writer, since, new) for writer in writers))
    use_source_ports(healthy, USUAL_PORTS)
    sys.stdout.write(f"{new.name} succeeded {old.name}: {len(lost)} writes lost\n")
    for writer in writers:
        for at, order in [reply for reply in writer.since(since) if reply[1] in lost][:3]:
            sys.stdout.write(
                f"{writer.name}: acknowledged {at - since + IN_FLIGHT:.1f} s after the cut and "
                f"{at - returned:.1f} s after the return; in {old.name}: {order in stored_by_old}\n"
            )
    return lost


def set_single_writer(clusters, value):
    annotation = f"replicator.dev/single-writer={value}"
    words = "annotate", "--overwrite", "service/valkey-client", annotation
    in_parallel(lambda cluster: cluster.kubectl(valkey.SCOPE, *words), clusters)


def primary_and_replicas(clusters):
    """Return the primary's cluster and the others, once all of them use each other."""
    pairs = list(itertools.permutations(clusters, 2))
    wait_for(
        lambda: all(workload.uses(*pair) for pair in pairs), "earlier outages to end", RECOVERY
    )
    primary = valkey.settled_primary(clusters)
    return primary, [cluster for cluster in clusters if cluster != primary]


def test_healthy_regions_lose_no_write_when_the_old_primary_returns_three_times(everywhere):
    with valkey.writable_alone(everywhere):
        for _ in range(3):
            assert lost_in_an_outage(everywhere) == set()


def test_the_same_outage_loses_writes_if_the_service_may_have_several_writers(everywhere):
    try:
        set_single_writer(everywhere, "false")
        with valkey.writable_alone(everywhere):
            assert lost_in_an_outage(everywhere)
    finally:
        set_single_writer(everywhere, "true")


def test_without_node_agents_a_reused_source_port_reaches_the_old_primary(everywhere):
    with valkey.writable_alone(everywhere):
        assert lost_in_an_outage(everywhere, reuses_ports=True)


@pytest.mark.usefixtures("with_node_agents")
def test_node_agents_keep_a_reused_source_port_from_the_old_primary(everywhere):
    with valkey.writable_alone(everywhere):
        assert lost_in_an_outage(everywhere, reuses_ports=True) == set()


def test_an_isolated_primary_fails_the_guides_probe_and_refuses_writes(everywhere):
    primary = valkey.settled_primary(everywhere)
    wait_for(lambda: valkey.is_ready(primary), "the primary to be Ready")
    with outages.dark(primary):
        wait_for(lambda: not valkey.is_ready(primary), "the probe to fail")
        assert valkey.is_primary(primary)
        assert valkey.command(primary, "sadd", "orders", "late").startswith("NOREPLICAS")


@pytest.mark.usefixtures("recovered")
def test_a_maintenance_in_the_guides_order_loses_no_write(everywhere):
    primary, (other, _) = primary_and_replicas(everywhere)
    start = time.monotonic()
    with valkey.writing(other, keeps_connection=False) as writer, writer.uninterrupted():
        valkey.switch_over(primary)
        writer.settle()
        with outages.drained(other, primary.name, "--wait"), outages.dark(primary):
            writer.settle()
    assert valkey.lost_orders(writer, start, valkey.settled_primary(everywhere)) == set()


@pytest.mark.usefixtures("with_node_agents")
def test_node_agents_close_a_kept_connection_to_a_demoted_primary(everywhere):
    primary, (other, _) = primary_and_replicas(everywhere)
    start = datetime.now(UTC)
    with valkey.writing(other, keeps_connection=True) as writer, writer.uninterrupted():
        valkey.switch_over(primary)
    assert "cache/valkey-client" in node_agents.closed_services(other, start)
