"""The manual's ``jq`` expressions, on the output of the real commands.

``test_rotation_guide.py`` runs the helper ``everywhere``.
"""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from replicator.transport.certificate_authority import issue_operator, save_pair
from testbed.virtual.agent_harness import AgentHarness
from tests.install.guides import shell_blocks
from tests.replicator.cli.command import run

ROOT = Path(__file__).parents[2]
BLOCKS = [
    block
    for page in (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
    for block in shell_blocks(page.read_text("utf-8"))
    if re.search(r"\bjq\b", block)
]
REMOVAL, ROTATION, KEY_IN_USE = "drain west --wait", "everywhere()", "key_in_use()"
REPLICATOR = f"""
replicator() {{
  if [ "$1" = --context ]; then shift 2; fi
  "{sys.executable}" -m replicator "$@"
}}
"""
"""``REPLICATOR_AGENT`` stands in for ``--context``, which would need Kubernetes."""

needs_jq = pytest.mark.skipif(not shutil.which("jq"), reason="the guide needs jq")


def block_with(text):
    (block,) = (one for one in BLOCKS if text in one)
    return block


def shell(script, directory, **variables):
    return subprocess.run(
        ["/bin/sh", "-c", REPLICATOR + script],
        cwd=directory,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        check=False,
    )


def test_every_shell_block_with_jq_has_a_test():
    assert sorted(BLOCKS) == sorted(map(block_with, (REMOVAL, ROTATION, KEY_IN_USE)))


@pytest.fixture
async def agents(folder):
    async with AgentHarness(folder, ("east", "west", "north")) as harness:
        operator = issue_operator(harness.authority, "oncall", harness.now)
        save_pair(operator, harness.authority, folder / "mesh" / "operator")
        yield harness
        await harness.stop()


async def remove_west(agents, *, shadowed=(), stopped=()):
    """Run the guide's check. Return the last file that it wrote, and whether it lets you go on."""
    for number, name in enumerate(agents.names, 1):
        agents.export(name, f"10.{number}.0.1")
        mode = "shadow" if name in shadowed else "directory"
        agents.settings["target"] = {"mode": mode, "path": str(agents.folder / name / "target")}
        await agents.start(name)
    await agents.until(lambda: all(map(agents.is_synced, agents.names)))
    await agents.until(
        lambda: all(agents[name].local.imports.router.current for name in agents.names)
    )
    for name in stopped:
        await agents.stop(name)
    done = await agents.run_client(
        lambda: shell(block_with(REMOVAL), agents.folder, REPLICATOR_AGENT=agents.address("east"))
    )
    last = "drain" if (agents.folder / "drain.json").exists() else "impact"
    proceeds = done.stdout.endswith("Every cluster has written the drain.\n")
    return json.loads((agents.folder / f"{last}.json").read_bytes()), proceeds


@needs_jq
async def test_the_removal_guide_proceeds_once_every_cluster_has_written_the_drain(agents):
    drain, proceeds = await remove_west(agents)
    assert (proceeds, drain["confirmed"]) == (True, ["east", "north", "west"])


@needs_jq
async def test_the_removal_guide_stops_before_the_drain_if_a_cluster_is_unchecked(agents):
    impact, proceeds = await remove_west(agents, stopped=["north"])
    assert (proceeds, impact["scenario"], impact["lost"]) == (False, "outage", [])
    assert [one["cluster"] for one in impact["unchecked"]] == ["north"]


@needs_jq
async def test_the_removal_guide_stops_if_a_cluster_answers_but_is_unconfirmed(agents):
    drain, proceeds = await remove_west(agents, shadowed=["north"])
    assert (proceeds, drain["unchecked"], drain["timed_out"]) == (False, [], False)
    assert [one["cluster"] for one in drain["unconfirmed"]] == ["north"]


@needs_jq
def test_the_revocation_guide_prints_the_id_of_the_key_in_the_secret(tmp_path, capsys):
    authority, west = tmp_path / "mesh" / "ca", tmp_path / "west"
    assert run(capsys, "pki", "init", authority, "--clusterset", "prod").status == 0
    subject = "--cluster", "west", "--host", "127.0.0.1"
    assert run(capsys, "pki", "issue", west, "--ca", authority, *subject).status == 0
    secret = base64.b64encode((west / "tls.crt").read_bytes()).decode()
    cluster = f"kubectl() {{ echo {secret}; }}\ncmctl() {{ :; }}\n"
    key = shell(cluster + block_with(KEY_IN_USE), tmp_path).stdout.strip()
    assert re.fullmatch(r"\S{16,}", key)
    assert key in run(capsys, "pki", "check", west / "tls.crt").out
