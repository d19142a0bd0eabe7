"""Read-only API views of peer connections and their convergence.

Every response is a new object, so callers may keep it.
"""

from typing import cast

from replicator.formats.errors import ErrorText
from replicator.formats.status import LinkRow, PeerRow
from replicator.gossip.replication.session import Session
from replicator.reports.views.clusters import milliseconds
from replicator.reports.views.tls import handshake_row
from replicator.reports.views.view import Components, View

_UNLINKED: LinkRow = {
    "dialled": None,
    "instance": None,
    "software": None,
    "connected_seconds": None,
    "rtt_ms": None,
    "clock_offset_ms": None,
    "last_beat_age_seconds": None,
    "withholds_heartbeats": False,
    "digest_equal": None,
    "in_transit": None,
    "bytes_sent": 0,
    "bytes_received": 0,
}


class PeerViews(View):
    """Views of all peers that are configured or connected."""

    def __init__(self, parts: Components) -> None:
        super().__init__(parts)
        self.remote_queries = parts.agent.remote_queries
        self.agreement = parts.agent.agreement

    def peers(self) -> list[PeerRow]:
        """Return one row per peer, sorted by cluster."""
        now = self.clock.monotonic()
        self.agreement.look(now)
        sessions: dict[str, Session] = {}
        for session in self.replica.sessions.values():
            if session.peer is not None:
                sessions.setdefault(session.cluster, session)
        configured = self.remote_view.expected() | (
            {self.replica.me.cluster} & self.links.peers.keys()
        )
        return [
            self._peer(cluster, sessions.get(cluster), now)
            for cluster in sorted(configured | sessions.keys())
        ]

    async def ask(self, cluster: str, path: str) -> tuple[int, bytes]:
        """Send ``NAME?QUERY`` to the agent of ``cluster`` and return its status and body.

        Raises ``UnreachableError`` without a direct link and ``NotFoundError`` for an unknown name.
        """
        if cluster == self.replica.me.cluster:
            return self.remote_queries.answering(path)
        if cluster not in self.remote_view.expected():
            self.replica.decisions.check_known(cluster)
        return await self.remote_queries.ask(cluster, path)

    def _peer(self, cluster: str, session: Session | None, now: float) -> PeerRow:
        status = self.links.peers.get(cluster)
        row: PeerRow = {
            "cluster": cluster,
            "url": None if status is None else status.peer.url,
            "state": "never_connected" if status is None else status.state,
            "last_error": None,
            "handshake": None,
            "unreachable_seconds": None,
            **self._link(session, now),
        }
        if session is not None:
            row["state"] = "connected"
            return row
        closing = (
            candidate
            for candidate in self.replica.sessions.values()
            if candidate.cluster == cluster
        )
        heard = [candidate.heard_at for candidate in closing if candidate.beat_heard_at is not None]
        if heard and self.links.is_left_out(cluster):
            row["state"] = "not_chosen"
            return row
        if heard:
            row["state"], row["unreachable_seconds"] = "connecting", round(now - max(heard), 3)
            return row
        if status is not None and status.state in {"connecting", "unreachable"}:
            row["unreachable_seconds"] = round(now - status.redial.since, 3)
        if status is not None and (error := status.obstacle()) is not None:
            row["last_error"] = cast("ErrorText", error.as_problem().to_json())
            row["handshake"] = handshake_row(self.tls, cluster)
        return row

    def _link(self, session: Session | None, now: float) -> LinkRow:
        if session is None:
            return _UNLINKED
        link = self.links.link_of(session.number)
        heard = session.beat_heard_at
        best = session.clock.best()
        peer = session.peer
        differing = self.agreement.differing(session)
        moving = self.agreement.in_transit(session, now)
        return {
            "dialled": session.dialled,
            "instance": None if peer is None else peer.instance,
            "software": None if peer is None else peer.software,
            "connected_seconds": round(now - session.opened_at, 3),
            "rtt_ms": None if best is None else milliseconds(best.rtt_ns),
            "clock_offset_ms": None if best is None else milliseconds(best.offset_ns),
            "last_beat_age_seconds": None if heard is None else round(now - heard, 3),
            "withholds_heartbeats": session.withholds_beats(now),
            "digest_equal": None if differing is None else not differing,
            "in_transit": None
            if moving is None
            else {
                "cluster": moving.origin,
                "seconds": round(moving.seconds, 3),
                "late": moving.late,
            },
            "bytes_sent": 0 if link is None else link.bytes_sent,
            "bytes_received": 0 if link is None else link.bytes_received,
        }


def converged(peers: list[PeerRow]) -> bool | None:
    """Return whether connected peers have the local state, apart from changes in transit."""
    linked = [peer for peer in peers if peer["state"] == "connected"]
    if any(peer["digest_equal"] is False or peer.get("withholds_heartbeats") for peer in linked):
        return False
    if any(peer["in_transit"] and peer["in_transit"]["late"] for peer in linked):
        return False
    return True if linked and all(peer["digest_equal"] for peer in linked) else None
