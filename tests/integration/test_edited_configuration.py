"""What a running agent reports after an edit of its configuration file."""

from functools import partial

import yaml
from structlog.testing import capture_logs

from replicator.config import follow_config
from testbed.virtual import agent_harness
from testbed.virtual.virtual_loop import in_virtual_time


async def start(agents, monkeypatch):
    """Start an agent that follows a file, and return that file."""
    file = agents.folder / "fjord/agent.yaml"
    file.write_text(yaml.safe_dump(agents.config("fjord")))
    follow = follow_config(file, {})
    tls = partial(agent_harness.LiveTls, settings=lambda: follow().tls)
    monkeypatch.setattr(agent_harness, "LiveTls", tls)
    monkeypatch.setattr(agent_harness, "build", partial(agent_harness.build, reload=follow))
    await agents.start_all()
    return file


async def findings(agents):
    await agents.clock.sleep(11)
    return (await agents.query("fjord", "status"))["findings"]


@in_virtual_time
async def test_only_edits_that_need_a_restart_are_named_until_undone(tmp_path, monkeypatch):
    async with agent_harness.AgentHarness(tmp_path, ["fjord"]) as agents:
        file = await start(agents, monkeypatch)
        original, edited = file.read_text(), agents.config("fjord")
        edited |= {"discovery": "127.0.0.1:18001", "probes": {"interval": "2s"}}
        edited["tls"] |= {"key": "other.key", "refused": ["mesa"]}
        edited["stale"] = {"policy": "withdraw"}
        with capture_logs() as logs:
            file.write_text(yaml.safe_dump(edited))
            (found,) = [one for one in await findings(agents) if one["code"] == "restart_needed"]
        assert found["message"].endswith(": discovery, stale.policy, tls.key")
        assert found["exit_status"] == 0
        assert [entry["event"] for entry in logs].count("restart_needed") == 1
        file.write_text(f"# A comment changes nothing.\n{original}")
        agents.tls["fjord"].check()
        assert await findings(agents) == []


@in_virtual_time
async def test_an_invalid_file_is_not_reported_as_a_tls_failure(tmp_path, monkeypatch):
    async with agent_harness.AgentHarness(tmp_path, ["fjord"]) as agents:
        file = await start(agents, monkeypatch)
        with capture_logs() as logs:
            file.write_text(file.read_text() + "probes: {}\nprobes: {}\n")
            agents.tls["fjord"].check()
        (found,) = await findings(agents)
        assert found["message"].startswith("the configuration is invalid")
        assert [entry["event"] for entry in logs] == ["config_reload_failed"]
