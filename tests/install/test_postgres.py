"""The writers of the guide's PostgreSQL follow the primary that Patroni elects."""

import base64
from contextlib import contextmanager

import pytest

from testbed.install import outages
from testbed.install.clusters import RECOVERY
from testbed.install.databases import clients, members
from testbed.install.databases.members import POSTGRES
from testbed.waiting import wait_for

from .patroni import SCOPE, settled_primary, switch_over

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

HOST = "postgres-client.pg.svc.cluster.local"


@pytest.fixture(scope="module", autouse=True)
def installed(deployed):
    with members.installed(POSTGRES, deployed.values()):
        # A new replica lags by a WAL segment until it streams, and Patroni refuses to promote it.
        east = deployed["east"]
        wait_for(lambda: streaming_replicas(east) == 2, "both replicas to stream", RECOVERY)
        yield


def streaming_replicas(cluster):
    query = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
    psql = "psql", "-h", HOST, "-U", "postgres", "-Atc", query
    return int(cluster.kubectl(SCOPE, "exec", "postgres-0", "--", *psql))


def address_of(cluster):
    return cluster.kubectl(SCOPE, "get", "pod/postgres-0", "--output=jsonpath={.status.podIP}")


def password(cluster):
    secret = cluster.kubectl(SCOPE, "get", "secret/postgres", "--output=jsonpath={.data.password}")
    return base64.b64decode(secret).decode()


def servers_reached(cluster):
    """Return the servers that answer 20 new connections which also accept a replica."""
    query = f"psql -h {HOST} -U postgres -Atc 'SELECT host(inet_server_addr())'"
    script = f"for attempt in $(seq 20); do {query} || echo failed; done"
    enter = *clients.in_pod(cluster, POSTGRES.namespace), f"PGPASSWORD={password(cluster)}"
    return set(cluster.run(*enter, "sh", "-c", script).split())


@contextmanager
def writing(cluster):
    arguments = HOST, password(cluster)
    with clients.running(cluster, POSTGRES.namespace, "postgres", *arguments) as writer:
        yield writer


def test_a_writer_follows_switchovers_to_and_from_its_own_cluster(east, west, north):
    with writing(east) as writer:
        for primary in (east, west, north):
            with writer.uninterrupted():
                switch_over(east, primary.name)
                writer.settle(by=[address_of(primary)])


def test_writes_resume_when_the_primarys_region_goes_dark_and_it_returns_as_a_replica(east, north):
    switch_over(east, "north")
    with writing(east) as writer:
        writer.settle(RECOVERY, by=[address_of(north)])
        assert settled_primary(east) == "north"
        with outages.dark(north), writer.uninterrupted(election=60):
            writer.settle()
        with writer.uninterrupted():
            assert settled_primary(east) != "north"


def test_clients_leave_a_demoted_primary_whose_agents_are_down(east, west, north):
    old, new = address_of(north), address_of(west)
    switch_over(east, "north")
    wait_for(lambda: servers_reached(east) == {old}, "clients to reach north", RECOVERY)
    with outages.agents_down(north):
        switch_over(east, "west")
        assert settled_primary(east) == "west"
        north.kubectl(SCOPE, "wait", "pod/postgres-0", "--for=condition=Ready=false")
        wait_for(lambda: servers_reached(east) == {new}, "clients to reach only west")
