"""Decides which orders also close direct connections, whose clients dial an endpoint's address.

Such a connection belongs to no single Service. It is closed only if every output that lists its
address and port would close it. That protects members, exempt services, a last resort, and a second
Service during the drain of the first.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from replicator.dataplane.node_agent.orders import Order, Target

ANY_PORT = 0
"""Stands for the ports of an endpoint that lists none, as a headless Service allows."""
type Sockets = Mapping[int, set[str]]
"""Addresses by TCP port."""
type Scheduled = tuple[int, Order]
"""An order with the time at which it is due."""


def closable(
    by_output: Iterable[Sequence[Scheduled]], kept: Iterable[Sockets], wall_ns: int
) -> dict[Target, frozenset[str]]:
    """Return the addresses whose direct connections each order closes.

    ``by_output`` has the orders of each output, future and ended ones included. ``kept`` has the
    endpoints whose connections any service keeps open.

    An endpoint gets at most one planned order, the last that became due, and one outage order, the
    one with the longest test. Node agents can therefore limit the repeats for each order.
    """
    keep_silent = defaultdict[int, set[str]](set)
    keep_working = defaultdict[int, set[str]](set)
    for sockets in kept:
        for port, addresses in sockets.items():
            keep_silent[port] |= addresses
            keep_working[port] |= addresses
    begun: list[Scheduled] = []
    for orders in by_output:
        due = [(at, order) for at, order in orders if at <= wall_ns]
        closes_silent = _sockets(order for _, order in due)
        closes_working = _sockets(order for _, order in due if not order.target.outage)
        for port, addresses in _sockets(order for _, order in orders).items():
            keep_silent[port] |= addresses - closes_silent[port]
            keep_working[port] |= addresses - closes_working[port]
        begun += due
    addresses_by_target = {}
    for _, order in sorted(begun, key=_precedence):
        target = order.target
        taken = keep_silent if target.outage else keep_working
        addresses_by_target[target] = order.addresses - taken[target.port] - taken[ANY_PORT]
        taken[target.port] |= order.addresses
    return addresses_by_target


def _precedence(entry: Scheduled) -> tuple[bool, int, bool, Target]:
    due = entry[0]
    target = entry[1].target
    return not target.narrow, -due, not target.has_slices, target


def _sockets(orders: Iterable[Order]) -> defaultdict[int, set[str]]:
    addresses_by_port = defaultdict[int, set[str]](set)
    for order in orders:
        addresses_by_port[order.target.port] |= order.addresses
    return addresses_by_port
