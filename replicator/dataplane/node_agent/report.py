"""The report that a node agent gives the agent on request: its state and its open connections."""

from collections import Counter
from collections.abc import Container
from typing import NamedTuple

from replicator.dataplane.node_agent.flows import Flow, Socket
from replicator.dataplane.node_agent.host import Host, HostError

PATH = "/v1/report"
TOKEN_KEY = "token"  # noqa: S105 - the name of an entry
"""The ConfigMap entry with the bearer token that a request for the report needs."""
DIRECT = "direct_except"
"""The query parameter that adds direct connections to a count, except those of the listed clients.

Its value is the addresses of the agents' pods, separated by commas.
"""
CLIENTS_RETURN = "clients_return"
"""The reason for keeping direct connections after the last planned closing."""
MAX_ROWS = 20_000
"""The limit of distinct pairs of frontend and backend, which bounds a node agent's memory."""


class Open(NamedTuple):
    """The established TCP connections from one frontend to a backend; direct if both are equal."""

    address: str
    port: int
    on_node: bool
    """The address is the node's, so the port may be a node port."""
    backend: str
    backend_port: int
    connections: int


class Kept(NamedTuple):
    """The connections that an order names, and that the last sweep left open."""

    namespace: str
    service: str
    cluster: str
    reason: str
    connections: int


class Report(NamedTuple):
    """The state of one node agent."""

    wall_ns: int
    obstacle: str
    """Why it can neither close nor count connections; empty if it can."""
    kept: tuple[Kept, ...] = ()
    open: tuple[Open, ...] = ()
    """Empty unless the request asked for a count."""
    direct: bool = False
    """The count includes all direct connections."""


async def count_open(
    host: Host, agents: Container[str] | None = None
) -> tuple[tuple[Open, ...], bool]:
    """Scan the conntrack table, or raise :class:`HostError`.

    Also returns whether all direct connections are included. They are if they fit, and if the
    addresses of the ``agents`` are given, whose probes must not count.
    """
    translated = Counter[tuple[Socket, Socket]]()
    direct = Counter[tuple[Socket, Socket]]()
    clients = () if agents is None else host.clients()

    def tally(flow: Flow) -> bool:
        counts = direct if flow.direct else translated
        client = flow.client[0]
        is_wanted = not flow.direct or (client in clients and client not in (agents or ()))
        if is_wanted and flow.established and len(counts) <= MAX_ROWS:
            counts[flow.frontend, flow.backend] += 1
        return False  # Only the totals are needed.

    await host.flows(tally)
    if len(translated) > MAX_ROWS:
        raise HostError(f"connections lead to more than {MAX_ROWS} backends")
    on_node = set(filter(host.is_local, {frontend[0] for frontend, _ in translated}))
    with_direct = agents is not None and len(direct) <= MAX_ROWS
    open_connections = tuple(
        Open(*frontend, frontend[0] in on_node, *backend, number)
        for (frontend, backend), number in (translated + direct).items()
    )
    return open_connections, with_direct
