"""Attributes the connections that nodes report to services and clusters."""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from clusters.model import Endpoint, ServiceKey
from replicator.dataplane.connections.backends import decide, outlets
from replicator.dataplane.connections.direct import ANY_PORT
from replicator.dataplane.connections.dispatcher import Dispatcher
from replicator.dataplane.connections.ledger import NEEDS_NO_ORDER, UNUSED
from replicator.dataplane.node_agent.flows import Socket
from replicator.dataplane.node_agent.report import CLIENTS_RETURN, Report
from replicator.failover.controllers.router import Router
from replicator.failover.routing.closing import Closing, Stay
from replicator.failover.routing.members import member_names
from replicator.failover.routing.model import HEALTHY, Output

_REMOVED = "the endpoint was removed"
_MEMBER = "members of a database keep their connections"
_UNLISTED_PORT = "no service lists their port"
_LOCAL = "direct connections to local pods are not closed"
_OTHER_ADDRESS = "they came through an external IP or another Service"
_RETURNED = "their clients returned after every closing"


class Group(NamedTuple):
    """Connections to one cluster that stay open, or are closed, for the same reason."""

    service: ServiceKey
    """The service that decides."""
    cluster: str
    stay: str
    sharing: frozenset[ServiceKey] = frozenset()
    """The other services that list the endpoint, and to which a direct connection may belong."""
    awaited: bool = True
    is_left: bool = False
    """The route sends no new connections to that cluster."""


class _Listed(NamedTuple):
    """An endpoint in one output of a service."""

    key: ServiceKey
    output: Output
    name: str
    """The name of the output in orders."""
    cluster: str
    endpoint: Endpoint

    @property
    def is_node(self) -> bool:
        """Whether the address is that of a node, whose other ports lead to other workloads."""
        return self.endpoint.node is not None and self.endpoint.pod is None

    def has_port(self, port: int) -> bool:
        ports = [declared for declared in self.endpoint.ports or () if declared.port]
        return not ports or any(
            (declared.port, declared.protocol) == (port, "TCP") for declared in ports
        )


class _Decided(NamedTuple):
    """The decisions of one output."""

    backends: dict[Socket, tuple[str, Closing | Stay]]
    members: dict[str, set[str]]
    """By cluster: the hostnames that stay in DNS."""
    writer: str
    """The cluster of the service's single writer; empty if it has none."""
    active: tuple[str, ...]


