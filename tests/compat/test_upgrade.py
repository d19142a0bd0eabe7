"""Real agents start from the state and the written objects of earlier releases."""

import json
import re

import pytest

from replicator.cli.main import main
from tests.compat.agents import FIXTURES, eventually
from tests.compat.record import DECISIONS, JSON_COMMANDS, command_keys
from tests.compat.releases import COMMITS, NEW_FORMATS, PREVIOUS, RELEASES
from tests.compat.surface import static_surface
from tests.integration.advised_clusterset import commands_in

pytestmark = pytest.mark.extended
IN_CI = NEW_FORMATS | {COMMITS[PREVIOUS]}


def decide(agents, line):
    operator = str(agents.directory / "operator")
    options = "--agent", agents.address("west"), "--operator", operator
    assert main([*line.split(), *options]) == 0


def unsigned(agents, name):
    """The commands that the agent's findings ask the operator to run."""
    found = [f for f in agents.get(name, "status")["findings"] if f["code"] == "unsigned_decision"]
    return {re.search("`replicator (.*?) --operator", one["cure"])[1] for one in found}


def assert_restored(agents, written):
    eventually(lambda: "items" in agents.get("west", "routed"))
    routed = agents.get("west", "routed")["items"]
    ready = sorted(one["address"] for one in routed if one["ready"])
    assert [address[:4] for address in ready] == ["10.2", "10.2", "10.3"]
    assert len(agents.get("west", "endpoints")["items"]) == len(written) + 2
    assert agents.get("west", "status")["forgotten"] == ["south"]
    eventually(lambda: agents.written("west") == written)


@pytest.mark.parametrize(
    "release",
    [pytest.param(one, marks=() if one in IN_CI else pytest.mark.slow) for one in RELEASES],
)
def test_state_and_public_surface_survive_an_upgrade(
    release, restored, tmp_path, capsys, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    with restored(release, tmp_path) as agents:
        written = agents.written("west")
        agents.start("west")
        assert_restored(agents, written)
        agents.export("east", 3)
        agents.start("east")
        eventually(lambda: agents.written("west") == {**written, "10.1.0.3": False})

        surface = static_surface()
        capsys.readouterr()
        for line in (*DECISIONS, *JSON_COMMANDS):
            if line in DECISIONS:
                decide(agents, f"{line} -o json")
            else:
                assert main([*line.split(), "-o", "json"]) == 0
            surface.update(command_keys(line, capsys.readouterr().out))
        surface.update(agents.surface("west"))

    promised = set((FIXTURES / "surface.txt").read_text().splitlines())
    missing = promised - surface
    assert not missing, "\n".join(sorted(missing))


@pytest.mark.slow
def test_unsigned_decisions_stay_local_until_they_are_signed(restored, tmp_path, capsys):
    with restored("152549c", tmp_path) as agents:
        written = agents.written("west")
        agents.start("west")
        agents.stop()
        agents.start("west", "north")  # north has lost its disk, so it knows no decision
        eventually(lambda: len(agents.written("north")) == 2)
        assert_restored(agents, written)
        assert agents.get("north", "history")["items"] == []
        commands = unsigned(agents, "west")
        assert commands == {line.removesuffix(" --yes") for line in DECISIONS}

        for line in ("undrain east", *DECISIONS[1:]):
            decide(agents, line)
        assert "no longer drained" in capsys.readouterr().out
        assert unsigned(agents, "west") == set()
        eventually(lambda: agents.written("west").get("10.1.0.1"))
        eventually(lambda: agents.get("north", "status")["forgotten"] == ["south"])
        agents.export("north", 3)
        eventually(lambda: "10.3.0.3" in agents.written("west"))


@pytest.mark.slow
def test_the_advised_commands_replicate_unsigned_decisions_and_keep_their_effect(
    restored, tmp_path, capsys
):
    with restored("152549c", tmp_path) as agents:
        written, west = agents.written("west"), ["--agent", agents.address("west")]
        agents.start("west", "north")
        eventually(lambda: len(agents.written("north")) == 2)
        assert_restored(agents, written)
        capsys.readouterr()
        main(["doctor", "-o", "json", *west])
        rows = json.loads(capsys.readouterr().out)["items"]
        cures = " ".join(row["cure"] for row in rows if row["code"] == "unsigned_decision")
        values = {"DIR": str(tmp_path / "kim"), "CA": str(agents.directory / "ca"), "NAME": "kim"}
        assert main(*commands_in(cures, "pki", **values)) == 0
        for words in commands_in(cures, "drain|forget|stale|weight", **values):
            confirmation = ["--yes"] if words[0] == "forget" else []
            assert main([*words, *west, *confirmation]) == 0
        eventually(lambda: len(agents.get("north", "history")["items"]) == len(DECISIONS))
        assert unsigned(agents, "west") == set()
        assert_restored(agents, written)


@pytest.mark.slow
def test_the_previous_release_keeps_slices_and_decisions_after_a_rollback(
    restored, source_of, tmp_path
):
    tree = source_of(COMMITS[PREVIOUS])
    with restored(COMMITS[PREVIOUS], tmp_path) as agents:
        written = {**agents.written("west"), "10.1.0.3": False}
        agents.export("east", 3)
        agents.start("west", "east")
        eventually(lambda: agents.written("west") == written)
        decide(agents, "drain east --reason upgraded")
        (tmp_path / "new.json").write_bytes(agents.request("west", "/v1/snapshot")[1])
        agents.stop()

        agents.tree = tree
        agents.start("west")
        assert_restored(agents, written)
        assert agents.get("west", "history")["items"][-1]["reason"] == "upgraded"
        agents.output(
            "-m", "replicator", "snapshot", "verify", "new.json", "--trust-bundle=west/ca.crt"
        )
