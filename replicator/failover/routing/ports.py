"""Decides which port of a service an xDS, REST EDS or ``http_sd`` client means.

As for kube-proxy, the local Service defines the ports, and endpoints serve a port by its name,
whatever number they listen on. Without a local Service, the ServiceImport defines them.
"""

from collections.abc import Iterator

from clusters.model import Port
from replicator.failover.routing.model import Route


def home_ports(route: Route) -> set[Port]:
    """Return the pods' ports in the cluster whose Service defines this service's ports."""
    return _published(route, route.ports.cluster or route.local)


def served_ports(route: Route) -> set[Port]:
    """Return the ports on which the service's pods listen, in any cluster."""
    return {port for cluster in route.clusters for port in _published(route, cluster)}


def _published(route: Route, cluster: str) -> set[Port]:
    part = route.clusters.get(cluster)
    port_sets = () if part is None else part.published.port_sets
    return {port for ports in port_sets for port in ports or () if port.port}


def tcp_names(ports: set[Port] | tuple[Port, ...]) -> set[str]:
    """Return the names of the TCP ports."""
    return {port.name for port in ports if port.protocol == "TCP"}


def first_port(route: Route) -> str:
    """Return the service's port name that sorts first, for REST EDS requests that name no port."""
    ports = route.ports.own or home_ports(route) or served_ports(route)
    return min((port.name for port in ports), default="")


def only_port(route: Route) -> set[str]:
    """Return the name of the service's only TCP port, or nothing if it has several."""
    served = tcp_names(served_ports(route))
    names = tcp_names(route.ports.own or home_ports(route) or served_ports(route))
    if "" in names:
        return {""}
    if len(names) > 1:
        names &= served
    if len(names) > 1 and not route.ports.own and not home_ports(route):
        # Nothing here defines the ports, so those that only some clusters have do not count.
        names.intersection_update(
            *(tcp_names(_published(route, cluster)) for cluster in route.clusters)
        )
    return names if len(names) == 1 else set()


def numbered(route: Route, number: int) -> Iterator[set[str]]:
    """Yield sets of TCP port names that a client could mean by a port number, best match first.

    The number is matched against the pods behind the defining Service, that Service's ports, the
    ServiceImport's ports, and last the pods of all clusters.
    """

    def having(ports: set[Port] | tuple[Port, ...]) -> set[str]:
        return tcp_names({port for port in ports if port.port == number})

    declared = route.ports
    own = tcp_names(declared.own)
    pods = having(home_ports(route)) | having(declared.targets)
    yield pods & own if own else pods
    yield having(declared.own)
    yield having(declared.imported)
    others = having(served_ports(route))
    yield others & own or others
