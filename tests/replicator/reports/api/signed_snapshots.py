"""Snapshot documents of three clusters, signed with real certificates."""

import copy
import json
import time
from base64 import b64decode, b64encode
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from clusters.model import Endpoint, ExportedService, LocalService, Port, ServiceKey
from crdt import Entry, Head, OriginSet, Version, pack
from crdt.entries import ADD, NIL, REMOVE
from replicator.formats.documents import parse_json
from replicator.formats.snapshot import OriginSnapshot, lazy_snapshot
from replicator.gossip.origins.elements import (
    ClusterInfo,
    cluster_element,
    elements_of,
    endpoint_element,
)
from replicator.gossip.protocol import codec
from replicator.gossip.protocol.messages import Record
from replicator.gossip.protocol.signatures import CertificateSigner, TrustStore, der
from replicator.gossip.transport.certificate_authority import Authority, Issued
from tests.support.certificates import CLUSTERSET, authority, pair

Json = dict[str, Any]
CART = ServiceKey("shop", "cart")
PAY = ServiceKey("shop", "pay")
STAMP = 1_764_655_200_000_000_000
TAKEN_AT = 1_764_655_201_234_567_890
HTTP = (Port("http", 8080),)
GONE = Endpoint("10.20.1.9", HTTP)


def service(key: ServiceKey, *endpoints: Endpoint, **properties: object) -> LocalService:
    """An exported service."""
    export = ExportedService("2025-12-02T06:00:00Z", tuple(sorted(properties.items())))
    return LocalService(key, endpoints, export)


def stamped(statements: Iterable[tuple[bytes, int, bytes]]) -> list[Entry]:
    """Turn (element, op, value) tuples into entries with stamps from :data:`STAMP` upward."""
    rows = enumerate(statements, STAMP)
    return [(element, stamp, op, value) for stamp, (element, op, value) in rows]


def fjord_entries() -> list[Entry]:
    """Return one entry of every kind that a snapshot can hold."""
    endpoints = (
        Endpoint("10.20.1.4", HTTP, zone="fjord-a", node="worker-1", pod="cart-7d9f"),
        Endpoint("10.20.1.10", None, ready=False, serving=True, terminating=True),
        Endpoint("fd00::4", (Port("", None, "UDP", "quic"),), hostname="cart-0"),
        Endpoint("127.0.0.1", HTTP),
    )
    live = elements_of("fjord", service(CART, *endpoints, type="ClusterSetIP", ports=[1]))
    hidden = endpoint_element("fjord", PAY, Endpoint("10.20.1.5", HTTP))
    statements = [
        (*_cluster_statement("fjord"),),
        *((element, ADD, value) for element, value in live.items()),
        (hidden, ADD, pack([7, None, None, None, None])),
        (endpoint_element("fjord", CART, GONE), REMOVE, NIL),
        (pack([200, "fjord", b"\x00\xff", 7]), ADD, pack({"a": [1.5, True, b"\x01"], "b": None})),
        (pack([77, "fjord", "odd"]), ADD, pack([float("nan"), float("inf"), 2.0, 2**64 - 1])),
    ]
    return stamped(statements)


def _cluster_statement(cluster: str) -> tuple[bytes, int, bytes]:
    element, value = cluster_element(cluster, ClusterInfo("eu-north-1", f"uid-{cluster}", "0.1.0"))
    return element, ADD, value


def mesa_entries() -> list[Entry]:
    """Return the entries of one service with one endpoint."""
    live = elements_of("mesa", service(CART, Endpoint("10.40.0.1", HTTP)))
    return stamped(
        [_cluster_statement("mesa"), *((element, ADD, value) for element, value in live.items())]
    )


