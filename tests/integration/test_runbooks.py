"""The runbooks show what the commands print during each fault."""

import re
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.mistaken_clusterset import MistakenClusterset
from tests.integration.probed_clusterset import ProbedClusterset
from tests.replicator.cli.command import run

pytestmark = pytest.mark.slow

RUNBOOKS = Path(__file__).parents[2] / "docs/operations/runbooks.md"


def advance_the_clock_of_west(agents):
    agents.clocks["west"].began_ns += 8 * 10**9


def shorten_the_certificate_of_east(agents):
    agents.renew("east", days=1 / 360)
    agents["east"].tls.check()


FAULTS = {
    "ReplicatorPacketLoss": lambda agents: agents.drop_uplink("west", 0.5),
    "ReplicatorClusterUnreachable": lambda agents: agents.drop_uplink("west"),
    "ReplicatorZoneUnreachable": lambda agents: agents.drop_pods(cluster="west", node="b1 b2"),
    "ReplicatorServicesOnLastResort": lambda agents: agents.drop_pods(service="ledger"),
    "ReplicatorClusterStale": lambda agents: agents.cut_links("west"),
    "ReplicatorPeerUnreachable": lambda agents: agents.network.cut("east", "west"),
    "A node is unreachable": lambda agents: agents.drop_pods(cluster="west", node="b1"),
    "ReplicatorClockOff": advance_the_clock_of_west,
    "ReplicatorCertificateEnds": shorten_the_certificate_of_east,
}
API_FAULTS = {
    "ReplicatorWritesRefused": ("slices", "403"),
    "ReplicatorViewOutdated": ("reads", "lost"),
}


def wording(text):
    """Drop the times and measurements, and the padding that depends on them."""
    return " ".join(re.sub(r"\b\d+ m \d+ s|\b\d[\d.:TZ-]*( m?s\b)?", "0", text).split())


async def assert_shown(heading, agents, capsys):
    section = RUNBOOKS.read_text("utf-8").split(f"# {heading}\n")[1].split("\n#")[0]
    command, shown = re.search(r"(?s)```console\n\$ replicator (.*?)\n(.*?)```", section).groups()
    words = *command.split(), "--agent", agents.address("east")
    with capture_logs():  # The agents would log to the command's standard output.
        printed = (await agents.run_client(run, capsys, *words)).out
    for part in shown.split("...\n"):
        assert wording(part) in wording(printed), f"it prints:\n{printed}"


@pytest.mark.parametrize("heading", FAULTS)
@in_virtual_time
async def test_the_command_prints_the_lines_shown(heading, tmp_path_factory, capsys):
    folder = tmp_path_factory.mktemp("w")  # Short enough for Unix sockets.
    async with ProbedClusterset(folder, ("east", "north", "west"), capsys) as agents:
        agents.run_everywhere("cart", "pay")
        agents.run_service("west", "ledger")
        await agents.settle()
        FAULTS[heading](agents)
        await agents.clock.sleep(60)
        await assert_shown(heading, agents, capsys)


@pytest.mark.parametrize("heading", API_FAULTS)
@in_virtual_time
async def test_the_command_prints_the_lines_shown_while_the_api_server_fails(
    heading, tmp_path_factory, capsys
):
    async with MistakenClusterset(tmp_path_factory.mktemp("w"), ("east", "west")) as agents:
        agents.deploy("east", pod=None)
        agents.deploy("west")
        await agents.settle()
        agents.apis["east"].faults.append(API_FAULTS[heading])
        agents.apis["east"].end_watches()
        agents.deploy("west", addresses=["10.2.0.9"])
        await agents.clock.sleep(120)
        await assert_shown(heading, agents, capsys)
