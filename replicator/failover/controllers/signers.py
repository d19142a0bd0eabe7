"""Tells which clusters' state was signed with a key that ``tls.refused`` names. No I/O.

The written slices stand in for a cluster that a new leader has not heard, and a refused cluster
is never heard. The checkpoint therefore records who signed the state that they came from.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from replicator.errors import ProtocolError
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol.messages import Record
from replicator.gossip.protocol.revocation import NOBODY, Refused
from replicator.gossip.protocol.signatures import signing_key


class Signer(NamedTuple):
    """The key and the certificate that signed a cluster's state, as ``tls.refused`` names them."""

    key: str
    certificate: str


_UNKNOWN = Signer("", "")


class Signers:
    """The latest signer of each remote cluster."""

    def __init__(self, refused: Callable[[], Refused] = lambda: NOBODY) -> None:
        """``refused()`` returns the current ``tls.refused``."""
        self._refused = refused
        self.by_cluster: Mapping[str, Signer] = {}
        self._heard: set[str] = set()

    def note(self, remotes: Iterable[RemoteOrigin]) -> None:
        """Record who signed the replicated states."""
        for remote in remotes:
            if remote.record is None:
                continue
            name = remote.origin
            if remote.fresh_at is not None:
                self._heard.add(name)
            elif name in self.by_cluster:
                continue  # The journal may be older than the checkpoint.
            certificate = remote.record.key_id.hex()
            if self.by_cluster.get(name, _UNKNOWN).certificate != certificate:
                signer = Signer(_key_of(remote.record), certificate)
                self.by_cluster = {**self.by_cluster, name: signer}

    def restore(self, signers: Mapping[str, Signer]) -> None:
        """Apply a previous leader's records to the clusters that this agent has not heard."""
        unheard = {name: signer for name, signer in signers.items() if name not in self._heard}
        self.by_cluster = {**self.by_cluster, **unheard}

    def refused_among(self, clusters: Iterable[str]) -> frozenset[str]:
        """Return the clusters that are refused by name, or whose latest signer is."""
        refused = self._refused()
        if not refused.entries:
            return frozenset()
        return frozenset(
            name
            for name in clusters
            if refused.matching(name, *self.by_cluster.get(name, _UNKNOWN))
        )


def _key_of(record: Record) -> str:
    try:
        return signing_key(record)
    except ProtocolError:
        return ""  # A record from the journal is not verified until its cluster is heard.
