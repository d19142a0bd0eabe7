"""Examples of each kind of closing order."""

from replicator.dataplane.node_agent.orders import (
    Document,
    Order,
    Target,
)

NOW = 1_797_500_000_000_000_000
OUTAGE = Order(
    Target("shop", "cart", "west", "http", "TCP", 8080, outage=True, probe=False, since_ns=NOW - 1),
    (("10.96.0.5", 80), ("", 30080)),
    frozenset({"10.2.0.1", "10.2.0.2"}),
)
PLANNED = Order(
    Target("infra", "dns", "north", "", "UDP", 5353, outage=False, probe=True, since_ns=NOW - 2),
    (("fd00:96::a", 53),),
    frozenset({"fd00:3::1"}),
)
NARROW = Order(
    OUTAGE.target._replace(cluster="south", narrow=True), OUTAGE.frontends, frozenset({"10.4.0.1"})
)
ALL = Document(NOW, (OUTAGE, NARROW, PLANNED), nodes=12)
