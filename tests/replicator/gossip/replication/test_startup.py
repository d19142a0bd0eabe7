"""When a starting agent may publish, relay and delete."""

import pytest

from replicator.gossip.replication.startup import Start, is_current, may_publish


def start(*configured: str, empty: bool = True) -> Start:
    """Return a start at 100 s with the given peers."""
    return Start(100.0, empty, frozenset(configured))


def test_agent_with_stored_state_publishes_immediately() -> None:
    assert may_publish(start("mesa", empty=False), frozenset(), 100.0)


def test_agent_without_peers_publishes_immediately() -> None:
    assert may_publish(start(), frozenset(), 100.0)


def test_agent_without_state_waits_for_every_peer_or_thirty_seconds() -> None:
    begun = start("mesa", "tundra")
    assert not may_publish(begun, frozenset({"mesa", "steppe"}), 129.9)
    assert may_publish(begun, frozenset({"mesa", "tundra", "steppe"}), 100.0)
    assert may_publish(begun, frozenset(), 130.0)


@pytest.mark.covers("P13")
@pytest.mark.parametrize(
    ("configured", "caught_up", "current"),
    [
        ((), (), True),
        (("a",), (), False),
        (("a",), ("a",), True),
        (("a", "b", "c"), ("a",), False),
        (("a", "b", "c"), ("a", "c"), True),
        (("a", "b", "c"), ("a", "x", "y"), False),
    ],
)
def test_view_is_current_after_syncing_with_two_peers_or_all_or_a_timeout(
    configured: tuple[str, ...], caught_up: tuple[str, ...], *, current: bool
) -> None:
    begun = start(*configured, empty=False)
    assert is_current(begun, frozenset(caught_up), 100.0) is current
    assert is_current(begun, frozenset(caught_up), 109.9) is current
    assert is_current(begun, frozenset(), 110.0)
