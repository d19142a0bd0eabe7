"""One simulated agent process: the production core with a simulated disk and site.

It implements :class:`~replicator.gossip.replication.loop.Host` without blocking. Sessions that need
the network are queued in ``woken`` and ``closing``.
"""

import random
from collections import Counter
from dataclasses import replace
from functools import cached_property

from clusters.model import ServiceKey
from crdt import Origin
from replicator.gossip.origins.decisions import is_decision
from replicator.gossip.origins.elements import ClusterInfo, cluster_element, elements_of, service_of
from replicator.gossip.origins.own_origin import OwnBatch
from replicator.gossip.protocol.signatures import Signer, Verifier
from replicator.gossip.replication.decision_times import ENDED
from replicator.gossip.replication.decisions import REPLACED
from replicator.gossip.replication.effects import Changed, Drop, Notice, Remember, Spoken, Store
from replicator.gossip.replication.loop import Loop
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.sending import Outflow
from replicator.gossip.replication.startup import Start
from replicator.gossip.replication.topology import Overlay
from replicator.lab.simulation.disk import Disk
from replicator.lab.simulation.ledger import counted, mark_of
from replicator.lab.simulation.plan import Plan
from replicator.lab.simulation.region import Site
from replicator.lab.simulation.signers import KeyedSigner, KeyedVerifier
from replicator.lab.simulation.versions import (
    Release,
    View,
    me_of,
    read_once,
    stated_by,
    unknown_elements,
)


class _Replica(Replica):
    """A replica that shares decoded frames with other receivers."""

    read = staticmethod(read_once)


