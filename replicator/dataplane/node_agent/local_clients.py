"""Tells the clients on this node from those whose packets it only forwards or receives.

A node agent may not list pods, so it reads the node's routes. A pod of this node is a neighbor on a
veth or a bridge. An interface that has a router on it leads to other nodes instead.
"""

import socket
from collections.abc import Iterable

from replicator.dataplane.node_agent import cilium, netlink
from replicator.dataplane.node_agent.flows import family

_POD_INTERFACES = frozenset({"veth", "bridge", "netkit"})


class LocalClients:
    """The addresses of the node and of its pods."""

    def __init__(self, routes: Iterable[netlink.Route]) -> None:
        self._networks: dict[tuple[int, int], set[int]] = {}
        """The prefixes, by the size of an address in bytes and the number of host bits."""
        for route in routes:
            size = len(route.destination)
            host_bits = 8 * size - route.length
            prefix = int.from_bytes(route.destination) >> host_bits
            self._networks.setdefault((size, host_bits), set()).add(prefix)

    def __contains__(self, address: object) -> bool:
        """Whether a client with this IP address runs on the node."""
        packed = socket.inet_pton(family(str(address)), str(address))
        number = int.from_bytes(packed)
        return any(
            size == len(packed) and number >> host_bits in prefixes
            for (size, host_bits), prefixes in self._networks.items()
        )


def read() -> LocalClients:
    """Return the current addresses, or raise OSError."""
    routes = list(netlink.routes())
    uplinks = {route.interface for route in routes if route.has_gateway or not route.length}
    kinds = netlink.interface_kinds()
    to_pods = {index for index, kind in kinds.items() if kind in _POD_INTERFACES} - uplinks
    # Cilium routes the cluster's pod CIDRs through its own address. The connections of other nodes'
    # pods to remote clusters leave from those nodes, so the wider range selects no foreign client.
    to_pods.update(cilium.interfaces())
    # A transparent proxy has a local default route, which names no address of the node.
    return LocalClients(
        route for route in routes if route.length and (route.is_local or route.interface in to_pods)
    )
