"""``forget`` and ``admit`` release a pinned UID across agents and checkpoints of release 1.9."""

import gzip
import json
import shutil
from uuid import uuid4

import pytest

from replicator.cli.main import main
from tests.compat.agents import ROOT, eventually
from tests.compat.releases import COMMITS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def restart(agents, name, tree):
    if name in agents.running:
        agents.stop(name)
    agents.tree = tree
    agents.start(name)


def checkpoint(agents):
    path = agents.directory / "west/state/checkpoint.json.gz"
    return json.loads(gzip.decompress(path.read_bytes()))


@pytest.mark.parametrize("decider", ["1.9", "current"])
def test_a_rebuilt_cluster_of_release_1_9_is_admitted_and_pinned(
    restored, source_of, tmp_path, decider
):
    old = source_of(COMMITS["1.9"])
    with restored(COMMITS["1.9"], tmp_path) as agents:
        identity = tmp_path / "east/source/.replicator-uid"

        def is_pinned():
            return identity.read_text().strip() in checkpoint(agents).get("pins", {}).get(
                "east", ()
            )

        restart(agents, "west", ROOT)
        restart(agents, "east", old)
        eventually(is_pinned)

        agents.stop("east")
        shutil.rmtree(tmp_path / "east/state")
        identity.write_text(f"{uuid4()}\n")
        agents.export("east", 3)
        restart(agents, "west", old if decider == "1.9" else ROOT)
        options = f"--agent={agents.address('west')}", f"--operator={tmp_path / 'operator'}"
        assert main(["forget", "east", "--yes", *options]) == 0
        assert main(["admit", "east", *options]) == 0
        assert (checkpoint(agents)["revision"] == 7) == (decider == "1.9")

        restart(agents, "west", ROOT)
        restart(agents, "east", old)
        eventually(lambda: "10.1.0.3" in agents.written("west"))
        eventually(is_pinned)
