"""The checkpoint of every revision opens, and the previous release reads the current one."""

import gzip
import json
import subprocess
import sys

import pytest

from replicator.failover.checkpoint.document import KEY, REVISION, decode, encode
from tests.compat.agents import FIXTURES
from tests.compat.full_checkpoint import OWNER, full_checkpoint
from tests.compat.releases import COMMITS, PREVIOUS

RECORDED = {
    file.parent.name: file.read_bytes() for file in sorted(FIXTURES.glob("*/checkpoint.json.gz"))
}
REWRITE = f"""
import sys
from replicator.checkpoint.document import KEY, decode, encode
checkpoint = decode({{KEY: sys.stdin.buffer.read()}}, {OWNER!r})
sys.stdout.buffer.write(encode(checkpoint, {OWNER!r})[KEY])
"""


def revision_of(stored):
    return json.loads(gzip.decompress(stored)).get("revision", 1)


def test_every_released_revision_is_recorded():
    latest = revision_of(RECORDED[COMMITS[PREVIOUS]])
    assert set(map(revision_of, RECORDED.values())) == set(range(1, latest + 1))


@pytest.mark.parametrize("commit", RECORDED)
def test_a_recorded_checkpoint_opens_whole(commit):
    stored = RECORDED[commit]
    document = json.loads(gzip.decompress(stored))
    path = document["paths"]["west"]
    if revision_of(stored) >= 11:
        del path["witnesses"]  # It is written empty, because earlier releases require it.
    assert all([*document.values(), *path.values()]), "a key is unused"
    assert decode({KEY: stored}, OWNER) == full_checkpoint(revision_of(stored))


@pytest.mark.extended
def test_the_previous_release_rewrites_the_checkpoint_and_keeps_all_that_it_knows(source_of):
    commit = COMMITS[PREVIOUS]
    written = encode(full_checkpoint(REVISION), OWNER)[KEY]
    command = sys.executable, "-c", REWRITE
    rewritten = subprocess.check_output(command, input=written, cwd=source_of(commit))
    assert decode({KEY: rewritten}, OWNER) == full_checkpoint(revision_of(RECORDED[commit]))
