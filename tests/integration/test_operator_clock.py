"""Decisions that are signed or judged by a wrong clock."""

from types import SimpleNamespace

import pytest

from replicator.cli import signing
from replicator.gossip.transport.certificate_authority import issue_operator, save_pair

HOUR = 3600


@pytest.fixture
async def laptop(agents, capsys, monkeypatch):
    """Runs a command against mesa, with a clock that is some seconds ahead."""
    operator = issue_operator(agents.authority, "oncall", agents.now)
    save_pair(operator, agents.authority, agents.folder / "operator")
    monkeypatch.setenv("REPLICATOR_OPERATOR", str(agents.folder / "operator"))
    monkeypatch.setenv("REPLICATOR_AGENT", agents.address("mesa"))
    agents.export("fjord", "10.20.1.4")
    await agents.start_all()
    await agents.wait_replicated("fjord", "10.20.1.4")

    async def command(ahead, words):
        now = agents.clocks["mesa"].wall_ns() + ahead * 10**9
        monkeypatch.setattr(signing, "time", SimpleNamespace(time_ns=lambda: now))
        return await agents.run_cli(capsys, *words.split())

    return command


def in_force(agents):
    return [row["setting"] for row in agents["mesa"].views.operations.history() if row["in_force"]]


async def test_a_decision_that_has_already_ended_is_refused_and_replaces_nothing(agents, laptop):
    await laptop(0, "drain fjord")
    for words in (
        "drain fjord",
        "drain fjord --evacuate --close-connections-after 5s",
        "weight fjord 10",
        "stale withdraw",
        "forget fjord --yes",
    ):
        done = await laptop(-HOUR, f"{words} --for 30m")
        assert done.status == 1
        assert "your clock is 1 h 0 m behind" in done.err
        assert in_force(agents) == ["drained"]


@pytest.mark.parametrize(
    ("ahead", "named"), [(-70, "behind"), (-50, None), (50, None), (70, "ahead of")]
)
async def test_a_clock_that_is_over_a_minute_off_is_named(agents, laptop, ahead, named):
    done = await laptop(ahead, "drain fjord --for 30m")
    assert (done.status, in_force(agents)) == (0, ["drained"])
    assert (f"{named} the agent's" in done.err) if named else ("clock" not in done.err)


async def test_a_later_decision_wins_whatever_the_clocks_say(agents, laptop):
    await laptop(HOUR, "drain fjord")
    assert (await laptop(-HOUR, "undrain fjord --for 30m")).status == 0
    assert in_force(agents) == []


async def test_a_cluster_by_whose_clock_a_decision_has_ended_is_named(agents, laptop):
    agents.clocks["tundra"].began_ns += HOUR * 10**9
    await agents.clock.sleep(8)
    assert "no effect in tundra" in (await laptop(0, "drain fjord --for 30m")).err
    assert "no effect" not in (await laptop(0, "drain fjord --for 2h")).err
