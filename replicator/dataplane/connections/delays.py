"""Times the closings of one output of a service."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from replicator.dataplane.connections.backends import Decided
from replicator.dataplane.connections.moves import Moves
from replicator.dataplane.node_agent.orders import Order
from replicator.failover.controllers.router import Preview
from replicator.failover.routing.closing import (
    DEFAULT_DELAY,
    Backend,
    Closing,
    Stay,
    declared_delay,
)

ORDER_NS = 300 * 10**9
"""A planned order lasts this long, for node agents that restart and for a kube-proxy that lags.

An outage order lasts as long as its verdict, because a connection that survives can die later.
"""
_EVERY_CLUSTER = "*"


def name_of(backend: Backend) -> str:
    """Return the key of a backend's stored timer."""
    return " ".join(map(str, backend.socket))


@dataclass(slots=True)
class Delays:
    """An output that has backends to close."""

    moves: Moves
    used: set[Backend] = field(default_factory=set)
    """The backends that may have connections. A pod that starts on standby has none."""
    displaced: set[str] = field(default_factory=set)
    """The addresses that get no planned order; see :mod:`.reweighting`."""
    unused: set[str] = field(default_factory=set)
    """The addresses that get no planned order because they are not :attr:`used`."""
    since: dict[Backend, int] = field(default_factory=dict)
    orders: list[tuple[int, Order]] = field(default_factory=list)
    """Each with the time at which it is due. Other services may object to its direct addresses."""
    timers: dict[str, int] = field(default_factory=dict)
    """The part of :attr:`since` that has a delay, by the backend's name."""
    _declared: set[str] = field(default_factory=set)
    """The clusters for which somebody has asked for closings."""
    _most_in_use: int = 0
    """The largest number of backends in use during the running default delay."""

    def note_use(self, decided: Decided, preview: Preview, restored: Mapping[str, int]) -> None:
        """Update :attr:`used`. Once somebody asks for closings, any present backend may be."""
        inputs = preview.inputs
        declared = {name for name in inputs.conditions if declared_delay(inputs, name) is not None}
        if inputs.policy.close_after is not None or inputs.only_cluster:
            declared = {_EVERY_CLUSTER}
        presumed = declared - self._declared
        self._declared = declared
        has_own_delay = _EVERY_CLUSTER in declared
        self.used &= decided.keys()
        for backend, (cluster, verdict) in decided.items():
            is_presumed = _EVERY_CLUSTER in presumed or cluster in presumed
            is_timed = bool(restored) and name_of(backend) in restored
            was_routed = backend.address in self.moves.routed
            if verdict is Stay.IN_USE or is_presumed or is_timed or was_routed:
                self.used.add(backend)
            elif not has_own_delay and cluster not in declared:
                self.used.discard(backend)  # Its closing has ended, or it never had traffic.

    def closes(self, backend: Backend, verdict: Closing | Stay) -> bool:
        """Whether a backend gets an order. In an outage, even a fallback may have connections."""
        if isinstance(verdict, Stay):
            return False
        return verdict.outage or (backend in self.used and backend.address not in self.displaced)

    def start(self, closings: Decided, restored: Mapping[str, int], wall_ns: int) -> None:
        """Update :attr:`since`. ``restored`` has the previous leader's :attr:`timers`."""
        before = self.since
        self.since = {}
        for backend, (cluster, verdict) in closings.items():
            if isinstance(verdict, Stay) or not self.closes(backend, verdict):
                continue
            since = before.get(backend, wall_ns)
            if restored and name_of(backend) in restored:
                since = min(restored[name_of(backend)], wall_ns)
                self.moves.restore(backend.address, cluster)
            elif not verdict.outage and self.moves.begins_now(backend.address, cluster):
                since = wall_ns
            self.since[backend] = since

    def await_more_pods(self, decided: Decided, preview: Preview, wall_ns: int) -> None:
        """Restart the default delay of a failback while the number of pods in use grows.

        Pools would otherwise all move to the first pods that return, and stay on them. A pod that
        flaps or is replaced sets no new record, so it cannot postpone the closing without end.
        """
        earliest_ns = wall_ns - int(DEFAULT_DELAY * 1e9)
        reserves = () if _EVERY_CLUSTER in self._declared else preview.route.summary.standby
        waiting = [
            backend
            for backend, since in self.since.items()
            if since > earliest_ns and decided[backend][0] in reserves
            if decided[backend][1] == Closing(DEFAULT_DELAY)
        ]
        in_use = [verdict for _, verdict in decided.values()].count(Stay.IN_USE)
        if 0 < self._most_in_use < in_use:
            self.since |= dict.fromkeys(waiting, wall_ns)
        self._most_in_use = max(self._most_in_use, in_use) if waiting else 0

    def shift(self, step_ns: int) -> None:
        """Follow a jump of the wall clock."""

        def shifted(order: Order) -> Order:
            target = order.target._replace(since_ns=order.target.since_ns + step_ns)
            return order._replace(target=target)

        self.since = {backend: since + step_ns for backend, since in self.since.items()}
        self.timers = {name: since + step_ns for name, since in self.timers.items()}
        self.orders = [(due + step_ns, shifted(order)) for due, order in self.orders]

    def note_begun_closings(self, wall_ns: int) -> None:
        """Let :attr:`moves` expire with the planned orders that have become due."""
        for due, order in self.orders:
            if due <= wall_ns and not order.target.outage:
                self.moves.closing_began(order.addresses, due + ORDER_NS)
