"""What `drain --wait` and the guide for removing a cluster do when clusters do not answer."""

import asyncio
import subprocess
from pathlib import Path

import pytest

from replicator.cli import drain_wait
from tests.install.guides import shell_blocks
from tests.integration.drain_fixtures import cli  # noqa: F401 - a fixture

GUIDE = Path(__file__).parents[2] / "docs/guides/add-remove-cluster.md"
DRAIN = "drain", "fjord", "--wait", "--service=shop/cart"


@pytest.fixture
def run(cli, monkeypatch):  # noqa: F811
    monkeypatch.setattr("replicator.reports.views.decisions._CONFIRM_SECONDS", 0.2)
    return cli


async def stop(agents, *names):
    for name in names:
        await agents.stop(name)
    await agents.until(lambda: not any(map(agents["mesa"].agent.links.connected, names)))


@pytest.mark.parametrize("down", [("tundra",), ("tundra", "fjord")])
async def test_drain_wait_exits_3_if_no_remaining_cluster_received_the_drain(agents, run, down):
    await stop(agents, *down)
    done = await run(*DRAIN, "--timeout=1s")
    assert (done.status, "is drained" in done.out) == (3, False)
    assert "clients in tundra may still need fjord" in done.err


async def test_drain_wait_succeeds_once_the_only_remaining_cluster_returns(
    agents, run, monkeypatch
):
    notes = []
    monkeypatch.setattr(drain_wait, "show_note", notes.append)
    await stop(agents, "tundra")
    draining = asyncio.ensure_future(run(*DRAIN))
    await agents.until(lambda: "mesa has written the drain" in notes)
    await agents.start("tundra")
    assert (await draining).status == 0
    assert "tundra has written the drain" in notes


async def make_fjord_the_hub(agents):
    hub = [one for one in agents.config("mesa")["peers"] if one["cluster"] == "fjord"]
    agents.settings["peers"] = hub
    for step in (agents.stop, agents.start):
        for name in ("mesa", "tundra"):
            await step(name)
    agents.export("tundra", "10.40.1.5")
    await agents.wait_replicated("tundra", "10.40.1.5")


@pytest.mark.slow
@pytest.mark.parametrize(("down", "timed_out"), [((), False), (("tundra",), True)])
async def test_drain_wait_counts_a_cluster_that_received_the_drain_through_a_hub(
    agents, run, down, timed_out
):
    await make_fjord_the_hub(agents)
    await stop(agents, *down)
    done = await run(*DRAIN, f"--timeout={1 if down else 10}s", "--output=json")
    assert (done.status, done.document["timed_out"]) == (3, timed_out)
    assert "clients in tundra may still need fjord" in done.err


@pytest.mark.parametrize("wait", [(), ("--wait",)])
@pytest.mark.parametrize(
    ("drained", "heading"),
    [("mesa", "mesa may be only partly drained"), ("tundra", "tundra is drained")],
)
async def test_a_drain_that_misses_clients_is_not_called_complete(
    agents, run, drained, heading, wait
):
    await stop(agents, "tundra")
    done = await run("drain", drained, *wait)
    status = 3 if wait and drained == "mesa" else 0
    assert (done.status, heading in done.out) == (status, True)


@pytest.mark.parametrize(("impact", "drain"), [(0, 0), (1, 0), (3, 0), (0, 1), (0, 3)])
def test_the_removal_guide_stops_at_an_error_or_a_partial_answer(tmp_path, impact, drain):
    block = shell_blocks(GUIDE.read_text("utf-8").partition("## Remove a cluster")[2])[0]
    command = f'replicator() {{ [ "$3" = impact ] && return {impact}; return {drain}; }}\n'
    done = subprocess.run(["/bin/sh", "-c", command + block], cwd=tmp_path, check=False)
    assert done.returncode == (impact or drain)
