"""Keeps a starting agent from sending peers an older state than they have.

A journal can be outdated or lost. That does no harm once the whole source has been read, because
the source then replaces it. These gates cover the time before that.

A starting agent sends peers its journal only once the first read of its source has failed or has
taken 3 s. Otherwise they get the result of that read.
"""

from collections.abc import Collection

from clusters.base import Cluster
from clusters.runtime.clock import Clock
from clusters.runtime.problem import Problem
from replicator.failover.controllers.exporter import Exporter
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.startup import answered_by

FIRST_READ_SECONDS = 3.0
"""The longest that the journal is held back for the first read of the source."""
_OTHER_PEERS_SECONDS = 3.0
"""How long after the start one peer's answer counts for all."""
_REPORT_SECONDS = 10.0
"""How long after the start a wait becomes a problem."""
_NAMED_PATHS = 3


class StartupGates:
    """Decides when the journal is served, and whether a partly read source is published."""

    def __init__(
        self,
        replica: Replica,
        source: Cluster,
        exporter: Exporter,
        clock: Clock,
        peers: Collection[str],
    ) -> None:
        """``peers`` are the clusters that the agent dials."""
        self._replica = replica
        self._source = source
        self._exporter = exporter
        self._clock = clock
        self._peers = frozenset(peers)
        self._started_at = clock.monotonic()
        self._first_head = replica.own.head
        self._serves_journal = False

    @property
    def _age(self) -> float:
        return self._clock.monotonic() - self._started_at

    def serves_journal(self) -> bool:
        """Whether the first read of the source has been published, has failed, or takes long."""
        self._serves_journal = (
            self._serves_journal
            or self._replica.own.has_published
            or self._age >= FIRST_READ_SECONDS
            or any(
                resource.error and not resource.synced
                for resource in self._source.health().resources
            )
        )
        return self._serves_journal

    def awaits_source(self) -> bool:
        """Whether a new head could take something from peers that the source still has."""
        return not (self._exporter.synced.is_set() and self._may_publish())

    def _may_publish(self) -> bool:
        if not self._exporter.is_incomplete:
            return True
        own = self._replica.own
        has_sealed = own.head is not None and (
            self._first_head is None or own.head.version != self._first_head.version
        )
        if self._replica.writers.was_overtaken or (not has_sealed and self._is_behind_a_peer()):
            self._exporter.is_journal_outdated = True
        return not self._exporter.is_journal_outdated and (has_sealed or self._has_asked_peers())

    def _is_behind_a_peer(self) -> bool:
        """Whether a peer advertises a later state. A new term's epoch hides that from Writers."""
        own = self._replica.own
        adverts = (session.adverts.get(own.origin) for session in self._replica.sessions.values())
        return any(advert and advert.version > own.elements.version for advert in adverts)

    def _has_asked_peers(self) -> bool:
        if answered := answered_by(self._replica.sessions.values()):
            return self._peers <= answered or self._age >= _OTHER_PEERS_SECONDS
        if self._first_head is None:
            return self._source.health().is_new
        # Silence proves nothing. The agent may lack descriptors for its links, as for its files.
        return not (self._peers or self._replica.remotes)

    def problems(self) -> list[Problem]:
        """Report that nothing is published, unless the agent has only just started."""
        if self._age < _REPORT_SECONDS or self._may_publish():
            return []
        paths = self._source.health().gaps.paths
        unread = ", ".join(repr(str(path)) for path in paths[:_NAMED_PATHS]) or "part of its source"
        if len(paths) > _NAMED_PATHS:
            unread += f" and {len(paths) - _NAMED_PATHS} more"
        message = (
            f"the agent publishes no changes, because it cannot read {unread} and its journal "
            "may lack that part; peers keep the endpoints that they have"
        )
        cure = "correct the source's other errors, which `replicator doctor` lists"
        return [Problem("source_error", message, cure)]
