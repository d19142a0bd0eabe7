"""Snapshots, settings and journals that earlier releases wrote."""

import asyncio
import json
import shutil
import sqlite3
from contextlib import ExitStack, closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from clusters.clock import SystemClock
from crdt import pack
from replicator.agent.storage.journal import Journal
from replicator.cli.compat import lock_source
from replicator.cli.main import main
from replicator.config import parse_config, unknown_variables
from replicator.diagnosis.findings import findings_of
from replicator.errors import InputError, JournalError
from replicator.origins import compat
from tests.compat.agents import FIXTURES
from tests.compat.releases import RELEASES

OLDEST = FIXTURES / "152549c"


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
def test_every_setting_of_an_older_release_is_accepted_from_a_file_and_the_environment(release):
    def variables(section, prefix):
        for key, value in section.items():
            if isinstance(value, dict) and value:
                yield from variables(value, f"{prefix}_{key.upper()}")
            else:
                yield f"{prefix}_{key.upper()}", json.dumps(value).strip('"')

    file = FIXTURES / release / "config.json"
    environ = dict(variables(json.loads(file.read_bytes()), "REPLICATOR"))
    assert unknown_variables(environ) == []
    assert parse_config(file.read_bytes(), file, {}) == parse_config(b"{}", file, environ)


def test_deprecated_settings_get_a_warning_each():
    text = b"""
clusterset: prod
cluster: east
peers: [{cluster: east, url: "https://standby.example:7443"}]
source: {kind: kubernetes, export: all}
target: {mode: endpointslices}
limits: {frame: 1MiB, handshakes: 100}
lease: {name: x, enabled: true}
"""
    config = parse_config(text, Path("agent.yaml"), {})
    assert (config.lease.name, config.peers) == ("x", ())
    named = [warning.split()[0] for warning in config.deprecations()]
    assert named == ["limits.frame", "limits.handshakes", "target.mode:", "peers:"]


async def test_lease_enabled_on_a_directory_source_warns_and_lets_one_agent_run_at_a_time(tmp_path):
    text = b"{clusterset: a, cluster: b, source: {kind: directory, path: .}, lease: {enabled: on}}"
    config = parse_config(text, tmp_path / "agent.yaml", {})
    assert [warning.split()[0] for warning in config.deprecations()] == ["lease.enabled"]
    clock, stop = SystemClock(), asyncio.Event()
    with ExitStack() as first, ExitStack() as second:
        assert await lock_source(config.source.path, first, clock, stop)
        waiting = asyncio.create_task(lock_source(config.source.path, second, clock, stop))
        await asyncio.sleep(0)
        assert not waiting.done()
        first.close()
        assert await waiting
        stop.set()
        assert not await lock_source(config.source.path, first, clock, stop)


def test_the_status_of_an_old_agent_asks_for_an_upgrade():
    findings = findings_of(json.loads((OLDEST / "status.json").read_bytes()))
    assert "agent_outdated" in [finding.code for finding in findings]


def test_doctor_asks_to_upgrade_an_agent_that_cannot_forward_queries(monkeypatch, capsys):
    def connect(_agent, cluster=None):
        status = json.loads((OLDEST / "status.json").read_bytes())
        error = InputError("no such path") if cluster else None
        return Mock(
            items=lambda _: status["clusters"], status=Mock(return_value=status, side_effect=error)
        )

    monkeypatch.setattr("replicator.cli.doctor.connect", connect)
    monkeypatch.setattr("replicator.cli.all_agents.connect", connect)
    assert main(["doctor"]) == 1
    assert "upgrade all agents" in capsys.readouterr().out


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
    found = compat.extract((pack(key), 1, 0, pack(value)) for key, value in cells)
    problems = compat.problems(compat.load(compat.dump(found)))
    commands = [problem.message.split("`")[1] for problem in problems]
    assert commands == ["drain west --last", "weight east 100 --service shop/cart"]
