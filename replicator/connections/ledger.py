"""Tracks since when each backend could be closed, and derives the orders that are due."""

from __future__ import annotations

from dataclasses import dataclass, field

from clusters.model import Frontend, ServiceKey
from replicator.connections.backends import Decided, decide, proxied
from replicator.controllers.router import Router
from replicator.controllers.service_view import ServiceView
from replicator.node_agent.orders import Order, Target
from replicator.probing.ports import probed_numbers
from replicator.routing.closing import Backend, Closing, Stay

ORDER_NS = 300 * 10**9
"""An order lasts this long, for node agents that restart and for a kube-proxy that lags."""
Timers = dict[str, dict[str, int]]
"""By ``NAMESPACE/SERVICE`` and backend: since when its connections could be closed (Unix ns)."""


@dataclass(slots=True)
class _State:
    """A Service that has backends to close."""

    used: set[Backend]
    """The backends that may have connections. A pod that starts on standby has none."""
    since: dict[Backend, int] = field(default_factory=dict)
    orders: list[tuple[int, Order]] = field(default_factory=list)
    """Each with the time at which it is due."""
    timers: dict[str, int] = field(default_factory=dict)
    """The part of :attr:`since` that has a delay, by the backend's name."""


class Ledger:
    """The closings of one cluster."""

    def __init__(self, router: Router, restored: Timers) -> None:
        """``restored`` are the :meth:`timers` of the previous leader."""
        self._router = router
        self._restored = restored
        self._states: dict[ServiceKey, dict[str, _State]] = {}

    def review(self, key: ServiceKey, wall_ns: int) -> None:
        """Decide again for one service, from its route and its written slices."""
        view, before = self._router.read(key), self._states.pop(key, {})
        for output, service, frontends in proxied(view):
            restored = self._restored.pop(f"{key.namespace}/{service}", {})
            decided = decide(self._router, view, output)
            closings = {b: one for b, one in decided.items() if isinstance(one[1], Closing)}
            if not closings:
                continue
            state = before.get(service) or _State(set(decided))
            self._states.setdefault(key, {})[service] = state
            state.used &= decided.keys()
            state.used.update(b for b, (_, verdict) in decided.items() if verdict is Stay.IN_USE)
            state.since = {
                one: state.since.get(one) or min(restored.get(_name(one), wall_ns), wall_ns)
                for one in closings.keys() & state.used
            }
            self._order(view, service, state, closings, frontends, wall_ns)

    def _order(
        self,
        view: ServiceView,
        service: str,
        state: _State,
        closings: Decided,
        frontends: tuple[Frontend, ...],
        wall_ns: int,
    ) -> None:
        clusters = {cluster for cluster, _ in closings.values()}
        probed = {name for name in clusters if not self._router.opts_out_of_probes(view, name)}
        groups: dict[tuple[Target, float], set[str]] = {}
        state.timers = {}
        for backend, since in state.since.items():
            (cluster, closing), port = closings[backend], backend.port
            if isinstance(closing, Closing):
                target = Target(
                    namespace=view.key.namespace,
                    service=service,
                    cluster=cluster,
                    port_name=port.name,
                    protocol=port.protocol,
                    port=port.port or 0,
                    outage=closing.outage,
                    probe=cluster in probed and bool(probed_numbers((port,))),
                    since_ns=since,
                    narrow=closing.narrow,
                )
                groups.setdefault((target, closing.after), set()).add(backend.address)
                if closing.after:
                    state.timers[_name(backend)] = since
        former, state.orders = {order.target: due for due, order in state.orders}, []
        for (target, after), addresses in groups.items():
            # A changed cause or delay can be due in the past, and must still get its full time.
            earliest = min(former.get(target, wall_ns), wall_ns)
            due = max(target.since_ns + int(after * 1e9), earliest)
            port_key = target.port_name, target.protocol
            own = tuple((f.address, f.port) for f in frontends if (f.name, f.protocol) == port_key)
            if own:
                state.orders.append((due, Order(target, own, frozenset(addresses))))

    def due(self, wall_ns: int) -> list[Order]:
        """Return the orders that node agents should have now, the widest outages first."""
        found = [
            order
            for states in self._states.values()
            for state in states.values()
            for due, order in state.orders
            if due <= wall_ns < due + ORDER_NS
        ]
        return sorted(found, key=lambda one: (not one.target.outage, one.target.narrow, one.target))

    def has_expired(self, key: ServiceKey, address: str, wall_ns: int) -> bool:
        """Whether every order for a backend's address has run its time."""
        ends = [
            due + ORDER_NS
            for state in self._states.get(key, {}).values()
            for due, order in state.orders
            if address in order.addresses
        ]
        return bool(ends) and max(ends) <= wall_ns

    def timers(self, wall_ns: int) -> Timers:
        """Return the delays of the orders that have not ended, for the next leader."""
        return {
            f"{key.namespace}/{service}": state.timers
            for key, states in self._states.items()
            for service, state in states.items()
            if state.timers and any(wall_ns < due + ORDER_NS for due, _ in state.orders)
        }


def _name(backend: Backend) -> str:
    return " ".join(map(str, backend.socket))
