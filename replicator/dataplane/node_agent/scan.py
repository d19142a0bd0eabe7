"""Finds the connections that orders name, in one pass over the conntrack table.

Counts come from conntrack, so they can include:

- a connection that timed out in an outage and that no node agent closed, until its entry expires,
  usually after five minutes;
- a probe from the host's network that completes its handshake, while it lasts;
- a closed connection, for five seconds, before Linux 6.3 (untested).
"""

from collections.abc import Container, Iterator, Sequence

from replicator.dataplane.node_agent.flows import Flow, Socket
from replicator.dataplane.node_agent.host import Host
from replicator.dataplane.node_agent.orders import Order, Target


class Scan:
    """One pass for some orders. The direct connections of the ``agents`` are probes."""

    def __init__(self, host: Host, orders: Sequence[Order], agents: Container[str]) -> None:
        self._host = host
        self._agents = agents
        self._translated: dict[tuple[str, str, int], list[Order]] = {}
        self._direct: dict[Socket, list[Target]] = {}
        for order in orders:
            for frontend in order.frontends:
                self._translated.setdefault((order.target.protocol, *frontend), []).append(order)
            for address in order.direct:
                self._direct.setdefault((address, order.target.port), []).append(order.target)
        self._clients = host.clients() if self._direct else ()

    async def run(self) -> dict[Target, list[Flow]]:
        """Return the connections of each order that has any, or raise :class:`HostError`."""
        flows_by_target: dict[Target, list[Flow]] = {}
        for flow in await self._host.flows(lambda candidate: any(self._targets_of(candidate))):
            for target in dict.fromkeys(self._targets_of(flow)):
                flows_by_target.setdefault(target, []).append(flow)
        return flows_by_target

    def _targets_of(self, flow: Flow) -> Iterator[Target]:
        if flow.direct:
            client = flow.client[0]
            targets = self._direct.get(flow.backend)
            if targets and client in self._clients and client not in self._agents:
                yield from targets
            return
        (address, port) = flow.frontend
        (backend, backend_port) = flow.backend
        for frontend in (address, ""):
            for order in self._translated.get((flow.protocol, frontend, port), ()):
                matches = order.target.port == backend_port and backend in order.addresses
                if matches and (frontend or self._host.is_local(address)):
                    yield order.target
