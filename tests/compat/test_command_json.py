"""The JSON of the commands that scripts read keeps the keys and types of the previous release."""

import pytest

from replicator.cli.main import main
from tests.compat.agents import FIXTURES, Agents
from tests.compat.command_json import FILE, command_json

pytestmark = pytest.mark.extended


def test_commands_keep_every_recorded_key_and_its_type(tmp_path, capsys, monkeypatch):
    def cli(line):
        capsys.readouterr()
        main(line.split())
        return capsys.readouterr().out

    monkeypatch.chdir(tmp_path)
    agents = Agents(tmp_path)
    try:
        found = command_json(agents, cli)
    finally:
        agents.stop()
    missing = [line for line in (FIXTURES / FILE).read_text().splitlines() if line not in found]
    assert not missing, "\n".join(missing)