class Process:
    """One running agent."""

    def __init__(
        self, site: Site, disk: Disk, name: str, plan: Plan, now: float, skew_ns: int = 0
    ) -> None:
        """Restore from ``disk``. ``name`` must be unique within the run.

        ``skew_ns`` is the offset of this machine's wall clock from the site's.
        """
        self._skew_ns = skew_ns
        self.site = site
        self.disk = disk
        self.name = name
        self.release = site.release
        self.cluster = site.name
        self.alive = True
        self._seed = f"{plan.seed}/process/{name}"
        self.decided = counted(site.name, disk)
        """The decisions that must be in effect, computed independently of the core."""
        self.woken: dict[int, None] = {}
        """Sessions with frames to send, in wake-up order."""
        self.closing: list[int] = []
        self.dialling: set[str] = set()
        """Peers with an active reconnect task."""
        self.notices = Counter[str]()
        self.changed: list[Changed] = []
        """Change notifications since the monitor's last check."""
        self.dropped: list[Origin] = []
        """Origins dropped since the monitor's last check."""
        self.commits = self.entries = 0
        self.sealed: OwnBatch | None = None
        """A batch that is not on disk yet."""
        self.stored: OwnBatch | None = None
        """A batch that is on disk and not published yet."""
        self.publishing = False
        self.free_at = 0.0
        """The earliest time at which the batching window allows the next head."""
        self.stated: dict[ServiceKey | None, View] = {}
        """Each service's elements as of the last reconcile, excluding decisions."""
        self.peers = frozenset(plan.regions) - {site.name}
        self.silent: set[str] = set()
        """Peers that did not respond to the latest dial."""
        self.refusals: dict[str, int] = {}
        """The number of consecutive dials that each peer rejected."""
        self.replica = self._restored(plan, now)
        self.overlay = Overlay(site.name, self.expected())
        begun = Start(site.monotonic(now), disk.own is None, self.overlay.chosen)
        self.loop = Loop(self.replica, self, begun)
        for element, _, value in self.replica.own.elements.live():
            if not is_decision(element):
                self.stated.setdefault(service_of(element), {})[element] = value
        self.touched: set[bytes] = set()
        """Elements that changed in the cluster since the last batch."""
        self.stated_mark = mark_of(item for view in self.stated.values() for item in view.items())
        for key in sorted(site.keys() | self.replica.own.stated_services):
            self.reconcile(key, now)
        self._introduce(now)

    @cached_property
    def rng(self) -> random.Random:
        """The process's random stream, created lazily because small scopes do not use it."""
        return random.Random(self._seed)  # noqa: S311 - a simulation

    def signer(self) -> Signer:
        return KeyedSigner(self.cluster)

    def verifier(self) -> Verifier:
        return KeyedVerifier()

    def _restored(self, plan: Plan, now: float) -> Replica:
        site = self.site
        disk = self.disk
        own = disk.restored_own(site.name, self.signer())
        me = me_of(site.name, self.name, self.release)
        replica = _Replica(
            me, own, self.verifier(), disk.restored_remotes(), self.wall_ns(now), written=dict
        )
        # Agents have no chunk size setting. Small chunks exercise multi-chunk transfers.
        replica.outflow = Outflow(plan.chunk)  # Agents have no such setting.
        for key, value in disk.facts.items():
            if key == REPLACED:
                replica.decisions.recall(value)
            elif key == ENDED:
                replica.decisions.times.recall(value)
            elif value:
                replica.uids[key.partition("/")[2]] = value.decode()
        replica.expect_members(self.peers, site.monotonic(now))
        return replica

    def wall_ns(self, now: float) -> int:
        return self.site.wall_ns(now) + self._skew_ns

    def _state(self, key: ServiceKey | None, stated: View, now: float) -> None:
        held = self.stated.get(key, {})
        shown = stated_by(self.release, key, stated, held)
        newer = self.release is Release.NEWER
        self.replica.own.state(key, shown if newer else stated, self.wall_ns(now))
        if shown == held:
            return
        gone = mark_of(held.items())
        come = mark_of(shown.items())
        count, total = self.stated_mark
        self.stated_mark = (count - gone[0] + come[0], total - gone[1] + come[1])
        self.touched.update(element for element, _ in held.items() ^ shown.items())
        self.stated[key] = shown

    def reconcile(self, key: ServiceKey, now: float) -> None:
        """Update the local origin to match the cluster's service."""
        self._state(key, elements_of(self.cluster, self.site.local(key)), now)

    def _introduce(self, now: float) -> None:
        """Publish the cluster's own metadata."""
        name = self.cluster
        me = self.replica.me
        stated = dict([cluster_element(name, ClusterInfo(name, me.uid, me.software))])
        if self.release is Release.NEWER:
            stated |= unknown_elements(name)
        self._state(None, stated, now)

    @property
    def wants_to_publish(self) -> bool:
        return self.loop.due and not self.publishing

    def seal(self, now: float) -> OwnBatch:
        """Seal the pending changes into a batch."""
        self.sealed = self.replica.own.seal(self.wall_ns(now))
        self.free_at = now + self.loop.window
        return self.sealed

    def store(self) -> None:
        """Write the sealed batch to disk."""
        assert self.sealed is not None  # noqa: S101 - called once after seal
        self.disk.keep_own(self.sealed)
        self.stored = self.sealed
        self.sealed = None

    def publish(self, now: float) -> None:
        """Release the stored batch for sending."""
        self.stored = None
        self.publishing = False
        self.loop.perform(self.replica.published(self.site.monotonic(now)))

    def tick(self, now: float) -> None:
        self.loop.tick(self.site.monotonic(now), self.wall_ns(now))
        while self.replica.receiving.pending_changes.has_more:
            self.loop.perform(self.replica.receiving.pending_changes.more())

    def persist(self, effect: Store | Drop | Remember) -> None:
        match effect:
            case Store(origin, entries=entries):
                if entries is None:
                    entries = tuple(self.replica.remotes[origin].elements.entries())
                    effect = replace(effect, entries=entries)
                self.entries += len(entries)
                self.disk.unsynced.append(effect)
            case Drop(origin):
                self.disk.drop(origin)
                self.dropped.append(origin)
            case Remember(key, value):
                self.disk.facts[key] = value

    def notify(self, effect: Changed) -> None:
        self.commits += 1
        self.changed.append(effect)

    def review(self, services: frozenset[ServiceKey]) -> None:
        """Do nothing: the routing checker polls for changes."""

    def current(self) -> None:
        """Do nothing: the routing checker polls for changes."""

    def wake(self, number: int) -> None:
        self.woken[number] = None

    def close(self, number: int, code: int, reason: str) -> None:
        del code, reason
        self.closing.append(number)

    def log(self, notice: Notice) -> None:
        self.notices[notice.event] += 1

    def handle_query(self, effect: Spoken) -> None:
        """Do nothing: remote queries are not simulated."""

    def review_links(self) -> list[int]:
        """Update the overlay and return the sessions that it no longer needs."""
        if self.replica.own.head is None:
            return []
        return self.overlay.review(self.expected(), self.replica.sessions.values(), self.silent)

    def expected(self) -> frozenset[str]:
        """Return the peers that are not forgotten."""
        forgotten = self.replica.decisions.forgotten
        return frozenset(peer for peer in self.peers if not forgotten(peer))

    def connected(self, cluster: str) -> bool:
        """Whether a session with ``cluster`` has received its hello."""
        sessions = self.replica.sessions.values()
        return any(session.cluster == cluster and session.peer is not None for session in sessions)
