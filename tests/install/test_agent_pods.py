"""How the kubelet and the Deployment controller treat the agents' pods."""

import json

import pytest

from testbed.install import outages
from testbed.install.clusters import READY
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

SLOW_START = 100
"""Seconds. The liveness probe and the grace period together allow at most 80."""


def nodes_of_agents(cluster):
    """Return the node of each agent pod that is not terminating."""
    return {
        name: pod["spec"].get("nodeName")
        for name, pod in cluster.agent_pods().items()
        if "deletionTimestamp" not in pod["metadata"]
    }


def node_of_leader(cluster):
    name = nodes_of_agents(cluster)[cluster.leader()]
    return next(node for node in cluster.nodes if node.name == name)


def separate_agents(cluster):
    cluster.wait_for_agents()
    nodes = nodes_of_agents(cluster)
    if len(set(nodes.values())) == 1:
        with outages.cordoned(cluster, node_of_leader(cluster)):
            cluster.agents("delete", *nodes.keys() - {cluster.leader()})
            cluster.wait_for_agents()


@pytest.fixture
def cluster(regions):
    """A cluster whose agents are on different nodes before and after the test."""
    separate_agents(regions["east"])
    yield regions["east"]
    separate_agents(regions["east"])


def test_a_rollout_stops_the_standby_first_and_changes_the_leader_once(cluster):
    old, leader, before = set(nodes_of_agents(cluster)), cluster.leader(), cluster.leadership()
    # The new pod joins the leader, and a ReplicaSet by default stops pods that share a node first.
    with outages.cordoned(cluster, *set(cluster.nodes) - {node_of_leader(cluster)}):
        cluster.agents("rollout", "restart", "deployment")
        wait_for(lambda: old - set(nodes_of_agents(cluster)), "an old pod to stop", 300)
        first = old - set(nodes_of_agents(cluster))
    cluster.agents("wait", *old, "--for=delete", f"--timeout={READY}")
    cluster.wait_for_agents()
    assert first == old - {leader}
    assert cluster.leadership().changes_since(before) == 1


def test_an_agent_that_opens_its_port_late_becomes_ready_without_a_restart(cluster):
    deployment = json.loads(cluster.agents("get", "deployment/replicator", "--output=json"))
    spec = deployment["spec"]["template"]["spec"]
    script = f'sleep {SLOW_START}; exec replicator "$@"'
    spec["containers"][0]["command"] = ["sh", "-c", script, "sh"]
    metadata = {"name": "slow", "namespace": deployment["metadata"]["namespace"]}

    def outcome():
        status = json.loads(cluster.agents("get", "pod/slow", "--output=json"))["status"]
        [container] = status.get("containerStatuses", [{}])
        if container.get("restartCount"):
            return "restarted"
        return "ready" if container.get("ready") else None

    cluster.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    try:
        wait_for(outcome, "the slow pod to start", 300)
        assert outcome() == "ready"
    finally:
        cluster.agents("delete", "pod/slow")
