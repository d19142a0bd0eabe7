"""Fake signatures for tests: keyed hashes, a hundred times faster than real signatures."""

from crdt import Head
from replicator.errors import ProtocolError
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.signatures import ALWAYS, Signed, Span
from replicator.lab.simulation.signers import KeyedSigner


class FakeSigner(KeyedSigner):
    """The simulator's signer, for one of a cluster's keys."""

    def __init__(self, cluster: str, key: str = "1") -> None:
        super().__init__(f"{cluster}/{key}")


def operator(name: str = "kim") -> FakeSigner:
    """Return a signer for operator decisions. Its name cannot collide with a cluster's."""
    return FakeSigner(f"operator.{name}")


class FakeVerifier:
    """Verifies :class:`FakeSigner` signatures. Names in ``untrusted`` have no trusted CA."""

    def __init__(self) -> None:
        self.untrusted: set[str] = set()
        self.outlived: dict[str, str] = {}
        """The error code of each currently invalid key, by ``cluster/key``."""
        self.spans: dict[str, Span] = {}
        """Validity periods of operator certificates. Unlisted ones are always valid."""
        self.verified = 0

    def verify(self, head: Head, record: m.Record) -> None:
        self.verified += 1
        cluster, _, key = record.chain[0].decode().partition("/")
        signer = FakeSigner(cluster, key)
        if head.origin in self.untrusted:
            raise ProtocolError("no trusted root", code="untrusted_chain")
        if record.key_id != head.key_id or record.origin != head.origin:
            raise ProtocolError("another key", code="unknown_key")
        if cluster != head.origin:
            raise ProtocolError("another cluster", code="identity_mismatch")
        if head.signature != signer.sign(head.canonical()):
            raise ProtocolError("no such signature", code="bad_signature")
        code = self.outlived.get(f"{cluster}/{key}")
        if code is not None:
            raise ProtocolError("its key does not count now", code=code)

    def succeeds(self, record: m.Record, former: m.Record) -> bool:
        """Compare by key name, which stands in for certificate order."""
        return record.chain > former.chain

    def verify_operator(self, signed: Signed) -> Span:
        self.verified += 1
        signer = operator(signed.by)
        if signed.by in self.untrusted or signed.chain != signer.chain:
            raise ProtocolError("no trusted root", code="untrusted_chain")
        if signed.signature != signer.sign(signed.data):
            raise ProtocolError("no such signature", code="bad_signature")
        return self.spans.get(signed.by, ALWAYS)
