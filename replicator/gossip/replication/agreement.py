"""Detect divergence and replication lag between this replica and each peer.

States are compared only at equal versions, where different root prefixes mean divergence. Different
versions mean that a change is in transit, in either direction. Each comparison records the newest
version on either side; the lag is the age of the oldest recorded version that one side still lacks.
"""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from crdt import ZERO, Origin, Version
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.replication.session import Session

LATE_SECONDS = 5.0
"""Replication lag above this value plus the round-trip time is reported as a problem."""
CHECK_SECONDS = 1.0
_MAX_SAMPLES = 64


@dataclass(frozen=True, slots=True)
class InTransit:
    """The oldest change that has reached only one of this replica and a peer."""

    origin: Origin
    seconds: float
    late: bool


@dataclass(slots=True)
class _Compared:
    """Per-session results: outstanding versions by origin (oldest first) and diverged origins."""

    awaited: dict[Origin, deque[tuple[Version, float]]] = field(default_factory=dict)
    differing: list[Origin] = field(default_factory=list)


class Agreement:
    """Compares the replica's heads with the versions that its peers advertise."""

    def __init__(
        self,
        own: OwnOrigin,
        remotes: Mapping[Origin, RemoteOrigin],
        sessions: Mapping[int, Session],
        digest: Callable[[], bytes],
    ) -> None:
        """``digest`` returns the hash of all local heads."""
        self._own = own
        self._remotes = remotes
        self._sessions = sessions
        self._digest = digest
        self._compared: dict[int, _Compared] = {}
        self._next_check = 0.0

    def tick(self, now: float) -> None:
        """Run the comparison at most once a second."""
        if now >= self._next_check:
            self.look(now)

    def look(self, now: float) -> None:
        """Compare the local heads with every peer's adverts."""
        self._next_check = now + CHECK_SECONDS
        held = self._held()
        digest = self._digest()
        before = self._compared
        self._compared = {}
        for number, session in self._sessions.items():
            compared = self._compared[number] = _Compared()
            if session.peer_digest in {None, digest}:
                continue
            former = before.get(number, compared).awaited
            for origin, (version, root) in held.items():
                advert = session.adverts.get(origin)
                theirs = ZERO if advert is None else advert.version
                if theirs != version:
                    samples = former.get(origin) or deque()
                    compared.awaited[origin] = _record_lag(samples, version, theirs, now)
                elif advert is not None and not root.startswith(advert.mark):
                    compared.differing.append(origin)

    def differing(self, session: Session) -> list[Origin] | None:
        """Return the diverged origins, or None if the peer has not sent a digest yet."""
        compared = self._compared.get(session.number)
        return None if compared is None or session.peer_digest is None else compared.differing

    def in_transit(self, session: Session, now: float) -> InTransit | None:
        """Return the oldest change in transit to or from the peer, if any."""
        compared = self._compared.get(session.number)
        if compared is None or not compared.awaited:
            return None
        since, origin = min((samples[0][1], origin) for origin, samples in compared.awaited.items())
        late = now - since > LATE_SECONDS + session.rtt_ns * 1e-9
        return InTransit(origin, now - since, late)

    def _held(self) -> dict[Origin, tuple[Version, bytes]]:
        heads = {origin: remote.head for origin, remote in self._remotes.items()}
        heads[self._own.origin] = self._own.published_head
        return {
            origin: (ZERO, b"") if head is None else (head.version, head.root)
            for origin, head in heads.items()
        }


def _record_lag(
    samples: deque[tuple[Version, float]], ours: Version, theirs: Version, now: float
) -> deque[tuple[Version, float]]:
    """Drop the versions that both sides have reached, and record the newest version."""
    while samples and samples[0][0] <= min(ours, theirs):
        samples.popleft()
    newest = max(ours, theirs)
    if not samples or (samples[-1][0] < newest and len(samples) < _MAX_SAMPLES):
        samples.append((newest, now))
    return samples
