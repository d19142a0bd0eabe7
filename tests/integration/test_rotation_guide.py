"""The check in the guide to CA rotation, on the output of whole agents."""

import asyncio
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from replicator.gossip.transport.pem import certificates_pem
from testbed.virtual.tls_agent_harness import TlsAgentHarness
from tests.replicator.cli.command import run
from tests.support import certificates

pytestmark = pytest.mark.skipif(not shutil.which("jq"), reason="the guide needs jq")

GUIDE = (Path(__file__).parents[2] / "docs/guides/certificates.md").read_text()
ROTATION = GUIDE.partition("## Rotate the CA\n")[2].partition("\n## ")[0]
BLOCKS = re.findall(r"```sh\n(.*?)```", ROTATION, re.DOTALL)
(HELPER,) = (block for block in BLOCKS if block.startswith("everywhere()"))
GUARDED_STEPS = [block for block in BLOCKS if block.startswith("everywhere ")]
TRUSTED, REISSUED, REMOVED = re.findall(r"publish && (everywhere .*)", GUIDE)
SAVED_OUTPUT = """
replicator() { if [ "$1" = pki ]; then cat "$3.json"; else cat "$2.json"; fi; }
publish() { echo published; }
"""
"""Replays the commands' output, because ``--context`` would need Kubernetes."""


@pytest.fixture
async def mesh(tmp_path_factory, capsys):
    async with TlsAgentHarness(tmp_path_factory.mktemp("w"), ("east", "west"), capsys) as made:
        await made.start_all()
        yield made
        await made.stop()


@pytest.fixture
def new(mesh, capsys):
    made = certificates.authority()
    for name, authority in (("ca", mesh.authority), ("ca-new", made)):
        file = mesh.folder / "mesh" / name / "ca.crt"
        file.parent.mkdir(parents=True)
        file.write_bytes(certificates_pem([authority.certificate]))
        Path(f"{file}.json").write_text(run(capsys, "pki", "check", file, "-o", "json").out)
    return made


async def objection(mesh, script, alter=lambda _: None):
    """Run part of the guide. Return its error, or nothing if it is complete."""
    statuses = {name: await mesh.document("status", at=name) for name in mesh.names}
    alter(statuses)
    for name, status in statuses.items():
        (mesh.folder / f"{name}.json").write_text(json.dumps(status))
    command = ["sh", "-c", SAVED_OUTPUT + HELPER + script]
    result = await asyncio.to_thread(
        subprocess.run, command, cwd=mesh.folder, capture_output=True, text=True
    )
    assert result.stdout == ("" if result.returncode else "complete\n")
    return result.stderr


@pytest.mark.slow
async def test_each_incomplete_step_fails_its_check_and_blocks_the_next(mesh, new):
    old, (reissue, remove) = mesh.authority, GUARDED_STEPS
    for step, scripts in (
        (lambda name: mesh.trust(name, old, new), (TRUSTED, reissue)),
        (lambda name: mesh.reissue(name, new, old), (REISSUED, remove)),
        (lambda name: mesh.trust(name, new), (REMOVED,)),
    ):
        for name in mesh.names:
            for script in scripts:
                assert f"{name} has not completed the step" in await objection(mesh, script)
            step(name)
        assert await objection(mesh, scripts[0]) == ""
        await mesh.wait_linked()


@pytest.mark.parametrize(
    ("alter", "expected"),
    [
        (lambda statuses: statuses.pop("west"), "west was not asked"),
        (lambda statuses: statuses["west"].pop("tls"), "west does not report its CAs"),
        (dict.clear, "no cluster answered"),
    ],
)
async def test_the_check_fails_for_a_cluster_whose_cas_are_unknown(mesh, new, alter, expected):
    for name in mesh.names:
        mesh.trust(name, mesh.authority, new)
    assert expected in await objection(mesh, TRUSTED, alter)
