"""The format in which the agent tells node agents which connections to close.

The agent writes a ConfigMap entry of compressed JSON. A reader ignores unknown fields and skips an
order with an unknown ``cause``, so an order that the previous release's node agents must not carry
out needs a new cause. An order without ``direct_except`` closes no direct connection.

``tests/data/orders`` pins the format.
"""

import gzip
import io
import zlib
from collections.abc import Mapping
from typing import NamedTuple

import orjson

KEY = "orders-2.json.gz"
"""The entry in the ConfigMap's ``binaryData``."""
_VERSION = 2
MAX_BYTES = 2 << 20
"""The limit of the orders' values before compression, which bounds a node agent's memory."""
MAX_STORED_BYTES = 700 << 10
"""The limit of the compressed entry, which leaves room for others in a ConfigMap's 1 MiB."""
VALID_SECONDS = 45.0
"""Node agents ignore a document that the agent has not renewed for this long."""
_PLANNED = "planned"
_OUTAGE = "outage"
_NARROW_OUTAGE = "narrow_outage"


class Target(NamedTuple):
    """One port of the endpoints of one cluster that routing turned off at the same time."""

    namespace: str
    service: str
    """A global or a derived Service, or ``NAME:OUTPUT`` for xDS and HTTP discovery."""
    cluster: str
    port_name: str
    protocol: str
    port: int
    outage: bool
    probe: bool
    """Whether a node may connect to this port to verify an outage."""
    since_ns: int
    narrow: bool = False
    """The evidence does not show a dark zone or cluster, so the test takes longer."""

    @property
    def has_slices(self) -> bool:
        """Whether the route is written to EndpointSlices, in which a node agent can check it."""
        return ":" not in self.service


class Order(NamedTuple):
    """Close the connections that were translated from a frontend to one of the addresses."""

    target: Target
    frontends: tuple[tuple[str, int], ...]
    """Addresses and ports of the Service. An empty address means a node port."""
    addresses: frozenset[str]
    direct: frozenset[str] = frozenset()
    """Those addresses whose direct connections are closed too."""


class Document(NamedTuple):
    """The orders that are due."""

    issued_ns: int = 0
    orders: tuple[Order, ...] = ()
    nodes: int = 0
    """The number of node agents, by which they spread their API reads; 0 if unknown."""
    agents: frozenset[str] = frozenset()
    """The addresses of the agents' pods, whose direct connections are probes."""


def encode(document: Document) -> dict[str, bytes]:
    """Return the ConfigMap entries."""
    fields = {
        "version": _VERSION,
        "issued_ns": document.issued_ns,
        "revision": 2,
        "nodes": document.nodes,
        "agents": sorted(document.agents),
        "orders": list(map(_fields_of, document.orders)),
    }
    return {KEY: gzip.compress(orjson.dumps(fields), compresslevel=6, mtime=0)}


def encode_fitting(document: Document) -> tuple[dict[str, bytes], int]:
    """Encode the first orders within the size limits, and return how many are left out."""
    count = size = 0
    for order in document.orders:
        # `expand` allows for the names of the fields.
        size += len(orjson.dumps(list(_fields_of(order).values())))
        count += size < MAX_BYTES
    while True:
        entries = encode(document._replace(orders=document.orders[:count]))
        stored = sum(map(len, entries.values()))
        if stored <= MAX_STORED_BYTES:
            return entries, len(document.orders) - count
        count = count * MAX_STORED_BYTES // stored


def _fields_of(order: Order) -> dict[str, object]:
    target = order.target
    outage = _NARROW_OUTAGE if target.narrow else _OUTAGE
    return {
        "cause": outage if target.outage else _PLANNED,
        "namespace": target.namespace,
        "service": target.service,
        "cluster": target.cluster,
        "port_name": target.port_name,
        "protocol": target.protocol,
        "port": target.port,
        "probe": target.probe,
        "since_ns": target.since_ns,
        "frontends": order.frontends,
        "addresses": sorted(order.addresses),
        **_direct_field(order),
    }


def _direct_field(order: Order) -> dict[str, object]:
    """List the exceptions, because most orders have none."""
    return {"direct_except": sorted(order.addresses - order.direct)} if order.direct else {}


def expand(data: bytes) -> bytes:
    """Decompress an entry, or raise ValueError."""
    try:
        with gzip.GzipFile(fileobj=io.BytesIO(data)) as stream:
            return stream.read(3 * MAX_BYTES)
    except (OSError, EOFError, zlib.error) as error:
        raise ValueError(f"the entry is corrupt: {error}") from error


def decode(entries: Mapping[str, bytes]) -> Document:
    """Parse the entries of the ConfigMap, or raise ValueError."""
    if not entries.get(KEY):
        return Document()
    try:
        fields = orjson.loads(expand(entries[KEY]))
        if _typed(fields["version"], int) != _VERSION:
            raise ValueError(f"format version {fields['version']} needs a newer node agent")
        rows = _typed(fields["orders"], list)
        known = (row for row in rows if row["cause"] in {_PLANNED, _OUTAGE, _NARROW_OUTAGE})
        return Document(
            _typed(fields["issued_ns"], int),
            tuple(map(_order_of, known)),
            _typed(fields["nodes"], int),
            _addresses(fields["agents"]),
        )
    except (LookupError, TypeError) as error:
        raise ValueError(f"the entry is malformed: {error!r}") from error


def _order_of(fields: Mapping[str, object]) -> Order:
    target = Target(
        namespace=_typed(fields["namespace"], str),
        service=_typed(fields["service"], str),
        cluster=_typed(fields["cluster"], str),
        port_name=_typed(fields["port_name"], str),
        protocol=_typed(fields["protocol"], str),
        port=_typed(fields["port"], int),
        outage=fields["cause"] != _PLANNED,
        probe=_typed(fields["probe"], bool),
        since_ns=_typed(fields["since_ns"], int),
        narrow=fields["cause"] == _NARROW_OUTAGE,
    )
    frontends = tuple(
        (_typed(address, str), _typed(port, int))
        for address, port in _typed(fields["frontends"], list)
    )
    addresses = _addresses(fields["addresses"])
    if "direct_except" not in fields:
        return Order(target, frontends, addresses)
    return Order(target, frontends, addresses, addresses - _addresses(fields["direct_except"]))


def _addresses(value: object) -> frozenset[str]:
    return frozenset(_typed(address, str) for address in _typed(value, list))


def _typed[T](value: object, kind: type[T]) -> T:
    if type(value) is kind:
        return value
    raise TypeError(f"expected {kind.__name__}, found {type(value).__name__}")
