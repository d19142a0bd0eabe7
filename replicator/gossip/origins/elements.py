"""Convert endpoints and exports to and from replicated elements.

This module defines the layout of element keys and values. Decoding ignores appended fields and
assumes that :mod:`replicator.gossip.origins.schema` has validated the bytes. Unusable addresses
(rule E8) and addresses outside the allowed networks are filtered on read, never at commit time.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import Any, NamedTuple

from clusters.addresses import IPV4, IPV6, Networks, canonical, is_ordinary_v4, opt_in_range
from clusters.endpoint_attributes import attributes_of
from clusters.errors import AddressError
from clusters.model import Endpoint, ExportedService, LocalService, Port, PortSet, ServiceKey
from crdt import pack
from replicator.gossip.origins.schema import ATTRIBUTE_FIELDS, CLUSTER, ENDPOINT, EXPORT, unpack
from replicator.gossip.protocol.codec import pack_plain

_READY = 1
_SERVING = 2
_TERMINATING = 4
_OF_A_SERVICE = frozenset((ENDPOINT, EXPORT))
MOST_UNREADABLE = 100
"""This many names of the greatest length fit into one entry."""


class ClusterInfo(NamedTuple):
    """The metadata that a cluster publishes about itself."""

    region: str
    uid: str
    software: str


def _ports_field(ports: PortSet) -> list[list[object]] | None:
    if ports is None:
        return None
    return [[port.name, port.port, port.protocol, port.app_protocol] for port in ports]


def endpoint_element(cluster: str, key: ServiceKey, endpoint: Endpoint) -> bytes:
    """Encode the element that identifies an endpoint of ``cluster``."""
    ports = _ports_field(endpoint.ports)
    return pack_plain([ENDPOINT, cluster, key.namespace, key.name, endpoint.address, ports])


def elements_at(cluster: str, key: ServiceKey, address: str) -> bytes:
    """Return the prefix shared by a Service's endpoint elements with this address."""
    return pack_plain([ENDPOINT, cluster, key.namespace, key.name, address, None])[:-1]


def endpoint_value(endpoint: Endpoint) -> bytes:
    """Encode an endpoint's conditions and attributes as an element value."""
    flags = (
        _READY * endpoint.ready + _SERVING * endpoint.serving + _TERMINATING * endpoint.terminating
    )
    return pack_plain([flags, *attributes_of(endpoint)])


def export_entry(cluster: str, key: ServiceKey, export: ExportedService) -> tuple[bytes, bytes]:
    """Encode a Service's export as an element and a value."""
    element = pack_plain([EXPORT, cluster, key.namespace, key.name])
    return element, pack([export.created_at, dict(export.properties)])


def elements_of(cluster: str, service: LocalService) -> dict[bytes, bytes]:
    """Return a Service's elements and values, or an empty mapping if it is not exported."""
    key = service.key
    if service.export is None:
        return {}
    stated = {
        endpoint_element(cluster, key, endpoint): endpoint_value(endpoint)
        for endpoint in service.endpoints
    }
    stated.update([export_entry(cluster, key, service.export)])
    return stated


def cluster_element(cluster: str, info: ClusterInfo) -> tuple[bytes, bytes]:
    """Encode a cluster's metadata as an element and a value."""
    return pack([CLUSTER, cluster]), pack(list(info))


def with_unreadable(info: bytes, services: Iterable[ServiceKey]) -> bytes:
    """Add to a cluster's metadata the services that are missing only because of a bug."""
    return pack([*cluster_info(info), sorted(map(str, services))])


def unreadable_in(info: bytes) -> frozenset[ServiceKey]:
    """Reverse :func:`with_unreadable`. The schema does not validate this field."""
    names = next(iter(unpack(info)[3:]), None)
    return frozenset(
        ServiceKey(*name.split("/"))
        for name in (names[:MOST_UNREADABLE] if isinstance(names, list | tuple) else ())
        if isinstance(name, str) and name.count("/") == 1
    )


def place_of(element: bytes) -> tuple[int, ServiceKey | None, str]:
    """Return an element's kind, Service (or None) and address (or "")."""
    fields = unpack(element)
    kind = fields[0]
    key = ServiceKey(fields[2], fields[3]) if kind in _OF_A_SERVICE else None
    return kind, key, fields[4] if kind == ENDPOINT else ""


def kind_of(element: bytes) -> int:
    return place_of(element)[0]


def service_of(element: bytes) -> ServiceKey | None:
    """Return the Service of an endpoint or export element, or None for other kinds."""
    return place_of(element)[1]


def service_prefix(element: bytes) -> bytes:
    """Return a prefix of ``element`` that only elements of the same kind and Service can have."""
    fields = unpack(element)
    if fields[0] != ENDPOINT:
        return element
    return pack_plain([*fields[:4], None, None])[:-2]


def _ports(field: list[list[Any]] | None) -> PortSet:
    if field is None:
        return None
    return _port_set(tuple((name, port, protocol, app) for name, port, protocol, app, *_ in field))


# Without sharing, a decoded endpoint with two ports takes twice the memory (tracemalloc).
@lru_cache(maxsize=256)
def _port_set(ports: tuple[tuple[str, int | None, str, str | None], ...]) -> PortSet:
    """Return the ports in canonical order, as one object shared by all their endpoints."""
    return tuple(sorted((Port(*port) for port in dict.fromkeys(ports)), key=Port.sort_key))


def endpoint_of(element: bytes, value: bytes) -> Endpoint:
    """Decode an endpoint element and its value."""
    _, _, _, _, address, ports = unpack(element)
    fields = unpack(value)
    flags = fields[0]
    return Endpoint(
        address,
        _ports(ports),
        bool(flags & _READY),
        bool(flags & _SERVING),
        bool(flags & _TERMINATING),
        *fields[ATTRIBUTE_FIELDS],
    )


def is_ready(value: bytes) -> bool:
    return bool(unpack(value)[0] & _READY)


def export_of(value: bytes) -> ExportedService:
    """Decode the value of an export element."""
    created_at, properties = unpack(value)[:2]
    return ExportedService(created_at, tuple(sorted(properties.items())))


def cluster_info(value: bytes) -> ClusterInfo:
    """Decode the value of a cluster element."""
    return ClusterInfo(*unpack(value)[:3])


def endpoint_prefix(cluster: str) -> bytes:
    """Return the bytes that every endpoint element of ``cluster`` starts with."""
    return pack_plain([ENDPOINT, cluster, None, None, None, None])[:-4]


def address_of(element: bytes) -> str:
    """Return an endpoint element's address exactly as it was published."""
    return place_of(element)[2]


def may_be_visible(address: str, networks: Networks | None = None) -> bool:
    """Return whether an address is canonical, usable and within the allowed networks."""
    if is_ordinary_v4(address):
        return networks is None or networks.hold(address)
    family = IPV6 if ":" in address else IPV4
    try:
        good = canonical(address, family) == address
    except AddressError:
        return False
    return good and (not opt_in_range(address) if networks is None else networks.hold(address))
