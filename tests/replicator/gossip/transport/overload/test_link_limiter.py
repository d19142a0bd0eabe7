"""The limits on connections per address and links per cluster."""

import pytest

from replicator.gossip.transport.base import Refusal
from replicator.gossip.transport.overload.connection_limiter import sender
from replicator.gossip.transport.overload.link_limiter import Bounds, LinkLimiter


def status_and_code(refusal: Refusal | None) -> tuple[int, str]:
    """Check that a refusal has a fix and a retry delay, and return its status and code."""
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
def test_connections_are_grouped_by_ipv4_address_or_ipv6_prefix(
    one: str, same: str, other: str
) -> None:
    assert sender(one) == sender(same) != sender(other)


def test_cluster_over_its_link_limit_gets_429_until_a_link_closes() -> None:
    limiter = LinkLimiter(Bounds(links_per_peer=2))
    assert limiter.take("fjord") is None
    assert limiter.take("fjord") is None
    assert status_and_code(limiter.take("fjord")) == (429, "busy")
    assert limiter.take("mesa") is None
    limiter.give_back("fjord")
    assert limiter.take("fjord") is None


def test_full_listener_sheds_new_clusters_but_lets_linked_ones_reconnect() -> None:
    limiter = LinkLimiter(Bounds(links=2, links_per_peer=3))
    assert limiter.take("fjord") is None
    assert limiter.take("mesa") is None
    assert status_and_code(limiter.take("tundra")) == (503, "shedding")
    assert limiter.take("fjord") is None
    assert limiter.take("mesa") is None
    assert status_and_code(limiter.take("fjord")) == (503, "shedding")
    for cluster in ("fjord", "fjord", "mesa"):
        limiter.give_back(cluster)
    assert limiter.take("tundra") is None
