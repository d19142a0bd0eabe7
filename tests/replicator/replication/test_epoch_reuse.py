"""Rule C10: an agent that starts without its disk and its peers can reuse an earlier epoch."""

from __future__ import annotations

import pytest

from tests.support.replicas import World


@pytest.mark.covers("C10")
def test_agent_that_reused_an_epoch_opens_a_higher_one_on_reconnecting() -> None:
    world = World("fjord", "mesa", "tundra")
    world["fjord"].publish("10.20.1.4", "10.20.1.5")
    world.mesh()
    world.run(1.0)
    world.cut("fjord")
    world.cut("tundra")
    world.crash("fjord", empty=True)
    world["fjord"].publish("10.20.1.6")
    world.run(1.0)
    assert world["fjord"].replica.own.epoch == world["mesa"].version("fjord").epoch == 1
    world.connect("mesa", "fjord")
    world.run(1.0)
    assert world["fjord"].events() == ["own_origin_ahead"]
    world["fjord"].publish()
    world.connect("tundra", "mesa")
    world.run(3.0)
    assert "mismatch" not in world["tundra"].events()
    for name in ("mesa", "tundra"):
        assert world[name].sees("fjord") == ["10.20.1.6"]
        assert world[name].version("fjord").epoch == 2
    assert len(world.digests()) == 1


def test_reused_epoch_that_supersedes_all_old_state_causes_no_mismatch() -> None:
    """The delta matches the root, so the peer can commit it before it advertises the old head."""
    world = World("fjord", "mesa")
    world["fjord"].publish("10.20.1.4")
    world.mesh()
    world.run(1.0)
    world.cut("fjord")
    world.crash("fjord", empty=True)
    world["fjord"].publish("10.20.1.5")
    world.mesh()
    world.run(1.0)
    if world["fjord"].replica.own.dirty:
        world["fjord"].publish()
        world.run(1.0)
    assert world["mesa"].events() == []
    assert world["mesa"].sees("fjord") == ["10.20.1.5"]
    assert world["mesa"].version("fjord") == world["fjord"].replica.own.elements.version
