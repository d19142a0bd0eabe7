"""Node agents close only the silent connections to a database's members, and cause no election."""

import json
import time

import pytest

from testbed.install import outages
from testbed.install.clusters import in_parallel
from testbed.install.databases import members
from testbed.install.databases.members import ETCD, POSTGRES
from testbed.install.stock import clients, servers
from testbed.install.stock.outages import QUIET
from testbed.install.stock.scenarios import Site
from testbed.nodes import faults

from . import patroni
from .diagnosis import eventually_diagnosed, pods_unreachable

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

WITHOUT_TIMEOUT = {"grpc-stream", "http-stream", "postgres", "websocket"}
"""These clients would wait for a lost server for many minutes, and report when they stop."""


def test_connections_to_a_member_end_in_a_dark_region_and_its_name_stays(with_node_agents):
    site = Site(with_node_agents)
    with (
        site.connected(),
        servers.as_member(with_node_agents[site.spare]),
        servers.as_member(site.north) as name,
    ):
        clients.wait_for_route(site.local, name, "north", within=35)
        with site.running("north", host=name) as peers:
            with outages.dark(site.north):
                peers.watch(QUIET)
                assert peers.closed().keys() >= WITHOUT_TIMEOUT
                assert clients.resolved(site.local, name)
            peers.settle("north")


def etcd_term(clusters):
    """Wait for all members, and return the cluster of the leader and the number of its election."""
    in_parallel(ETCD.wait_for, clusters.values())
    status = "etcdctl", "--command-timeout=30s", "endpoint", "status", "--cluster", "-w", "json"
    rows = json.loads(clusters["east"].kubectl("--namespace=db", "exec", "etcd-0", "--", *status))
    [leader] = (
        row for row in rows if row["Status"]["header"]["member_id"] == row["Status"]["leader"]
    )
    return leader["Endpoint"].split(".")[1], max(row["Status"]["raftTerm"] for row in rows)


def postgres_term(clusters):
    return patroni.settled_term(clusters["east"])


@pytest.mark.parametrize(
    ("database", "term"), [(ETCD, etcd_term), (POSTGRES, postgres_term)], ids=["etcd", "pg"]
)
def test_the_leader_stays_through_a_false_alarm_and_a_followers_outage(
    with_node_agents, database, term
):
    clusters = with_node_agents
    with members.installed(database, clusters.values()):
        before = term(clusters)
        leader = clusters[before[0]]
        observer, follower = (cluster for cluster in clusters.values() if cluster is not leader)
        # Probes fail, but the members' open connections work, and could not be opened again.
        no_handshakes = faults.dropped(f"{faults.entering(leader.addresses.index)} {faults.SYN}")
        for fault, lost in [(no_handshakes, leader), (outages.dark(follower), follower)]:
            with fault:
                eventually_diagnosed(observer, pods_unreachable(lost))
                time.sleep(2 * QUIET)
            assert term(clusters) == before, f"while {lost.name} was unreachable"
