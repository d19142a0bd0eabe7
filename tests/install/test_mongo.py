"""The drivers of the guide's MongoDB find each new primary by the members' names."""

import pytest

from testbed.install import outages
from testbed.install.databases import clients, members
from testbed.install.databases.members import MONGO

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


@pytest.fixture(scope="module", autouse=True)
def installed(deployed):
    with members.installed(MONGO, deployed.values()):
        yield


def evaluate(cluster, expression):
    """Evaluate an expression in which ``admin`` is that database of a cluster's member."""
    connect = "import pymongo; admin = pymongo.MongoClient(directConnection=True).admin"
    python = "python3", "-c", f"{connect}; print({expression})"
    return cluster.kubectl(f"--namespace={MONGO.namespace}", "exec", "mongo-0", "--", *python)


def primary_and_another(deployed):
    """Return the primary's cluster and another, once writes succeed."""
    with writing(deployed["east"]):
        host = evaluate(deployed["east"], "admin.command('hello')['primary']")
    primary = deployed[host.split(".")[1]]
    return primary, next(cluster for cluster in deployed.values() if cluster != primary)


def writing(cluster):
    return clients.running(cluster, MONGO.namespace, "mongo", *MONGO.members)


@pytest.mark.usefixtures("recovered")
def test_writes_continue_during_a_maintenance_in_the_guides_order(deployed):
    primary, other = primary_and_another(deployed)
    with writing(other) as writer, writer.uninterrupted():
        evaluate(primary, "admin.command('replSetStepDown', 60)")
        with outages.drained(other, primary.name, "--wait"), MONGO.stopped(primary):
            writer.settle()


def test_writes_resume_when_the_primarys_region_goes_dark(deployed):
    primary, other = primary_and_another(deployed)
    with writing(other) as writer, writer.uninterrupted(election=60), outages.dark(primary):
        writer.settle()
