"""The databases of the guide during an upgrade from 1.6 and a rollback to it."""

from contextlib import ExitStack

import pytest

from testbed.install.clusters import Cluster, in_parallel
from testbed.install.databases import clients, members
from testbed.install.databases.members import ETCD, NATS
from testbed.waiting import wait_for

from .releases import in_two_waves, load, uninstall

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(1800, func_only=True)]


@pytest.fixture
def old(deployed, tmp_path):
    """Release 1.6, installed in all clusters. Afterwards, the current code is installed."""
    release = load("1.6", deployed.values(), tmp_path)
    in_parallel(uninstall, deployed.values())
    in_parallel(release.install, deployed.values())
    yield release
    in_parallel(Cluster.install, deployed.values())
    in_parallel(Cluster.wait_for_agents, deployed.values())


def resolves(cluster, namespace, name):
    lookup = "sh", "-c", 'getent hosts "$0" || true', name
    return bool(cluster.run(*clients.in_pod(cluster, namespace), *lookup))


def test_writes_continue_during_an_upgrade_from_1_6_and_a_rollback(
    deployed, old, east, west, north
):
    """NATS starts after the upgrade: 1.6 gives its members no names, so it cannot form there."""
    clusters, remote_nats = deployed.values(), NATS.members[1]

    def replace_agents(how):
        with ETCD.names_kept(east):
            in_two_waves(how, clusters)
            east.agree()

    with ExitStack() as stack:
        stack.enter_context(members.installed(ETCD, clusters))
        etcd_writes = stack.enter_context(ETCD.written_to(east))
        replace_agents(old.upgrade)
        ETCD.restart(north)

        stack.enter_context(members.installed(NATS, clusters))
        nats_writes = stack.enter_context(NATS.written_to(east))
        replace_agents(old.roll_back)
        wait_for(lambda: not resolves(east, NATS.namespace, remote_nats), "1.6 to remove the name")
        ETCD.restart(north)
        nats_writes()

        replace_agents(old.upgrade)
        for database, expect_writes in ((ETCD, etcd_writes), (NATS, nats_writes)):
            database.restart(north)
            with database.stopped(west):
                expect_writes()
