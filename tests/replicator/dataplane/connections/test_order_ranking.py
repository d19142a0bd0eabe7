"""The sequence of the closing orders, of which the last ones may not fit."""

from replicator.dataplane.connections.ledger import _ranked
from replicator.dataplane.node_agent.orders import Order, Target


def order(namespace, service, pods, *, outage=True):
    target = Target(namespace, service, "west", "http", "TCP", 80, outage, probe=True, since_ns=0)
    return Order(target, (), frozenset(f"10.2.0.{host}" for host in range(pods)))


def test_namespaces_share_the_space_by_size_and_outages_precede_drains():
    grid = [order("ci", f"grid{number}", 5) for number in range(3)]
    shop = [order("shop", f"cart{number}", 2) for number in range(3)]
    drain = order("blog", "web", 1, outage=False)
    assert _ranked([drain, *grid, *shop]) == [*shop[:2], grid[0], shop[2], *grid[1:], drain]
