"""Tracks since when each backend could be closed, and derives the orders that are due."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from clusters.model import Frontend, ServiceKey
from clusters.runtime.defects import Guard
from clusters.runtime.fairness import in_turns
from clusters.slices.observed import recorded_addresses
from replicator.dataplane.connections import direct, reweighting
from replicator.dataplane.connections.activity import Activity, is_plain
from replicator.dataplane.connections.backends import Decided, decide, offered_addresses, outlets
from replicator.dataplane.connections.delays import ORDER_NS, Delays, name_of
from replicator.dataplane.connections.moves import Moves
from replicator.dataplane.connections.reweighting import Weight
from replicator.dataplane.node_agent.flows import Socket
from replicator.dataplane.node_agent.orders import Order, Target
from replicator.failover.controllers.probe_source import ProbeSource
from replicator.failover.controllers.router import Preview, Router
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.probing.ports import probed_numbers
from replicator.failover.routing.closing import Closing, Stay

Timers = dict[str, dict[str, int]]
"""By ``NAMESPACE/SERVICE`` and backend: since when its connections could be closed (Unix ns)."""
Weights = dict[str, dict[str, dict[str, Weight]]]
"""By service, the name of its global or derived Service, and cluster."""
_EXPIRED = "their closing ended before a node agent carried it out"
_DISPLACED = "other pods took the endpoint's place under an unchanged weight"
UNUSED = "the route has never used the endpoint"
_SUSPENDED = "an internal error prevents their closing; see `replicator doctor`"
_NOT_MOVED = "no traffic was moved away from the endpoint"
NEEDS_NO_ORDER = frozenset({UNUSED, _NOT_MOVED})
"""The results of :meth:`Ledger.why_open` for an endpoint that has no clients to move."""


class Ledger:
    """The closings of one cluster."""

    def __init__(
        self, router: Router, activity: Activity, restored: Timers, weights: Weights | None
    ) -> None:
        """Continue from the previous leader's :meth:`timers` and :attr:`weights` (None if lost)."""
        self._router = router
        self._probes = ProbeSource(router)
        self._restored = restored
        self._restored_weights = weights or {}
        self._weights_lost = set(router.services() if weights is None else ())
        self._states: dict[ServiceKey, dict[str, Delays]] = {}
        self._moves: dict[ServiceKey, dict[str, Moves]] = {}
        self._kept: dict[ServiceKey, direct.Sockets] = {}
        """The remote backends whose connections each service keeps open."""
        self._unreviewed = set(router.services())
        """Any of these services may need a direct connection that another one would close."""
        self._activity = activity
        self._skipped: set[ServiceKey] = set()
        """The services that have changed while they were quiet, since their last review."""
        self._observed: dict[ServiceKey, set[str]] = {}
        """The addresses to which a count has found connections through the Service."""
        self._ends: dict[ServiceKey, int] = {}
        """When the last order ends, of each service that will then be quiet."""
        self._suspended: set[ServiceKey] = set()
        self._last_due: tuple[list[Order], list[Order]] | None = None
        """The due orders before and after :meth:`_with_direct`, until the next review."""
        self.weights: Weights = {}
        """The partial weights of the Services with a closing delay, for the next leader."""

    def __contains__(self, key: ServiceKey) -> bool:
        """Whether a service has backends to close."""
        return key in self._states

    @property
    def size(self) -> int:
        """The number of services that have backends to close."""
        return len(self._states)

    def skip(self, keys: Collection[ServiceKey]) -> None:
        """Put off the review of quiet services, whose endpoints matter only to others' orders."""
        self._skipped.update(keys)

    def observe(self, key: ServiceKey, address: str) -> None:
        """Note a connection that no route explains: kube-proxy may have used a fallback."""
        self._observed.setdefault(key, set()).add(address)
        self._activity.quiet.discard(key)

    def finished(self, wall_ns: int) -> list[ServiceKey]:
        """Return the services that a review would now find quiet."""
        return [key for key, end in self._ends.items() if end <= wall_ns]

    def objectors(self, wall_ns: int) -> Collection[ServiceKey]:
        """Return the skipped services if a direct order is due, because they may object to it."""
        if self._skipped and any(order.direct for order in self._due_orders(wall_ns)):
            return set(self._skipped)
        return ()

    def review(self, key: ServiceKey, wall_ns: int) -> int:
        """Decide again for one service, from its route and slices; return its backend count."""
        view = self._router.read(key)
        before = self._states.pop(key, {})
        outputs = list(outlets(view, self._router.outputs(view)))
        previews = {outlet.service: self._router.preview(view, outlet.output) for outlet in outputs}
        self._follow_weights(key, previews)
        routes = {outlet.output: previews[outlet.service].route for outlet in outputs}
        active = self._activity.take(key, routes)
        observed = self._observed.pop(key, set())
        kept: dict[int, set[str]] = {}
        for state in before.values():
            state.note_begun_closings(wall_ns)
        known = self._moves.pop(key, {})
        size = 0
        for output, service, frontends in outputs:
            preview = previews[service]
            restored = self._restored.pop(f"{key.namespace}/{service}", {})
            decided = decide(view, output, preview)
            size += len(decided)
            moves = known.get(service) or Moves()
            # No review may have seen the pods of a cluster while it was in use.
            left = active.get(output, set()).difference(preview.route.active)
            moves.add_used(observed | _addresses_in(left, decided))
            moves.follow(decided, preview, wall_ns)
            if decided or preview.inputs.only_cluster:
                self._moves.setdefault(key, {})[service] = moves
            weights = self.weights.get(str(key), {}).get(service, {})
            displaced = reweighting.displaced(weights, preview.route)
            for address, port in _kept(decided, displaced, view.cluster):
                kept.setdefault(port, set()).add(address)
            if (inputs := preview.inputs).only_cluster:
                offered = offered_addresses(view, output, preview)
                decided |= moves.writers.unlisted(decided, offered, inputs, wall_ns, ORDER_NS)
            state = before.get(service) or Delays(moves)
            state.displaced = displaced
            if closings := _advance(state, decided, preview, restored, wall_ns):
                self._states.setdefault(key, {})[service] = state
                self._order(view, service, state, closings, frontends, wall_ns)
        was_awaited = key in self._unreviewed or key in self._skipped
        self._note_quiet(key, previews.values(), wall_ns)
        if kept != self._kept.pop(key, {}) or before or key in self or was_awaited:
            self._last_due = None
        if kept:
            self._kept[key] = kept
        self._unreviewed.discard(key)
        self._suspended.discard(key)
        return size

    def _forget_quiet(self, key: ServiceKey) -> None:
        self._skipped.discard(key)
        self._activity.quiet.discard(key)
        self._ends.pop(key, None)

    def _note_quiet(self, key: ServiceKey, previews: Collection[Preview], wall_ns: int) -> None:
        """Record that a service is quiet, or when its orders will have ended."""
        self._forget_quiet(key)
        if not previews or not all(is_plain(preview.inputs) for preview in previews):
            return
        states = self._states.get(key, {}).values()
        moves = self._moves.get(key, {}).values()
        end = max((due + ORDER_NS for state in states for due, _ in state.orders), default=0)
        if end > wall_ns:
            self._ends[key] = end
        elif not end and not any(evidence.has_pending for evidence in moves):
            self._states.pop(key, None)
            self._activity.quiet.add(key)

    def shift(self, step_ns: int) -> None:
        """Follow a jump of the wall clock, so that each delay and order keeps its length."""
        for states in self._states.values():
            for state in states.values():
                state.shift(step_ns)
        for outputs in self._moves.values():
            for moves in outputs.values():
                moves.shift(step_ns)
        self._ends = {key: end + step_ns for key, end in self._ends.items()}
        self._last_due = None

    def suspend(self, key: ServiceKey) -> None:
        """Keep all connections of a service that meets a bug, until its next review."""
        self._states.pop(key, None)
        self._forget_quiet(key)
        self._suspended.add(key)
        self._last_due = None
        kept = set[str]().union(*self._kept.pop(key, {}).values())
        if not self._router.defects.exists(key):
            self._unreviewed.discard(key)
            self._suspended.discard(key)
            return
        # If even its addresses are unknown, it may need any direct connection.
        self._unreviewed.add(key)
        with Guard():
            for endpoints in self._router.inventory.remote_view.view(key).values():
                kept.update(endpoint.address for endpoint in endpoints)
            self._unreviewed.discard(key)
        with Guard():
            for manifest in self._router.inventory.owned(key):
                kept.update(recorded_addresses(manifest))
                self._unreviewed.discard(key)
        self._kept[key] = {direct.ANY_PORT: kept}

    def services(self) -> Collection[ServiceKey]:
        """Return the services that have backends to close."""
        return self._states.keys()

    def targets_of(self, keys: Collection[ServiceKey]) -> set[Target]:
        """Return the targets of the orders of some of those services."""
        states = (state for key in keys for state in self._states[key].values())
        return {order.target for state in states for _, order in state.orders}

    def _follow_weights(self, key: ServiceKey, previews: Mapping[str, Preview]) -> None:
        lost = key in self._weights_lost
        self._weights_lost.discard(key)
        before = self._restored_weights.get(str(key), {}) | self.weights.pop(str(key), {})
        for service, (route, inputs, _) in previews.items():
            self._restored_weights.get(str(key), {}).pop(service, None)
            known = None if lost else before.get(service, {})
            if weights := reweighting.follow(known, inputs, route):
                self.weights.setdefault(str(key), {})[service] = weights

    def _order(
        self,
        view: ServiceView,
        service: str,
        state: Delays,
        closings: Decided,
        frontends: tuple[Frontend, ...],
        wall_ns: int,
    ) -> None:
        clusters = {cluster for cluster, _ in closings.values()}
        probed = {name for name in clusters if not self._probes.opts_out(view, name)}
        skipped = self._probes.skipped_ports(view)
        groups: dict[tuple[Target, float], set[str]] = {}
        state.timers = {}
        for backend, since in state.since.items():
            (cluster, verdict) = closings[backend]
            port = backend.port
            if not isinstance(verdict, Closing):
                continue
            for closing in verdict.parts:
                permitted = cluster in probed and port.name not in skipped
                target = Target(
                    namespace=view.key.namespace,
                    service=service,
                    cluster=cluster,
                    port_name=port.name,
                    protocol=port.protocol,
                    port=port.port or 0,
                    outage=closing.outage,
                    probe=permitted and bool(probed_numbers((port,))),
                    since_ns=since,
                    narrow=closing.narrow,
                )
                groups.setdefault((target, closing.after), set()).add(backend.address)
                # The next leader takes a timer as evidence that traffic has moved.
                if closing.after and state.moves.has_left(backend.address, cluster):
                    state.timers[name_of(backend)] = since
        former = {order.target: due for due, order in state.orders}
        state.orders = []
        for (target, after), addresses in groups.items():
            # A changed cause or delay can be due in the past, and must still get its full time.
            earliest = min(former.get(target, wall_ns), wall_ns)
            due = max(target.since_ns + int(after * 1e9), earliest)
            port_key = target.port_name, target.protocol
            own = tuple(
                (frontend.address, frontend.port)
                for frontend in frontends
                if (frontend.name, frontend.protocol) == port_key
            )
            order = Order(target, own, frozenset(addresses), self._direct(target, addresses, state))
            if own or order.direct:
                state.orders.append((due, order))

    def _direct(self, target: Target, addresses: set[str], state: Delays) -> frozenset[str]:
        """Return the addresses whose direct connections one output has a reason to close."""
        if target.protocol != "TCP" or target.cluster == self._router.local_cluster:
            return frozenset()
        if target.outage:
            return frozenset(addresses)
        return frozenset(
            address for address in addresses if state.moves.has_left(address, target.cluster)
        )

    def due(self, wall_ns: int) -> list[Order]:
        """Return the orders that node agents should have now, the widest outages first."""
        due_orders = self._due_orders(wall_ns)
        if self._last_due is None or self._last_due[0] != due_orders:
            self._last_due = due_orders, _ranked(self._with_direct(due_orders, wall_ns))
        return self._last_due[1]

    def _due_orders(self, wall_ns: int) -> list[Order]:
        return [
            order
            for states in self._states.values()
            for state in states.values()
            for due, order in state.orders
            if due <= wall_ns and not _has_ended(order, due, wall_ns)
        ]

    def _with_direct(self, orders: list[Order], wall_ns: int) -> Iterator[Order]:
        """Keep the direct addresses on which all services agree, and leave out empty orders."""
        closable = {}
        if orders and not self._unreviewed and not self._skipped:
            by_output = (
                [
                    (due, Order(order.target, (), order.direct))
                    for due, order in state.orders
                    if order.direct
                ]
                for states in self._states.values()
                for state in states.values()
            )
            closable = direct.closable(by_output, self._kept.values(), wall_ns)
        for order in orders:
            addresses = order.direct & closable.get(order.target, frozenset())
            if order.frontends or addresses:
                yield order._replace(direct=addresses)

    def why_open(
        self, keys: Collection[ServiceKey], address: str, wall_ns: int, *, is_direct: bool = False
    ) -> str:
        """Return why no order is left for an address that these services could close.

        The result is empty if an order is left.
        """
        if not self._suspended.isdisjoint(keys):
            return _SUSPENDED
        states = [state for key in keys for state in self._states.get(key, {}).values()]
        for state in states:
            if address in state.displaced and all(
                backend.address != address for backend in state.since
            ):
                return _DISPLACED
        ended = [
            _has_ended(order, due, wall_ns)
            for state in states
            for due, order in state.orders
            if address in (order.direct if is_direct else order.addresses)
        ]
        if ended:
            return _EXPIRED if all(ended) else ""
        if is_direct and any(
            backend.address == address for state in states for backend in state.since
        ):
            return _NOT_MOVED
        is_unused = any(address in state.unused for state in states)
        return UNUSED if is_unused or self._activity.quiet.issuperset(keys) else ""

    def timers(self, wall_ns: int) -> Timers:
        """Return the delays of the orders that have not ended, for the next leader."""
        return {
            f"{key.namespace}/{service}": state.timers
            for key, states in self._states.items()
            for service, state in states.items()
            if state.timers and any(wall_ns < due + ORDER_NS for due, _ in state.orders)
        }