class Tally:
    """One count of a cluster's open connections."""

    def __init__(self, router: Router, dispatcher: Dispatcher) -> None:
        self._router = router
        self._dispatcher = dispatcher
        self._owners: dict[Socket, tuple[ServiceKey, Output]] = {}
        self._listed: dict[str, list[_Listed]] = {}
        self._decided: dict[tuple[ServiceKey, Output], _Decided] = {}
        self._owned = Counter[tuple[ServiceKey, Output, Socket]]()
        self._unowned = Counter[tuple[Socket, str]]()
        """By backend, and by the reason to stay open that the node's report shows."""
        self.uncounted: set[ServiceKey] = set()
        """The services whose connections are missing because of a bug."""

    def attempt[T](self, key: ServiceKey, work: Callable[[], T], task: str) -> T | None:
        """Do a part of the count for one service."""
        defects = self._router.defects
        with defects.guard(task, key, partial(defects.attempt, task, key, work)):
            return work()
        self.uncounted.add(key)
        return None

    def include(self, key: ServiceKey) -> None:
        """Learn the frontends and endpoints of a service. This must precede :meth:`add`."""
        view = self._router.inventory.read(key)
        for output, name, frontends in outlets(view, self._router.outputs(view)):
            for frontend in frontends:
                if frontend.protocol == "TCP":
                    self._owners[frontend.address, frontend.port] = key, output
            for cluster, endpoints in view.endpoints(output).items():
                for endpoint in endpoints:
                    listed = _Listed(key, output, name, cluster, endpoint)
                    self._listed.setdefault(endpoint.address, []).append(listed)

    def add(self, report: Report) -> None:
        """Add the connections of one node that lead to the Services and endpoints that we route."""
        returned = {
            (kept.namespace, kept.service, kept.cluster)
            for kept in report.kept
            if kept.reason == CLIENTS_RETURN
        }
        for connection in report.open:
            frontend = (connection.address, connection.port)
            backend = (connection.backend, connection.backend_port)
            owner = self._owners.get(frontend)
            if owner is None and connection.on_node:
                owner = self._owners.get(("", connection.port))
            listed = self._listed.get(connection.backend, ())
            if frontend == backend:
                names = (
                    (listing.key.namespace, listing.name, listing.cluster) for listing in listed
                )
                stay = _RETURNED if returned and not returned.isdisjoint(names) else ""
                if listed:
                    self._unowned[backend, stay] += connection.connections
            elif owner is not None:
                self._owned[*owner, backend] += connection.connections
            # Other clusters' clients reach local pods through the node ports of other Services.
            elif any(listing.cluster != self._router.local_cluster for listing in listed):
                self._unowned[backend, _OTHER_ADDRESS] += connection.connections

    def groups(self) -> Iterator[tuple[Group, int]]:
        """Yield the connections of each backend with their group. A group can repeat."""
        task = "attributing connections"
        for (key, output, backend), number in self._owned.items():
            if group := self.attempt(
                key, partial(self._group_of_owned, key, output, backend), task
            ):
                yield group, number
        for (backend, stay), number in self._unowned.items():
            key = min(listing.key for listing in self._listed[backend[0]])
            if group := self.attempt(key, partial(self._group_of_unowned, backend, stay), task):
                yield group, number

    def _group_of_owned(self, key: ServiceKey, output: Output, backend: Socket) -> Group:
        decided = self._decide(key, output)
        if backend not in decided.backends:
            return Group(key, "", _REMOVED)
        cluster, verdict = decided.backends[backend]
        address, _ = backend
        if isinstance(verdict, Stay):
            stay = verdict.value
        elif (stay := self._dispatcher.why_open((key,), address)) == UNUSED:
            self._dispatcher.observe(key, address)
            stay = ""
        return Group(key, cluster, stay, is_left=cluster not in decided.active)

    def _group_of_unowned(self, backend: Socket, stay: str) -> Group | None:
        address, port = backend
        with_address = sorted(self._listed[address], key=lambda listing: listing.key)
        with_port = [listing for listing in with_address if listing.has_port(port)]
        first = (with_port or with_address)[0]
        keys = frozenset(listing.key for listing in with_port or with_address)
        is_local = first.cluster == self._router.local_cluster

        def group(listing: _Listed, why: str, *, awaited: bool = True) -> Group:
            is_left = awaited and not any(map(self._is_active, with_port))
            return Group(listing.key, listing.cluster, why, keys - {listing.key}, awaited, is_left)

        if not with_port:
            is_unrelated = is_local or any(listing.is_node for listing in with_address)
            return None if is_unrelated else group(first, _UNLISTED_PORT, awaited=False)
        if stay == _OTHER_ADDRESS:
            return group(first, stay)
        decisions = [(listing, self._decide(listing.key, listing.output)) for listing in with_port]
        for listing, decided in decisions:
            _, verdict = decided.backends.get(backend, ("", None))
            is_member = listing.endpoint.hostname in decided.members.get(listing.cluster, ())
            if is_member and not isinstance(verdict, Closing):
                return group(listing, _MEMBER, awaited=False)
        closed = False
        for listing, decided in decisions:
            any_port = decided.backends.get((address, ANY_PORT), ("", None))
            _, verdict = decided.backends.get(backend, any_port)
            if isinstance(verdict, Stay):
                return group(listing, verdict.value)
            closed |= verdict is not None
        if is_local or not closed:
            return group(first, _LOCAL if is_local else _UNLISTED_PORT)
        why = stay or self._dispatcher.why_open(keys, address, is_direct=True)
        is_replica = any(
            decided.writer not in {"", listing.cluster} for listing, decided in decisions
        )
        return group(first, why, awaited=not (is_replica and why in NEEDS_NO_ORDER))

    def _is_active(self, listing: _Listed) -> bool:
        return listing.cluster in self._decide(listing.key, listing.output).active

    def _decide(self, key: ServiceKey, output: Output) -> _Decided:
        if (key, output) not in self._decided:
            view = self._router.inventory.read(key)
            preview = self._router.preview(view, output)
            backends = {
                (backend.address, backend.port.port or ANY_PORT): verdict
                for backend, verdict in decide(view, output, preview).items()
                if backend.port.protocol == "TCP"
            }
            members = {
                name: member_names(preview.inputs.endpoints.get(name, ()))
                for name in preview.inputs.members
                if not preview.inputs.conditions.get(name, HEALTHY).removes_members
            }
            writer = preview.inputs.only_cluster
            self._decided[key, output] = _Decided(backends, members, writer, preview.route.active)
        return self._decided[key, output]
