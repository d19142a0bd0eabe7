"""Failover by capacity and distance, and evacuation, as a client in east sees them."""

import json

import pytest

from testbed.install import outages, workload
from testbed.install.clusters import RECOVERY
from testbed.install.traffic import sending
from testbed.install.workload import SCOPE, deployment, service
from testbed.nodes import faults
from tests.install.diagnosis import diagnosed, pods_unreachable

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


def predicted(client, name, *command):
    """Return the clusters that the command expects to serve the client."""
    report = json.loads(client.replicator(*command, f"--service=outage/{name}", "--output=json"))
    [row] = [row for row in report["items"] if row["clients_in"] == client.name]
    return set(row["after"])


@pytest.fixture
def capacity(east, west, north):
    """A Service with six pods in east and two elsewhere.  North sorts first but is farther."""
    policy = {"global": "true", "min-ready": "4", "failover": "nearest"}
    east.apply(deployment(east, "pool", 6), service("capacity", "pool", policy))
    for cluster in (west, north):
        cluster.apply(service("capacity", "web", {"global": "true"}))
    with faults.delayed(north.nodes, 70):
        workload.wait_for_pods(east)
        outages.forget_probe_results(east)
        with sending(east, ["capacity"]) as traffic:
            yield traffic
    east.kubectl(SCOPE, "delete", "deployment/pool")
    for cluster in (east, west, north):
        cluster.kubectl(SCOPE, "delete", "service/capacity")


def test_a_service_below_min_ready_spills_to_the_nearest_reachable_cluster(capacity, east, west):
    local, near, far = ({"capacity": {"east", other}} for other in ("east", "west", "north"))
    capacity.settles(local)
    with capacity.lossless():
        east.kubectl(SCOPE, "scale", "deployment/pool", "--replicas=2")
        capacity.settles(near)
    with capacity.stays(near):
        prediction = predicted(east, "capacity", "impact", "west")

    with outages.dark(west):
        capacity.settles(far)
        diagnosed(east, pods_unreachable(west))

    with capacity.lossless():
        capacity.settles(near, within=RECOVERY)
        capacity.holds(near, 10)
        east.kubectl(SCOPE, "scale", "deployment/pool", "--replicas=6")
        capacity.settles(local, within=RECOVERY)
        capacity.holds(local, 5)
    assert prediction == far["capacity"]


def test_an_evacuation_moves_local_clients_without_a_failed_request(east, west, north):
    front = service("front", None, {"global": "true", "backend": "back"})
    for cluster in (east, west, north):
        cluster.apply(front, service("back", "web", {}))
    before = {"front": {"east"}, "imported": {"east", "west", "north"}, "local": {"east"}}
    after = before | {"front": {"west", "north"}, "imported": {"west", "north"}}

    with sending(east, before) as traffic:
        traffic.settles(before, within=RECOVERY)
        prediction = predicted(east, "front", "drain", "east", "--evacuate", "--dry-run")
        with traffic.lossless():
            with outages.drained(
                east, "east", "--evacuate", "--wait", "--output=json", status=1
            ) as output:
                traffic.settles(after)
                traffic.holds(after, 5)
            traffic.settles(before)

    assert "outage/local" in json.loads(output)["immovable"]
    assert prediction == after["front"]
