"""How many connections and links a listener takes."""

from __future__ import annotations

import pytest

from replicator.transport.base import Refusal
from replicator.transport.overload.connection_limiter import sender
from replicator.transport.overload.link_limiter import Bounds, LinkLimiter


def told(refusal: Refusal | None) -> tuple[int, str]:
    """Status and code; with a cure and a time in any case."""
    assert refusal is not None
    assert refusal.cure
    assert refusal.retry_after is not None
    assert refusal.retry_after > 0
    return refusal.status, refusal.code


@pytest.mark.parametrize(
    ("one", "same", "other"),
    [
        ("192.0.2.1", "192.0.2.1", "192.0.2.2"),
        ("192.0.2.1", "::ffff:192.0.2.1", "::ffff:192.0.2.2"),
        ("2001:db8:0:1::1", "2001:db8:0:1:ffff::7", "2001:db8:0:2::1"),
        ("fe80::1%eth0", "fe80::2%eth1", "192.0.2.1"),
    ],
)
def test_callers_are_known_by_what_somebody_has_to_pay_for(one: str, same: str, other: str) -> None:
    assert sender(one) == sender(same) != sender(other)


def test_one_cluster_has_so_many_links_and_is_told_to_come_back() -> None:
    door = LinkLimiter(Bounds(links_per_peer=2))
    assert door.take("fjord") is None
    assert door.take("fjord") is None
    assert told(door.take("fjord")) == (429, "busy")
    assert door.take("mesa") is None
    door.give_back("fjord")
    assert door.take("fjord") is None


def test_when_full_new_clusters_come_later_and_the_linked_ones_renew() -> None:
    door = LinkLimiter(Bounds(links=2, links_per_peer=3))
    assert door.take("fjord") is None
    assert door.take("mesa") is None
    assert told(door.take("tundra")) == (503, "shedding")
    assert door.take("fjord") is None
    assert door.take("mesa") is None
    assert told(door.take("fjord")) == (503, "shedding")
    for cluster in ("fjord", "fjord", "mesa"):
        door.give_back(cluster)
    assert door.take("tundra") is None
