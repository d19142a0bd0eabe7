"""The clustersets from which many tests start."""

from contextlib import asynccontextmanager
from datetime import UTC, datetime

from structlog.testing import capture_logs

from replicator.gossip.transport.certificate_authority import issue_operator, save_pair
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.api_server_harness import ApiServerHarness


@asynccontextmanager
async def healthy_clusterset(folder, capsys, names, *services):
    """Yield settled agents on directories, whose clusters each run and probe the services."""
    async with AgentHarness(folder, names, capsys, probes=True) as agents:
        agents.deploy_everywhere(*services)
        await agents.settle()
        yield agents


@asynccontextmanager
async def cart_in_mesa(folder, capsys, names=("fjord", "mesa")):
    """Yield clusters with a healthy service, and cart with its only pod in mesa. No agent runs."""
    with capture_logs():  # The agents would log to the commands' standard output.
        async with ApiServerHarness(folder, names, capsys) as agents:
            agents.deploy_everywhere("web")
            agents.deploy("fjord", pod=None)
            agents.deploy("mesa")
            yield agents


def as_operator(agents, monkeypatch):
    """Let the commands of this test sign decisions."""
    operator = issue_operator(agents.authority, "oncall", datetime.now(UTC))
    save_pair(operator, agents.authority, agents.folder / "operator")
    monkeypatch.setenv("REPLICATOR_OPERATOR", str(agents.folder / "operator"))
