"""Where the real scheduler puts the two agents, and what ``doctor`` says when they share a node."""

import json

import pytest

from testbed.install import outages
from testbed.install.workload import HEALTHY
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

WARNING = "leader_probes_alone"


def nodes_of_agents(cluster):
    return sorted(pod["spec"].get("nodeName", "") for pod in cluster.agent_pods().values())


def standby_state(cluster):
    status = json.loads(cluster.replicator("status", "--output=json", statuses=(0, 1)))
    return status["standby"]["state"]


@pytest.fixture
def reinstalled_afterwards(east):
    yield
    east.install()
    east.wait_for_agents()


@pytest.mark.usefixtures("reinstalled_afterwards")
def test_doctor_warns_about_a_shared_node_until_a_strict_spread_separates_the_agents(east, traffic):
    with outages.cordoned(east, east.nodes[1]):
        outages.restart_agents(east)
    wait_for(lambda: standby_state(east) == "same_node", "the standby to connect")
    assert WARNING not in east.findings()
    wait_for(lambda: WARNING in east.findings(), "doctor's warning", 180)

    # Each node has room for only one such agent, so a rollout must stop an old pod first.
    cores = east.kubectl("get", "nodes", "--output=jsonpath={.items[0].status.capacity.cpu}")
    with traffic.stays(HEALTHY):
        east.install("--set=spread=strict", f"--set=resources.requests.cpu={510 * int(cores)}m")
        east.wait_for_agents()
        outages.restart_agents(east)
    assert nodes_of_agents(east) == sorted(node.name for node in east.nodes)
    wait_for(lambda: standby_state(east) == "connected", "the standby to connect")
    assert WARNING not in east.findings()
