import json
import shutil
import subprocess
from contextlib import contextmanager
from functools import cache

import pytest

from replicator.cli.main import main
from tests.compat.agents import CLUSTERS, FIXTURES, Agents
from tests.compat.record import extract


@contextmanager
def _restored(release, directory):
    shutil.copytree(FIXTURES / release, directory, dirs_exist_ok=True)
    authority = str(directory / "ca")
    assert main(["pki", "init", authority, "--clusterset", "prod"]) == 0
    subjects = {name: ["--cluster", name, "--host", "127.0.0.1"] for name in CLUSTERS}
    for name, subject in {**subjects, "operator": ["--operator", "oncall"]}.items():
        assert main(["pki", "issue", str(directory / name), "--ca", authority, *subject]) == 0
        with (directory / name / "ca.crt").open("a") as bundle:
            bundle.write((directory / "ca.crt").read_text())
    agents = Agents(directory)
    for entry in json.loads((directory / "snapshot.json").read_bytes())["entries"]:
        kind, name, *_ = entry["element"]
        if kind == "cluster":  # the state is bound to the UID in each source directory
            (directory / name / "source" / ".replicator-uid").write_text(
                entry["value"]["uid"] + "\n"
            )
    try:
        yield agents
    finally:
        agents.stop()


@pytest.fixture(scope="session")
def restored():
    """Copies the fixtures of a release and issues certificates; starts no agent."""
    return _restored


@pytest.fixture(scope="session")
def source_of(tmp_path_factory):
    """Returns the directory with the source code of a release."""

    @cache
    def unpack(release):
        try:
            return extract(release, tmp_path_factory.mktemp(release) / "tree")
        except OSError, subprocess.CalledProcessError:
            pytest.skip("needs the repository's Git history")

    return unpack
