"""The format in which the agent tells node agents which connections to close."""

from __future__ import annotations

import gzip
import io
import zlib
from typing import NamedTuple

import orjson

VERSION = 1
KEY = "orders.json.gz"
"""The entry in the ConfigMap's ``binaryData``."""
MAX_BYTES = 2 << 20
"""The limit of the expanded document, which bounds a node agent's memory."""
VALID_SECONDS = 45.0
"""Node agents ignore a document that the agent has not renewed for this long."""


class Target(NamedTuple):
    """One port of the endpoints of one cluster that routing turned off at the same time."""

    namespace: str
    service: str
    """The Service that kube-proxy implements: a global or a derived one."""
    cluster: str
    port_name: str
    protocol: str
    port: int
    outage: bool
    probe: bool
    """Whether a node may connect to this port to verify an outage."""
    since_ns: int


class Order(NamedTuple):
    """Close the connections that were translated from a frontend to one of the addresses."""

    target: Target
    frontends: tuple[tuple[str, int], ...]
    """Addresses and ports of the Service. An empty address means a node port."""
    addresses: frozenset[str]


class Document(NamedTuple):
    """The orders that are due."""

    issued_ns: int = 0
    orders: tuple[Order, ...] = ()


def row_of(order: Order) -> bytes:
    """Encode one order."""
    return orjson.dumps([list(order.target), order.frontends, sorted(order.addresses)])


def encode(document: Document) -> bytes:
    """Return the ConfigMap entry."""
    rows = b",".join(map(row_of, document.orders))
    text = b'{"version":%d,"issued_ns":%d,"orders":[%s]}' % (VERSION, document.issued_ns, rows)
    return gzip.compress(text, compresslevel=6, mtime=0)


def expand(data: bytes) -> bytes:
    """Decompress an entry, or raise ValueError."""
    try:
        with gzip.GzipFile(fileobj=io.BytesIO(data)) as stream:
            return stream.read(2 * MAX_BYTES)
    except (OSError, EOFError, zlib.error) as error:
        raise ValueError(f"the entry is corrupt: {error}") from error


def decode(data: bytes) -> Document:
    """Parse a ConfigMap entry, or raise ValueError."""
    try:
        fields = orjson.loads(expand(data))
        if fields["version"] != VERSION:
            raise ValueError(f"format version {fields['version']} needs a newer node agent")
        orders = (
            Order(Target(*target), tuple((a, int(p)) for a, p in frontends), frozenset(addresses))
            for target, frontends, addresses in fields["orders"]
        )
        return Document(int(fields["issued_ns"]), tuple(orders))
    except (LookupError, TypeError) as error:
        raise ValueError(f"the entry is malformed: {error!r}") from error
