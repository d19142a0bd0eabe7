"""Parses resource names, and finds the ports that they select.

A name is a Service's DNS name, in any form that a pod's search path completes, with an optional
port.
"""

import re
from typing import NamedTuple

from clusters.model import Port, ServiceKey
from replicator.failover.routing.model import Route
from replicator.failover.routing.ports import (
    home_ports,
    numbered,
    only_port,
    served_ports,
    tcp_names,
)

_TARGET = re.compile(
    r"(?P<host>[a-z0-9.-]{1,340}?)\.?(:(?P<port>[a-z0-9-]{1,63}))?"
    r"(@(?P<namespace>[a-z0-9-]{1,63}))?",
    re.IGNORECASE | re.ASCII,
)
_HOST = r"(?P<service>[a-z0-9.-]{1,253}?)\.(?P<namespace>[a-z0-9-]{1,63})"
_USUAL = re.compile(_HOST + r"(\.svc\.cluster(set)?\.local)?")
_ANY_DOMAIN = re.compile(r"(?P<service>[a-z0-9-]+)\.(?P<namespace>[a-z0-9-]+)\.svc(\.[a-z0-9-]+)*")


class Name(NamedTuple):
    """A parsed resource name."""

    text: str
    key: ServiceKey
    port: str
    """A port name, a port number, or "" for the service's only TCP port."""
    literal: ServiceKey | None = None
    """The service with dots in its name that the text also matches. It wins if it exists."""
    meant: frozenset[str] = frozenset()
    """The ports that the name last selected."""


def qualified(text: str, namespace: str) -> str:
    """Attach a client's namespace to a name that has none, so that :func:`parse_name` reads it."""
    return f"{text}@{namespace}" if namespace and "." not in text and text != "*" else text


def parse_name(text: str) -> Name | None:
    """Parse ``SERVICE.NAMESPACE[.svc[.DOMAIN]][:PORT]`` or a qualified name; None if malformed."""
    target = _TARGET.fullmatch(text)
    if target is None:
        return None
    host = f"{target['host']}.{target['namespace']}" if target["namespace"] else target["host"]
    matches = (pattern.fullmatch(host.lower()) for pattern in (_ANY_DOMAIN, _USUAL))
    keys = dict.fromkeys(
        ServiceKey(match["namespace"], match["service"]) for match in matches if match
    )
    if not keys:
        return None
    key, *others = keys
    return Name(text.partition("@")[0], key, target["port"] or "", next(iter(others), None))


def names_of(route: Route) -> list[Name]:
    """Return one name for each TCP port of a service that has endpoints."""
    host = f"{route.key.name}.{route.key.namespace}"
    served = served_ports(route)
    ports = sorted(tcp_names({*route.ports.own, *served} if served else served))
    return [Name(f"{host}:{port}" if port else host, route.key, port) for port in ports]


def selected(name: Name, route: Route) -> set[str]:
    """Return the names of the ports that a resource name selects."""
    if not name.port:
        return only_port(route)
    if name.port in tcp_names({*route.ports.own, *served_ports(route)}):
        return {name.port}
    if not name.port.isdecimal():
        return set()
    pods, *others = numbered(route, int(name.port))
    if not pods and not home_ports(route):
        # Only pods show the number of a named targetPort, and a failover must outlast them.
        pods = tcp_names(route.ports.own or served_ports(route)) & name.meant
    return set(next(filter(None, (pods, *others)), ()))


def suggestions(route: Route) -> list[str]:
    """Return a name for each port. They have numbers, which an HTTP/2 authority requires."""
    host = f"{route.key.name}.{route.key.namespace}"
    declared = (*route.ports.own, *route.ports.imported)
    ports = (*declared, *sorted(home_ports(route) or served_ports(route), key=Port.sort_key))
    by_port: dict[str, str] = {}
    for port in ports:
        name = Name(f"{host}:{port.port}", route.key, str(port.port))
        if port.name in selected(name, route):
            by_port.setdefault(port.name, f"{name.text} ({port.name})" if port.name else name.text)
    return [*by_port.values()]
