"""Release 1.1 reads the checkpoint that this version writes, and the reverse."""

import subprocess
import sys
from dataclasses import replace

import pytest

from replicator.checkpoint.document import KEY, decode, encode
from replicator.routing.model import Reachability, Verdict
from tests.compat.record import extract
from tests.replicator.checkpoint.test_document import OWNER, example

REWRITE = f"""
import sys
from replicator.checkpoint.document import KEY, decode, encode
checkpoint = decode({{KEY: sys.stdin.buffer.read()}}, {OWNER!r})
sys.stdout.buffer.write(encode(checkpoint, {OWNER!r})[KEY])
"""


@pytest.mark.slow
def test_release_1_1_rewrites_a_newer_checkpoint_and_drops_only_the_zone_verdicts(tmp_path):
    try:
        tree = extract("9a7b799", tmp_path / "tree")
    except (OSError, subprocess.CalledProcessError):
        pytest.skip("needs the repository's Git history")
    checkpoint = example(a=Verdict(Reachability.UNREACHABLE, 8, 1))
    checkpoint = replace(checkpoint, history=checkpoint.decisions)
    written = encode(checkpoint, OWNER)[KEY]
    rewritten = subprocess.check_output([sys.executable, "-c", REWRITE], input=written, cwd=tree)
    assert decode({KEY: rewritten}, OWNER) == replace(checkpoint, paths=example().paths)
