"""The manual's ``jq`` expressions, on the output of the real commands.

``test_rotation_guide.py`` runs the helper ``everywhere``, and ``test_after_an_incident.py`` the
filter for the log.
"""

import base64
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.install.guides import shell_blocks
from tests.replicator.cli.command import run

ROOT = Path(__file__).parents[2]
BLOCKS = [
    block
    for page in (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
    for block in shell_blocks(page.read_text("utf-8"))
    if re.search(r"\bjq\b", block)
]
ROTATION, KEY_IN_USE = "everywhere()", "key_in_use()"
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
    tested = ROTATION, KEY_IN_USE, "route_changed"
    assert sorted(BLOCKS) == sorted(map(block_with, tested))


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