def _addresses_in(clusters: Collection[str], decided: Decided) -> set[str]:
    return {backend.address for backend, (cluster, _) in decided.items() if cluster in clusters}


def _advance(
    state: Delays, decided: Decided, preview: Preview, restored: Mapping[str, int], wall_ns: int
) -> Decided:
    """Start and end the delays of an output, and return the backends that may be closed."""
    closings = {
        backend: decision
        for backend, decision in decided.items()
        if isinstance(decision[1], Closing)
    }
    if closings:
        state.note_use(decided, preview, restored)
        state.unused = {backend.address for backend in closings.keys() - state.used}
        state.start(closings, restored, wall_ns)
        state.await_more_pods(decided, preview, wall_ns)
    return closings


def _kept(decided: Decided, displaced: set[str], local: str) -> Iterator[Socket]:
    """Yield the remote TCP backends whose connections an output keeps open."""
    for (address, port), (cluster, verdict) in decided.items():
        stays = isinstance(verdict, Stay) or (address in displaced and not verdict.outage)
        if stays and cluster != local and port.protocol == "TCP":
            yield address, port.port or direct.ANY_PORT


def _ranked(orders: Iterable[Order]) -> list[Order]:
    """Sort orders by urgency. Namespaces take turns by size, because the last ones may not fit."""
    shared = in_turns(
        sorted(orders, key=lambda order: order.target),
        lambda order: (_urgency(order), order.target.namespace),
        cost=lambda order: len(order.addresses) + len(order.direct),
    )
    return sorted(shared, key=_urgency)


def _urgency(order: Order) -> tuple[bool, bool]:
    return not order.target.outage, order.target.narrow


def _has_ended(order: Order, due: int, wall_ns: int) -> bool:
    return not order.target.outage and wall_ns >= due + ORDER_NS
