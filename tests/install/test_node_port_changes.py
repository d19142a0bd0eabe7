"""Edits of a Service that is exported through node ports, with real kube-proxies and traffic."""

import json
from contextlib import ExitStack

import pytest

from testbed.install import workload
from testbed.install.traffic import sending
from testbed.install.workload import SCOPE
from testbed.waiting import wait_for

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(900, func_only=True),
    pytest.mark.parametrize("regions", ["shared-cidr-dual"], indirect=True),
]

NAME = "release"
HTTP = {"name": "http", "port": 80, "targetPort": 8080}
METRICS = {"name": "metrics", "port": 91, "targetPort": 9091}


@pytest.fixture
def create():
    """Return a function that applies an object, which is deleted after the test."""

    def apply(cluster, manifest):
        cluster.apply(manifest)
        name = f"{manifest['kind']}/{manifest['metadata']['name']}"
        cleanup.callback(cluster.kubectl, SCOPE, "delete", name)

    with ExitStack() as cleanup:
        yield apply


@pytest.fixture
def hosts(traffic, create, east, north):
    """Run a blue and a green pod on different nodes of north. Return the node of each."""
    placed = dict(zip(("blue", "green"), north.nodes, strict=True))
    for colour, node in placed.items():
        create(north, workload.deployment(north, colour, 1, node))
    workload.wait_for_pods(north)
    for cluster in (east, north):
        create(cluster, workload.service(NAME, "blue", {"global": "true"}))
    return {colour: {NAME: {node.name}} for colour, node in placed.items()}


def edit(cluster, colour, ports):
    patch = json.dumps({"spec": {"selector": {"app": colour}, "ports": ports}})
    cluster.kubectl(SCOPE, "patch", "service", NAME, "--type=merge", f"--patch={patch}")


def test_a_blue_green_switch_and_its_rollback_lose_no_connection(hosts, east, north):
    with sending(east, [NAME]) as client:
        client.settles(hosts["blue"])
        with client.lossless():
            for colour in ("green", "blue", "green"):
                edit(north, colour, [HTTP])
                client.settles(hosts[colour])
                client.holds(hosts[colour], 4)


def test_a_switch_with_a_port_over_the_quota_loses_no_connection(hosts, create, east, north):
    def counted():
        return north.kubectl(SCOPE, "get", "quota", NAME, "--output=jsonpath={.status.used}")

    metadata = {"name": NAME, "namespace": workload.NAMESPACE}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata}
    with sending(east, [NAME]) as client:
        client.settles(hosts["blue"])
        create(north, quota | {"spec": {"hard": {"services.nodeports": "1"}}})
        wait_for(counted, "the quota's usage")
        with client.lossless():
            edit(north, "green", [HTTP | {"port": 81}, METRICS])
            client.settles(hosts["green"])
            client.holds(hosts["green"], 4)
