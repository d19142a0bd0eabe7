"""Keyed hashes that replace signatures in the simulator, for speed.

They implement the protocols of :mod:`replicator.gossip.protocol.signatures`. The key is the
cluster's name, so simulation results say nothing about the security of real signatures.
"""

from functools import lru_cache
from hashlib import blake2b

from crdt import Head
from replicator.errors import ProtocolError
from replicator.gossip.protocol.messages import Record
from replicator.gossip.protocol.signatures import ALWAYS, Signed, Span


class KeyedSigner:
    """Implements :class:`~replicator.gossip.protocol.signatures.Signer` for one cluster."""

    __slots__ = ("_secret", "chain", "key_id")

    def __init__(self, cluster: str) -> None:
        self._secret = cluster.encode()[:64]
        self.chain: tuple[bytes, ...] = (cluster.encode(),)
        """The cluster's name, in place of a certificate chain."""
        self.key_id = blake2b(self._secret, digest_size=16).digest()

    def sign(self, data: bytes) -> bytes:
        return blake2b(data, key=self._secret, digest_size=32).digest()


def operator(name: str) -> KeyedSigner:
    """Return a signer for decisions, with a name that no cluster can have."""
    return KeyedSigner(f"operator/{name}")


@lru_cache(maxsize=256)
def _signature(head: Head) -> bytes:
    """Return the expected signature. It is cached because many agents receive each head."""
    return KeyedSigner(head.origin).sign(head.canonical())


class KeyedVerifier:
    """Verifies :class:`KeyedSigner` signatures, with the error codes of the real verifier."""

    __slots__ = ()

    def verify(self, head: Head, record: Record) -> None:
        cluster = head.origin
        if record.key_id != head.key_id or record.origin != head.origin:
            detail = f"a head of {cluster} names another key than its record"
            raise ProtocolError(detail, code="unknown_key")
        if record.chain[0] != cluster.encode():
            detail = f"a head of {cluster} is signed by another cluster"
            raise ProtocolError(detail, code="identity_mismatch")
        if head.signature != _signature(head):
            detail = f"the signature of a head of {cluster} does not verify"
            raise ProtocolError(detail, code="bad_signature")

    def succeeds(self, record: Record, former: Record) -> bool:
        """Accept only the same record, because simulated keys never rotate."""
        return record == former

    def verify_operator(self, signed: Signed) -> Span:
        signer = operator(signed.by)
        if signed.chain != signer.chain or signed.signature != signer.sign(signed.data):
            raise ProtocolError(f"{signed.by} did not sign this", code="bad_signature")
        return ALWAYS
