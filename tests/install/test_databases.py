"""The databases of the guide accept writes whenever two members are healthy and connected."""

from contextlib import ExitStack

import pytest

from testbed.install import outages
from testbed.install.clusters import NAMESPACE, Cluster, in_parallel
from testbed.install.databases import members
from testbed.install.databases.members import NATS, WILDCARD_ETCD
from testbed.waiting import wait_for

from .diagnosis import eventually_diagnosed, pods_unreachable

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


@pytest.fixture(scope="module", params=[WILDCARD_ETCD, NATS], ids=lambda one: one.name)
def installed(request, deployed):
    with members.installed(request.param, deployed.values()):
        yield request.param


@pytest.fixture
def database(installed, deployed):
    """A database with three ready members."""
    in_parallel(installed.wait_for, deployed.values())
    return installed


def test_writes_continue_during_a_rolling_restart(database, deployed, east):
    with database.written_to(east):
        for cluster in deployed.values():
            database.restart(cluster)


@pytest.mark.usefixtures("recovered")
def test_a_member_rejoins_in_a_drained_cluster_and_keeps_the_quorum(database, east, west, north):
    with database.written_to(east) as expect_writes, outages.drained(east, "north", "--wait"):
        database.restart(north)
        for other in (west, east):
            with database.stopped(other):
                expect_writes()


def test_writes_continue_while_a_region_is_dark_and_a_restarted_member_restores_the_quorum(
    database, east, west, north
):
    with ExitStack() as outage:
        with database.written_to(east) as expect_writes, database.names_kept(east):
            outage.enter_context(outages.dark(north))
            eventually_diagnosed(east, pods_unreachable(north))
            expect_writes()
        database.restart(west)
        with database.written_to(east), database.names_kept(east):
            outage.close()
            database.wait_for(north)


def take_over(cluster):
    """Kill the leading agent, and wait until another leads."""
    leader = cluster.leader()
    outages.killer(cluster, NAMESPACE, leader)()
    wait_for(lambda: cluster.leader() not in {"", leader}, f"a new leader in {cluster.name}")
    cluster.wait_for_agents()


def test_names_and_writes_survive_a_takeover_in_every_cluster(
    database, deployed, east, west, north
):
    with database.written_to(east) as expect_writes:
        with database.names_kept(east):
            in_parallel(take_over, deployed.values())
            in_parallel(Cluster.agree, deployed.values())
        database.restart(north)
        with database.stopped(west):
            expect_writes()
