"""Results count for exactly as long as the simulated code is unchanged."""

import subprocess
import sys

import pytest

from tests.long.code import ROOT, code_of_tree, simulated_files

LOADED = """
import sys
from replicator.lab.simulation.plan import make_plan
from replicator.lab.simulation.run import run
from tests.long.shapes import SHAPES
for seed, shape in enumerate(SHAPES):
    run(make_plan(seed, shape))
for name, module in sys.modules.items():
    if name.partition(".")[0] in ("crdt", "clusters", "replicator"):
        print(module.__file__)
"""


def test_the_code_hash_covers_every_module_that_a_simulation_loads():
    loaded = subprocess.check_output([sys.executable, "-c", LOADED], cwd=ROOT, text=True)
    files = set(loaded.splitlines())
    assert str(ROOT / "replicator/routing/decide.py") in files
    assert files <= {str(ROOT / file) for file in simulated_files()}


def test_the_code_hash_changes_only_when_simulated_code_changes(tmp_path):
    def commit(name, text):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        for words in (["init"], ["add", "."], [*author, "commit", "--no-gpg-sign", "-m", name]):
            subprocess.run(["git", *words], cwd=tmp_path, check=True, capture_output=True)  # noqa: S607

    for name in ("__init__", "lab/__init__", "lab/simulation/__init__", "merge"):
        commit(f"replicator/{name}.py", "")
    commit("replicator/lab/simulation/run.py", "def run():\n    import replicator.merge\n")
    before = code_of_tree(tmp_path).code

    commit("replicator/cli.py", "VERBOSE = True\n")
    assert code_of_tree(tmp_path).code == before
    commit("replicator/merge.py", "BIAS = 1\n")
    assert code_of_tree(tmp_path).code != before
    (tmp_path / "replicator/merge.py").write_text("BIAS = 2\n")
    with pytest.raises(ValueError, match="commit these changes first"):
        code_of_tree(tmp_path)
