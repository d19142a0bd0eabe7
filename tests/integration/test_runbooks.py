"""The runbooks show what the commands print during each fault."""

import re
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.probed_clusterset import ProbedClusterset
from tests.replicator.cli.command import run

RUNBOOKS = Path(__file__).parents[2] / "docs/operations/runbooks.md"
FAULTS = {
    "ReplicatorPacketLoss": lambda agents: agents.drop_uplink("west", 0.5),
    "ReplicatorClusterUnreachable": lambda agents: agents.drop_uplink("west"),
    "ReplicatorZoneUnreachable": lambda agents: agents.drop_pods(cluster="west", node="b1 b2"),
    "ReplicatorServicesOnLastResort": lambda agents: agents.drop_pods(service="ledger"),
    "ReplicatorClusterStale": lambda agents: agents.cut_links("west"),
    "ReplicatorPeerUnreachable": lambda agents: agents.network.cut("east", "west"),
    "A node is unreachable": lambda agents: agents.drop_pods(cluster="west", node="b1"),
}


def wording(text):
    """Drop the times and measurements, and the padding that depends on them."""
    return " ".join(re.sub(r"\b\d+ m \d+ s|\b\d[\d.:TZ-]*( m?s\b)?", "0", text).split())


@pytest.mark.slow
@pytest.mark.parametrize("heading", FAULTS)
@in_virtual_time
async def test_the_command_prints_the_lines_shown(heading, tmp_path_factory, capsys):
    section = RUNBOOKS.read_text("utf-8").split(f"# {heading}\n")[1].split("\n#")[0]
    command, shown = re.search(r"(?s)```console\n\$ replicator (.*?)\n(.*?)```", section).groups()
    folder = tmp_path_factory.mktemp("w")  # Short enough for Unix sockets.
    async with ProbedClusterset(folder, ("east", "north", "west"), capsys) as agents:
        agents.run_everywhere("cart", "pay")
        agents.run_service("west", "ledger")
        await agents.settle()
        FAULTS[heading](agents)
        await agents.clock.sleep(60)
        words = *command.split(), "--agent", agents.address("east")
        with capture_logs():  # The agents would log to the command's standard output.
            printed = (await agents.run_client(run, capsys, *words)).out
    for part in shown.split("...\n"):
        assert wording(part) in wording(printed), f"it prints:\n{printed}"