def signed(
    issued: Issued,
    cluster: str,
    entries: Sequence[Entry],
    *,
    chain: Sequence[x509.Certificate] = (),
    floor: int = 0,
) -> OriginSnapshot:
    """Return a snapshot of ``entries`` whose head is signed with the key of ``issued``."""
    signer = CertificateSigner(issued.key, [der(item) for item in (issued.certificate, *chain)])
    last = max((entry[1] for entry in entries), default=STAMP)
    elements = OriginSet.restored(Version(1, last), floor, entries)
    now = time.time_ns()
    head = Head(
        origin=cluster,
        epoch=1,
        base=None,
        stamp=last,
        floor=floor,
        count=len(elements),
        root=elements.root(),
        issued_at=now,
        observed_at=now,
        key_id=signer.key_id,
    )
    return OriginSnapshot(
        head.signed(signer.sign(head.canonical())),
        Record(head.origin, signer.key_id, signer.chain),
        entries,
    )


def signed_again(issued: Issued, state: OriginSnapshot, head: Head) -> OriginSnapshot:
    """Return the same entries under ``head``, with a new signature."""
    signer = CertificateSigner(issued.key, state.record.chain)
    fresh = head.signed(signer.sign(head.canonical()))
    return OriginSnapshot(fresh, state.record, state.entries)


@dataclass(slots=True)
class SignedClusterset:
    """A CA, three clusters and the signed state of each."""

    authority: Authority = field(default_factory=authority)
    pairs: dict[str, Issued] = field(default_factory=dict)
    states: dict[str, OriginSnapshot] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for cluster in ("fjord", "mesa", "tundra"):
            self.pairs[cluster] = pair(self.authority, cluster)
        self.states["fjord"] = signed(self.pairs["fjord"], "fjord", fjord_entries(), floor=STAMP)
        self.states["mesa"] = signed(self.pairs["mesa"], "mesa", mesa_entries())
        self.states["tundra"] = signed(self.pairs["tundra"], "tundra", [])

    def document(self, **states: OriginSnapshot) -> Json:
        """Return the parsed snapshot document. ``states`` overrides origins by name."""
        origins = (self.states | states).values()
        document = lazy_snapshot(
            clusterset=CLUSTERSET,
            trust_domain=CLUSTERSET,
            cluster="mesa",
            taken_at=TAKEN_AT,
            origins=origins,
        )
        return reread(document | {name: list(document[name]) for name in ("entries", "items")})

    def taken_now(self) -> Json:
        """Return the document with a time at which its certificates are valid."""
        return self.document() | {"taken_at": datetime.now(UTC).isoformat()}

    def restated(self, cluster: str, entries: Sequence[Entry]) -> Json:
        """Return the document in which ``cluster`` has signed ``entries``."""
        return self.document(**{cluster: signed(self.pairs[cluster], cluster, entries)})

    def trust(self, clusterset: str = CLUSTERSET) -> TrustStore:
        """Return a trust store whose only root is the CA."""
        return TrustStore([self.authority.certificate], clusterset, time.time_ns)

    def bundle(self) -> bytes:
        """The root as PEM."""
        return self.authority.certificate.public_bytes(Encoding.PEM)


def reread(document: Json) -> Json:
    """Round-trip a document through JSON."""
    copied: Json = parse_json(json.dumps(document, allow_nan=False), "the file")
    return copied


def origin(document: Json, cluster: str) -> Json:
    """Return the mutable row of one origin."""
    return next(row for row in document["origins"] if row["cluster"] == cluster)


def entries_of(document: Json, cluster: str) -> list[Json]:
    """Return the mutable entry rows of one cluster."""
    return [row for row in document["entries"] if row["element"][1] == cluster]


def with_head(document: Json, cluster: str, head: bytes) -> Json:
    """Return a copy in which these bytes replace the head of ``cluster``."""
    other = copy.deepcopy(document)
    origin(other, cluster)["head"] = b64encode(head).decode()
    return other


def head_of(document: Json, cluster: str) -> Head:
    """The head in a document."""
    return codec.decode_head(b64decode(origin(document, cluster)["head"]))
