"""Snapshots, settings and journals that earlier releases wrote."""

import json
import shutil
import sqlite3
from contextlib import closing

import pytest
import yaml

from crdt import pack
from replicator.agent.storage.journal import Journal
from replicator.cli.main import main
from replicator.config import parse_config, unknown_variables
from replicator.errors import JournalError
from replicator.gossip.origins import unsigned_decisions
from tests.compat.agents import FIXTURES
from tests.compat.releases import RELEASES

OLDEST = FIXTURES / "152549c"
REMOVED_LIMITS = "frame", "entry", "handshakes", "handshakes_per_address"


def dump(path):
    with closing(sqlite3.connect(path)) as connection:
        return list(connection.iterdump())


@pytest.mark.parametrize("release", RELEASES)
def test_a_snapshot_verifies_unless_it_was_edited(release, tmp_path):
    file, bundle = FIXTURES / release / "snapshot.json", str(FIXTURES / release / "ca.crt")
    assert main(["snapshot", "verify", str(file), "--trust-bundle", bundle]) == 0
    assert main(["snapshot", "show", str(file)]) == 0
    assert main(["diff", str(file), str(file)]) == 0
    edited = tmp_path / "edited.json"
    edited.write_text(file.read_text().replace('"drained"', '"undrained"'))
    assert main(["snapshot", "verify", str(edited), "--trust-bundle", bundle]) == 1


@pytest.mark.parametrize("release", RELEASES)
def test_diff_calls_a_snapshot_the_same_only_if_it_was_not_edited(release, tmp_path, capsys):
    file, edited = FIXTURES / release / "snapshot.json", tmp_path / "edited.json"
    edited.write_text(file.read_text().replace('"drained"', '"undrained"'))
    for other in (file, edited):
        main(["diff", str(file), str(other)])
        printed = capsys.readouterr()
        assert ("same state" in printed.out) == (other is file)
        assert ("was edited" in printed.err) == (other is edited)


@pytest.mark.parametrize("release", RELEASES)
def test_the_output_of_config_show_loads_from_a_file_and_the_environment(release):
    def variables(section, prefix):
        for key, value in section.items():
            if isinstance(value, dict) and value:
                yield from variables(value, f"{prefix}_{key.upper()}")
            else:
                yield f"{prefix}_{key.upper()}", json.dumps(value).strip('"')

    file = FIXTURES / release / "config.json"
    settings = json.loads(file.read_bytes())
    if file.parent == OLDEST:  # Only that release printed values for the limits that are removed.
        settings["limits"] |= dict.fromkeys(REMOVED_LIMITS)
    environ = dict(variables(settings, "REPLICATOR"))
    assert unknown_variables(environ) == []
    assert parse_config(json.dumps(settings).encode(), file, {}) == parse_config(
        b"{}", file, environ
    )


@pytest.mark.parametrize(
    "file",
    sorted([*FIXTURES.glob("*/agent.yaml"), *FIXTURES.glob("*/values.yaml")]),
    ids=lambda file: f"{file.parent.name}-{file.stem}",
)
def test_the_settings_that_init_wrote_load(file):
    """A release has such a fixture if it wrote something else than the one before it."""
    data = file.read_bytes()
    if file.stem == "values":
        settings = yaml.safe_load(data)["config"]
        settings.setdefault("source", {})["kind"] = "kubernetes"  # as the chart does
        data = json.dumps(settings).encode()
    config = parse_config(data, file, {})
    assert (config.cluster, [peer.cluster for peer in config.peers]) == ("east", ["west"])


def test_init_recreates_missing_helm_values_of_an_existing_cluster(tmp_path):
    command = ["init", str(tmp_path), "--clusterset", "prod", "--cluster", "east=127.0.0.1:7443"]
    assert main(command) == 0
    (tmp_path / "east/values.yaml").unlink()
    assert main([*command, "--cluster", "west=127.0.0.1:7444"]) == 0
    assert "west" in (tmp_path / "east/values.yaml").read_text()


async def test_migrating_a_0_1_journal_keeps_backups_that_a_second_open_leaves_unchanged(tmp_path):
    state = shutil.copytree(OLDEST / "west/state", tmp_path / "state")
    before = {name: dump(state / name) for name in ("own.db", "remote.db")}
    for _ in range(2):
        journal = await Journal.open(state)
        _, remotes = await journal.load()
        await journal.remember("used", b"1")
        await journal.close()
        assert [remote.cluster for remote in remotes] == ["east", "north"]
        assert {name: dump(state / f"{name}.152549c") for name in before} == before


async def test_a_damaged_journal_file_is_not_migrated(tmp_path):
    state = shutil.copytree(OLDEST / "west/state", tmp_path / "state")
    with closing(sqlite3.connect(state / "remote.db")) as connection, connection:
        connection.execute("UPDATE origins SET crc = 0 WHERE cluster = 'north'")
    before = dump(state / "remote.db")
    with pytest.raises(JournalError, match="checksum mismatch in the head of north"):
        await Journal.open(state)
    assert dump(state / "remote.db") == before


def test_journal_migration_keeps_only_the_latest_unsigned_decisions_that_have_an_effect():
    cells = [
        ([4, "a", "drain", "east", "", ""], [2, "a", "undrained"]),
        ([4, "b", "drain", "east", "", ""], [1, "b", "drained"]),
        ([4, "b", "drain", "west", "", ""], [1, "b", "drained-last"]),
        ([4, "a", "drain", "west", "", ""], [1, "a", "undrained"]),
        ([4, "a", "weight", "east", "shop", "cart"], [1, "a", 100]),
        ([4, "a", "weight", "west", "", ""], [1, "a", 101]),
        ([4, "a", "unknown"], None),
        ([5, "a", "south"], ["admit", 2, 1, "a"]),
        ([5, "b", "south"], ["forget", 1, 1, "b"]),
    ]
    found = unsigned_decisions.extract((pack(key), 1, 0, pack(value)) for key, value in cells)
    problems = unsigned_decisions.problems(unsigned_decisions.load(unsigned_decisions.dump(found)))
    commands = [problem.message.split("`")[1] for problem in problems]
    assert commands == ["drain west --last", "weight east 100 --service shop/cart"]
