"""Read-only access to remote clusters' state for the plan writer, routing and the API."""

from collections.abc import Callable, Iterable, Mapping
from itertools import islice

from clusters.model import Endpoint, Endpoints, ExportedService, ServiceKey
from crdt import Origin, pack
from replicator.failover.controllers.signers import Signers
from replicator.gossip.origins.decisions import Rules
from replicator.gossip.origins.elements import endpoint_prefix, unreadable_in
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.origins.schema import CLUSTER
from replicator.gossip.origins.service_index import LARGE, Read
from replicator.gossip.protocol.revocation import NOBODY, Refused
from replicator.gossip.replication.replica import Replica

_EXAMPLES = 6


class RemoteView:
    """The remote clusters in a replica, excluding the local cluster and refused ones."""

    def __init__(
        self,
        replica: Replica,
        peers: Iterable[str],
        monotonic: Callable[[], float],
        refused: Callable[[], Refused] = lambda: NOBODY,
    ) -> None:
        """``peers`` are the configured clusters. The construction time counts as startup."""
        self._replica = replica
        self._me = replica.own.origin
        self._peers = frozenset(peers) - {self._me}
        self._monotonic = monotonic
        self._started_at = monotonic()
        self._reads: dict[ServiceKey, dict[Origin, Read]] = {}
        """The last result of :meth:`view`, until :meth:`release`."""
        self.signers = Signers(refused)
        self._refused = frozenset[str]()
        self.unreadable: dict[str, frozenset[ServiceKey]] = {}
        """By cluster: the services that a bug keeps it from publishing. They are not deleted."""
        for cluster in replica.remotes:
            self.update_unreadable(cluster)

    def update_unreadable(self, cluster: str) -> frozenset[ServiceKey]:
        """Update :attr:`unreadable` after a commit, and return the services that changed."""
        before = self.unreadable.pop(cluster, frozenset())
        remote = self._replica.remotes.get(cluster)
        entry = None if remote is None else remote.elements.get(pack([CLUSTER, cluster]))
        if unreadable := unreadable_in(entry[1]) if entry else frozenset():
            self.unreadable[cluster] = unreadable
        return before ^ unreadable

    def review_refused(self, written: Iterable[str]) -> frozenset[str]:
        """Hide the state that a refused key signed; return the clusters for which that changed.

        ``written`` names the clusters that have slices here.
        """
        remotes = self._replica.remotes
        self.signers.note(remotes.values())
        before = self._refused
        self._refused = self.signers.refused_among({*remotes, *written} - {self._me})
        return before ^ self._refused

    def stamped(self, cluster: str, key: ServiceKey) -> list[tuple[int, Endpoint]]:
        """Return a service's visible endpoints in one cluster, each with its stamp."""
        remote = self._replica.remotes.get(cluster)
        return [] if remote is None else remote.index.visible(key)

    def expected(self) -> frozenset[str]:
        """Return the configured peers that are not forgotten."""
        forgotten = self._replica.decisions.forgotten
        return frozenset(peer for peer in self._peers if not forgotten(peer))

    def remotes(self) -> list[RemoteOrigin]:
        """Return the remote origins, sorted by name."""
        remotes = sorted(self._replica.remotes.items())
        hidden = self._refused | {self._me}
        return [remote for origin, remote in remotes if origin not in hidden]

    def view(self, key: ServiceKey) -> Mapping[str, Endpoints]:
        """Return a service's visible remote endpoints by cluster.

        Unchanged endpoints keep their object identity between calls, as does the whole collection
        if nothing changed.
        """
        return self.partial_view(key, lambda _: True)

    def partial_view(self, key: ServiceKey, wanted: Callable[[str], bool]) -> dict[str, Endpoints]:
        """Return :meth:`view` for the ``wanted`` clusters, without decoding the others."""
        view: dict[str, Endpoints] = {}
        before = self._reads.pop(key, {})
        reads = {}
        for remote in self.remotes():
            name = remote.origin
            last = before.get(name) or Read()
            if wanted(name) and (endpoints := remote.index.recall(key, last)):
                view[name] = endpoints
            if last.endpoints:
                reads[name] = last
        if reads:
            self._reads[key] = reads
        return view

    def release(self, key: ServiceKey) -> None:
        """Free the decoded endpoints of a service, unless there are too many to decode again."""
        if all(len(read.endpoints) <= LARGE for read in self._reads.get(key, {}).values()):
            self._reads.pop(key, None)

    def forget_deleted(self, key: ServiceKey) -> None:
        """Free the decoded endpoints of a service that no cluster publishes any more."""
        if key in self._reads and not any(remote.index.has(key) for remote in self.remotes()):
            del self._reads[key]

    def count_shared(self, elements: Iterable[bytes]) -> int:
        """Count the local endpoints among ``elements`` that a remote cluster also exports."""
        own = endpoint_prefix(self._me)
        remotes = [(endpoint_prefix(remote.origin), remote.elements) for remote in self.remotes()]
        rests = (element[len(own) :] for element in elements if element.startswith(own))
        return sum(any(held.get(prefix + rest) for prefix, held in remotes) for rest in rests)

    def exports(self, key: ServiceKey) -> Mapping[str, ExportedService]:
        """Return a service's remote exports by cluster."""
        exports = {}
        reads = self._reads.get(key, {})
        for remote in self.remotes():
            name = remote.origin
            index = remote.index
            last = reads.get(name)
            export = last.export if last and index.is_current(key, last) else index.export(key)
            if export is not None:
                exports[name] = export
        return exports

    def services(self) -> set[ServiceKey]:
        """Return every service that a remote cluster publishes."""
        keys: set[ServiceKey] = set()
        for remote in self.remotes():
            keys |= remote.index.all_services()
        return keys

    def services_of(self, cluster: str) -> set[ServiceKey]:
        """Return the services that one cluster publishes."""
        remote = self._replica.remotes.get(cluster)
        return set() if remote is None else remote.index.all_services()

    def rejected(self, key: ServiceKey) -> list[str]:
        """Return a few of a service's remote addresses that are outside the allowed ranges."""
        return [
            f"{address[:45]!r} of {remote.origin}"
            for remote in self.remotes()
            for address in islice(remote.index.rejected(key), _EXAMPLES)
        ]

    def rejecting(self, key: ServiceKey) -> list[str]:
        """Return the clusters that publish addresses of a service outside the allowed ranges."""
        return [remote.origin for remote in self.remotes() if any(remote.index.rejected(key))]

    @property
    def rules(self) -> Rules:
        """The operator decisions about traffic that are in force."""
        return self._replica.decisions.rules

    @property
    def current(self) -> bool:
        """Whether the replica has caught up with its peers, or has stopped waiting for them."""
        return self._replica.announcements.relaying

    def heard_at(self) -> dict[str, float | None]:
        """Return when each cluster with state was last heard; None if not since startup."""
        return {remote.origin: remote.fresh_at for remote in self.remotes() if remote.known}

    def alive_at(self, cluster: str) -> float | None:
        """Return when a cluster's agent was last known to run, even if it could not publish."""
        remote = self._replica.remotes.get(cluster)
        sessions = self._replica.sessions.values()
        if remote is None or not remote.known:
            return None
        times = (
            remote.fresh_at,
            *(session.keepalive_at for session in sessions if session.cluster == cluster),
        )
        return max((at for at in times if at is not None), default=None)

    def linked(self) -> set[str]:
        """Return the remote clusters whose agents have a direct link to this one."""
        sessions = self._replica.sessions.values()
        return {session.cluster for session in sessions if session.peer is not None} - {self._me}

    def sharing_a_fault(self, now: float) -> set[str]:
        """Return the peers that cannot publish, if this agent cannot either, or no peer can."""
        sessions = self._replica.sessions.values()
        blocked = {session.cluster for session in sessions if session.withholds_beats(now)}
        is_general = len(blocked) > 1 and all(session.cluster in blocked for session in sessions)
        return blocked if is_general or not self._replica.vouching else set()

    def dropped(self, cluster: str) -> bool:
        """Whether a cluster is forgotten or refused, or its state was dropped since startup."""
        decisions = self._replica.decisions
        is_removed = cluster in decisions.wiped or cluster in self._refused
        return is_removed or decisions.forgotten(cluster)

    def deletable(self, cluster: str) -> bool:
        """Return whether ``cluster`` has confirmed its state, directly or in a current view."""
        replica = self._replica
        remote = self._replica.remotes.get(cluster)
        if self.dropped(cluster):
            return replica.announcements.relaying
        if remote is None or remote.fresh_at is None:  # rule heard
            return False
        current = replica.announcements.relaying or cluster in replica.caught_up
        return current and remote.known  # rule confirmed

    def member(self, cluster: str) -> bool:
        """Return whether ``cluster`` may exist; always true until the view is current."""
        known = cluster in self._peers or cluster in self._replica.remotes
        return known or not self._replica.announcements.relaying

    def staleness(self, origin: Origin) -> float | None:
        """Return seconds since the origin's last confirmation, or startup; None if unknown."""
        remote = self._replica.remotes.get(origin)
        if remote is None:
            return None
        if remote.fresh_at is None:
            return self._monotonic() - self._started_at if remote.known else None
        return max(0.0, self._monotonic() - remote.fresh_at) + remote.held_back
