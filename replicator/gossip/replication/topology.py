"""Select the peers to connect to: a full mesh in small clustersets, an overlay in large ones.

Up to 100 clusters form a full mesh, in which a command can query every agent. Above that, an agent
connects to the eight peers with the lowest round-trip time, two peers chosen by a hash of both
names, and its successor on a hash ring. Links are bidirectional, so the ring alone connects all
clusters that share a peer list. The other links keep paths short when clusters fail. Unmeasured
peers are tried one at a time until all round-trip times are known.

No I/O; :mod:`replicator.agent.links` connects and measures.
"""

from collections.abc import Collection, Iterable, Mapping
from hashlib import blake2b

from replicator.gossip.replication.session import Session

MESH_CLUSTERS = 100
"""Largest clusterset, including the local cluster, that uses a full mesh."""
NEAR = 8
FAR = 2
_HYSTERESIS = 0.8
"""Hysteresis: a peer replaces a neighbour only below this fraction of its round-trip time."""


def _place(*names: str) -> bytes:
    return blake2b("/".join(names).encode(), digest_size=16).digest()


def _successor(me: str, others: Collection[str]) -> str:
    """Return the next cluster on the hash ring."""
    mine = _place(me)
    return min(others, key=lambda name: (_place(name) <= mine, _place(name)))


def _picked(
    me: str, others: Collection[str], rtts: Mapping[str, int], kept: Collection[str]
) -> set[str]:
    """Select neighbours from ``others``, assuming that all are reachable."""
    by_hash = sorted(others, key=lambda name: _place(me, name))
    measured = [name for name in others if name in rtts]
    measured.sort(key=lambda name: (rtts[name] * (_HYSTERESIS if name in kept else 1.0), name))
    unknown = [name for name in by_hash if name not in rtts]
    near = measured[:NEAR]
    tried = unknown[: max(1, NEAR - len(near))]
    return {_successor(me, others), *by_hash[:FAR], *near, *tried}


def chosen(
    me: str,
    others: Collection[str],
    rtts: Mapping[str, int],
    *,
    kept: Collection[str] = (),
    lost: Collection[str] = (),
) -> frozenset[str]:
    """Return the clusters in ``others`` that ``me`` should connect to.

    ``rtts`` has the known round-trip times in nanoseconds, and ``kept`` is the current selection.
    Unreachable (``lost``) peers stay selected, and substitutes are added for them.
    """
    if len(others) < MESH_CLUSTERS:
        return frozenset(others)
    picked = _picked(me, others, rtts, kept)
    answering = [name for name in others if name not in lost]
    if lost and answering:
        picked |= _picked(me, answering, rtts, kept)
    return frozenset(picked)


class Overlay:
    """One agent's selected neighbours and measured round-trip times."""

    def __init__(self, me: str, others: Collection[str]) -> None:
        """``others`` are the configured peers."""
        self._me = me
        self._rtts: dict[str, int] = {}
        self.chosen = chosen(me, others, {})

    def review(
        self, others: Collection[str], sessions: Iterable[Session], lost: Collection[str]
    ) -> list[int]:
        """Reselect the neighbours and return the outbound sessions that are no longer needed.

        Inbound links are the peer's choice and are always kept.
        """
        outbound: list[Session] = []
        for session in sessions:
            if session.peer is not None and session.rtt_ns:
                self._rtts[session.cluster] = session.rtt_ns
                outbound += [session] if session.dialled else []
        self.chosen = chosen(self._me, others, self._rtts, kept=self.chosen, lost=lost)
        needed = self.chosen
        return [
            session.number
            for session in outbound
            if session.cluster in others and session.cluster not in needed
        ]
