"""Fuzz targets. Each takes arbitrary bytes and suppresses only the expected typed errors.

Any other exception is a defect. Canonical formats must also survive a round trip.
"""

import gzip
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from clusters.addresses import LOCAL
from clusters.errors import ClusterError, ManifestError
from clusters.folder.manifests import parse_manifests
from clusters.folder.validation import validation_errors
from clusters.kubernetes.watch_decoder import ObjectEvent, WatchDecoder
from clusters.reading.catalog import ServiceCatalog
from clusters.settings import ExportMode, NamespaceFilter
from crdt import DecodeError, Head, LWWElementSet
from crdt.entries import ADD
from replicator.agent.standby_probes import messages as standby_messages
from replicator.config import parse_config
from replicator.dataplane.node_agent import orders as order_format
from replicator.errors import ProtocolError, ReplicatorError
from replicator.gossip.origins.decisions import decision_of
from replicator.gossip.origins.elements import may_be_visible
from replicator.gossip.origins.schema import check_entry
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode, decode_head, encode, encode_head
from replicator.gossip.protocol.signatures import TrustStore, der, key_id_of
from replicator.gossip.transport.certificate_authority import create_ca

_NOW = 1_797_500_000_000_000_000
_ROOT = create_ca("prod", datetime.fromtimestamp(_NOW // 10**9, UTC)).certificate
_HEAD = Head("fjord", 1, None, 1, 0, 0, bytes(32), _NOW, _NOW, b"", b"signature")


def frame(data: bytes) -> None:
    """Decode a peer's frame and check its entries."""
    with suppress(ProtocolError):
        message = decode(data)
        if not isinstance(message, m.Unknown):
            assert decode(encode(message)) == message
        if isinstance(message, m.Transfer):
            for element, _, op, value in message.entries:
                check_entry(message.origin, element, op, value)


def head(data: bytes) -> None:
    """Decode a stored head."""
    with suppress(ProtocolError):
        found = decode_head(data)
        assert decode_head(encode_head(found)) == found


def certificate(data: bytes) -> None:
    """Verify a leaf certificate against a trusted root."""
    record = m.Record("fjord", key_id_of(data), (data, der(_ROOT)))
    signed = replace(_HEAD, key_id=record.key_id)
    with suppress(ProtocolError):
        TrustStore([_ROOT], "prod", lambda: _NOW).verify(signed, record)


def decision(data: bytes) -> None:
    """Parse a decision. The input is one length byte, the element and the value."""
    length = data[0] if data else 0
    element, value = data[1 : 1 + length], data[1 + length :]
    with suppress(ProtocolError):
        check_entry("fjord", element, ADD, value)
        found = decision_of(element, value)
        assert found is None or decision_of(found.element("fjord"), found.value) == found


def _catalog() -> ServiceCatalog:
    return ServiceCatalog(cluster="fjord", export=ExportMode.ALL, namespaces=NamespaceFilter())


def watch(data: bytes) -> None:
    """Decode a watch stream in chunks, and read its objects into a catalog."""
    decoder, catalog = WatchDecoder(4096), _catalog()
    size = 1 + (data[0] if data else 0)
    events = [e for at in range(0, len(data), size) for e in decoder.feed(data[at : at + size])]
    for event in [*events, *decoder.finish()]:
        if isinstance(event, ObjectEvent):
            with suppress(ManifestError):
                catalog.upsert(event.manifest)
    for key in catalog.services():
        catalog.local(key)


def manifest(data: bytes) -> None:
    """Parse and validate a manifest file, and read it into a catalog."""
    catalog = _catalog()
    with suppress(ClusterError):
        found = parse_manifests(data, "a file")
        list(validation_errors(found, data))
        for one in found:
            catalog.upsert(one.manifest)
        for key in catalog.services():
            catalog.local(key)


def config(data: bytes) -> None:
    """Parse a settings file."""
    with suppress(ReplicatorError):
        parse_config(data, Path("/etc/agent.yaml"), {})


def orders(data: bytes) -> None:
    """Parse closing orders, taking the input as an entry and as its content."""
    for entry in (data, gzip.compress(data, compresslevel=0)):
        try:
            document = order_format.decode({order_format.KEY: entry})
        except ValueError:
            continue
        assert order_format.decode(order_format.encode(document)) == document


def standby(data: bytes) -> None:
    """Parse a message between the leader and a standby, and check a request's address."""
    with suppress(ProtocolError):
        message = standby_messages.decode(data)
        assert standby_messages.decode(message.encode()) == message
        if isinstance(message, standby_messages.Request):
            may_be_visible(message.address, LOCAL.networks)


def lww_set(data: bytes) -> None:
    """Decode an LWW-Element-Set."""
    with suppress(DecodeError):
        assert LWWElementSet.from_bytes(data).to_bytes() == data


TARGETS: dict[str, Callable[[bytes], None]] = {
    target.__name__: target
    for target in (
        frame,
        head,
        certificate,
        decision,
        watch,
        manifest,
        config,
        orders,
        standby,
        lww_set,
    )
}
