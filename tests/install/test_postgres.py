"""The writers of the guide's PostgreSQL follow the primary that Patroni elects."""

import base64
import json
from contextlib import contextmanager

import pytest

from testbed.install import outages
from testbed.install.clusters import RECOVERY
from testbed.install.databases import clients, members
from testbed.install.databases.members import POSTGRES
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

SCOPE = f"--namespace={POSTGRES.namespace}"


@pytest.fixture(scope="module", autouse=True)
def installed(deployed):
    with members.installed(POSTGRES, deployed.values()):
        yield


def patronictl(cluster, *words):
    return cluster.kubectl(SCOPE, "exec", "postgres-0", "--", "patronictl", *words)


def settled_primary(east):
    """Wait until both replicas follow the primary, and return its cluster."""

    def find():
        rows = json.loads(patronictl(east, "list", "--format=json"))
        states = [(row["State"], row.get("TL")) for row in rows]
        leaders = [row["Member"] for row in rows if row["Role"] == "Leader"]
        return leaders if states == [("running", rows[0].get("TL"))] * 3 else []

    wait_for(find, "a primary with two replicas", RECOVERY)
    return find()[0]


def switch_over(east, to):
    if settled_primary(east) != to:
        patronictl(east, "switchover", "--candidate", to, "--force")


def address_of(cluster):
    return cluster.kubectl(SCOPE, "get", "pod/postgres-0", "--output=jsonpath={.status.podIP}")


@contextmanager
def writing(cluster):
    secret = cluster.kubectl(SCOPE, "get", "secret/postgres", "--output=jsonpath={.data.password}")
    arguments = "postgres-client.pg.svc.cluster.local", base64.b64decode(secret).decode()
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
