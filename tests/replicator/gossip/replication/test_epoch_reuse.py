"""Rule C10: an agent that starts without its disk and its peers can reuse an earlier epoch."""

import pytest

from tests.support.replica_mesh import ReplicaMesh


@pytest.mark.covers("C10", "P31")
def test_agent_that_reused_an_epoch_opens_a_higher_one_on_reconnecting() -> None:
    mesh = ReplicaMesh("fjord", "mesa", "tundra")
    mesh["fjord"].publish("10.20.1.4", "10.20.1.5")
    mesh.connect_all()
    mesh.run(1.0)
    mesh.cut("fjord")
    mesh.cut("tundra")
    mesh.crash("fjord", empty=True)
    mesh["fjord"].publish("10.20.1.6")
    mesh.run(1.0)
    assert mesh["fjord"].replica.own.epoch == mesh["mesa"].version("fjord").epoch == 1
    mesh.connect("mesa", "fjord")
    mesh.run(1.0)
    assert mesh["fjord"].events() == ["own_origin_ahead"]
    mesh["fjord"].publish()
    mesh.connect("tundra", "mesa")
    mesh.run(3.0)
    assert "mismatch" not in mesh["tundra"].events()
    for name in ("mesa", "tundra"):
        assert mesh[name].visible_addresses("fjord") == ["10.20.1.6"]
        assert mesh[name].version("fjord").epoch == 2
    assert len(mesh.digests()) == 1


def test_reused_epoch_that_supersedes_all_old_state_causes_no_mismatch() -> None:
    """The delta matches the root, so the peer can commit it before it advertises the old head."""
    mesh = ReplicaMesh("fjord", "mesa")
    mesh["fjord"].publish("10.20.1.4")
    mesh.connect_all()
    mesh.run(1.0)
    mesh.cut("fjord")
    mesh.crash("fjord", empty=True)
    mesh["fjord"].publish("10.20.1.5")
    mesh.connect_all()
    mesh.run(1.0)
    if mesh["fjord"].replica.own.dirty:
        mesh["fjord"].publish()
        mesh.run(1.0)
    assert mesh["mesa"].events() == []
    assert mesh["mesa"].visible_addresses("fjord") == ["10.20.1.5"]
    assert mesh["mesa"].version("fjord") == mesh["fjord"].replica.own.elements.version
