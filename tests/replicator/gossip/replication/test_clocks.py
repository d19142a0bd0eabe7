"""Clock skew is measured and reported, and does not affect replication."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from replicator.gossip.replication.clocks import ClockFilter, Exchange, clock_problems, exchange
from replicator.gossip.replication.session import clock_offsets
from tests.support.replica_mesh import Node, ReplicaMesh

SECOND = 10**9
HOUR = 3600 * SECOND
NAMES = ("fjord", "mesa", "tundra", "delta")


def meshed(*names: str) -> ReplicaMesh:
    """Return a converged full mesh."""
    mesh = ReplicaMesh(*names)
    for node in mesh.nodes.values():
        node.publish("10.20.1.1")
    mesh.connect_all()
    mesh.run(5.0)
    return mesh


def offsets(node: Node) -> dict[str, Exchange]:
    """Return the clock offsets that a node has measured."""
    return clock_offsets(node.replica.sessions.values(), node.name)


def problems(mesh: ReplicaMesh, name: str) -> list[str]:
    """Return the codes of a node's clock problems."""
    return [one.code for one in clock_problems(offsets(mesh[name]))]


@pytest.mark.covers("P10")
@pytest.mark.parametrize("hours", [2, -2, 24, -24])
def test_clock_skew_is_reported_on_both_sides_and_delays_no_change(
    hours: int,
) -> None:
    mesh = meshed(*NAMES)
    fjord, others = mesh["fjord"], [mesh[name] for name in NAMES[1:]]
    fjord.skew_ns = hours * HOUR
    for address in ("10.20.1.2", "10.20.1.3"):
        fjord.publish(address)
        mesh["tundra"].publish(address)
        mesh.run(0.1)
        assert [node.visible_addresses("fjord") for node in others] == [[address]] * 3
        assert (
            mesh["mesa"].visible_addresses("tundra")
            == fjord.visible_addresses("tundra")
            == [address]
        )
    mesh.run(5.0)
    for node in others:
        assert offsets(node)["fjord"].offset_ns / HOUR == pytest.approx(hours)
        assert offsets(fjord)[node.name].offset_ns / HOUR == pytest.approx(-hours)
        assert problems(mesh, node.name) == ["clock_off"]
        node.publish("10.20.1.4")
        assert node.replica.own.elements.version.stamp <= node.wall_ns + 10
    assert problems(mesh, "fjord") == ["own_clock_off"]
    fjord.skew_ns = 0
    fjord.publish("10.20.1.5")
    mesh.run(0.1)
    assert [node.visible_addresses("fjord") for node in others] == [["10.20.1.5"]] * 3
    mesh.run(5.0)
    assert [problems(mesh, name) for name in NAMES] == [[]] * 4
    assert len(mesh.digests()) == 1
    assert {node.replica.own.epoch for node in mesh.nodes.values()} == {1}


def test_two_clusters_with_clock_skew_each_report_the_other() -> None:
    mesh = meshed("fjord", "mesa")
    mesh["mesa"].skew_ns = SECOND
    mesh.run(5.0)
    assert problems(mesh, "fjord") == problems(mesh, "mesa") == ["clock_off"]


@pytest.mark.parametrize(
    ("measured", "codes"),
    [
        ({}, []),
        ({"mesa": Exchange(0, SECOND // 2)}, []),
        ({"mesa": Exchange(0, -SECOND // 2 - 1)}, ["clock_off"]),
        ({"mesa": Exchange(2 * SECOND, SECOND)}, []),
        ({"mesa": Exchange(0, SECOND), "tundra": Exchange(0, 0)}, ["clock_off"]),
        ({"mesa": Exchange(0, SECOND), "tundra": Exchange(0, -SECOND)}, ["own_clock_off"]),
    ],
    ids=["alone", "half a second", "more", "slow link", "one of two", "both of two"],
)
def test_clock_offset_is_reported_only_beyond_the_measurement_error(
    measured: dict[str, Exchange], codes: list[str]
) -> None:
    assert [one.code for one in clock_problems(measured)] == codes


@given(
    there=st.integers(0, 10**10),
    back=st.integers(0, 10**10),
    held=st.integers(0, 10**10),
    offset=st.integers(-(10**13), 10**13),
)
def test_four_timestamps_give_the_rtt_and_the_offset_within_half_the_rtt(
    there: int, back: int, held: int, offset: int
) -> None:
    sent = 10**18
    received_there = sent + there + offset
    sent_back = received_there + held
    received = sent + there + held + back
    found = exchange(sent, received_there, sent_back, received)
    assert found.rtt_ns == there + back
    assert abs(found.offset_ns - offset) * 2 <= there + back + 1


@pytest.mark.covers("EC45")
def test_clock_stepping_back_never_gives_a_negative_rtt() -> None:
    assert exchange(1000, 2000, 2000, 10).rtt_ns == 0


def test_clock_filter_uses_the_lowest_rtt_of_the_last_eight_samples() -> None:
    clock = ClockFilter()
    assert clock.best() is None
    clock.add(Exchange(1, 100))
    for rtt in (9, 5, 7, 8, 6, 10, 11):
        clock.add(Exchange(rtt, rtt))
    assert clock.best() == Exchange(1, 100)
    clock.add(Exchange(20, 20))
    assert clock.best() == Exchange(5, 5)


@pytest.mark.covers("EC45")
def test_clock_filter_discards_samples_from_before_a_clock_step() -> None:
    clock = ClockFilter()
    clock.add(Exchange(1, 0))
    clock.add(Exchange(9, HOUR))
    assert clock.best() == Exchange(9, HOUR)
