"""Restores an agent's replica from its journal at startup."""

from collections.abc import Callable
from dataclasses import replace
from itertools import chain
from typing import NamedTuple

import structlog

from clusters.base import Cluster
from clusters.errors import ClusterUnavailableError
from clusters.folder.cluster import DirectoryCluster
from clusters.runtime.clock import Clock
from crdt import Origin, OriginSet, StampClock, pack
from replicator import __version__
from replicator.agent.storage.journal import Journal, OwnState, RemoteState
from replicator.agent.storage.source_record import former_run
from replicator.config import Config
from replicator.errors import JournalError, ProtocolError
from replicator.gossip.origins import unsigned_decisions
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol.codec import decode_record
from replicator.gossip.protocol.sharded_heads import LegacyHead, decode_stored_head
from replicator.gossip.protocol.signatures import Signer
from replicator.gossip.replication.decision_times import ENDED
from replicator.gossip.replication.decisions import REPLACED, Written
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.session import Self
from replicator.gossip.transport.credentials import Credentials

_log = structlog.get_logger()


class Restored(NamedTuple):
    """The state with which an agent starts."""

    journal: Journal
    replica: Replica
    empty: bool
    """Whether no local state was stored, so the epoch must be learned from peers."""


async def restore(
    config: Config,
    source: Cluster,
    credentials: Credentials,
    clock: Clock,
    instance: str,
    term: int | None,
    *,
    written: Written,
) -> Restored:
    """Open the journal and build the replica for the cluster that ``source`` reads.

    ``term`` is the leader's term number, or None without leader election. ``written`` goes to the
    replica.
    """
    journal = await Journal.open(config.state, clock, holds_lease=term is not None)
    try:
        own, stored, empty = await _restore(journal, config.cluster, credentials.signer(), term)
        own.quota = config.limits.quota
        if isinstance(source, DirectoryCluster):
            source.continue_from(await former_run(journal, own))
        me = Self(
            clusterset=config.clusterset,
            cluster=config.cluster,
            instance=instance,
            uid=await uid_of(source, journal),
            software=__version__,
        )
        replica = await _replica(
            config, journal, credentials, clock, me, own, stored, written=written
        )
    except BaseException:
        await journal.close()
        raise
    return Restored(journal, replica, empty)


async def uid_of(source: Cluster, journal: Journal) -> str:
    """Return the local cluster's UID, or the stored UID if the API server is unavailable."""
    kept = (await journal.recall("uid") or b"").decode()
    try:
        uid = await source.uid()
    except ClusterUnavailableError as error:
        if not kept:
            raise
        _log.warning("started_without_the_cluster", why=str(error))
        return kept
    if uid != kept:
        await journal.remember("uid", uid.encode())
    return uid


async def _replica(  # noqa: PLR0913 - injected dependencies
    config: Config,
    journal: Journal,
    credentials: Credentials,
    clock: Clock,
    me: Self,
    own: OwnOrigin,
    stored: list[RemoteState],
    *,
    written: Written,
) -> Replica:
    allowed = config.allowed
    quota = config.limits.quota

    def new_remote(origin: Origin) -> RemoteOrigin:
        return RemoteOrigin(origin, allowed.of(origin), quota)

    remotes = restore_remotes(stored, new_remote)
    trust = credentials.trust_store(clock.wall_ns)
    replica = Replica(me, own, trust, remotes, clock.wall_ns(), new_remote, written=written)
    known = {peer.cluster for peer in config.peers}
    for cluster in sorted(known | replica.remotes.keys()):
        bound = await journal.recall(f"uid/{cluster}")
        if bound:
            replica.uids[cluster] = bound.decode()
    replica.decisions.recall(await journal.recall(REPLACED) or pack([]))
    replica.decisions.times.recall(await journal.recall(ENDED) or pack([]))
    replica.decisions.adopt(
        unsigned_decisions.load(await journal.recall(unsigned_decisions.UNSIGNED) or pack([])),
        clock.wall_ns(),
    )
    replica.expect_members(known, clock.monotonic())
    return replica


async def _restore(
    journal: Journal, origin: Origin, signer: Signer, term: int | None
) -> tuple[OwnOrigin, list[RemoteState], bool]:
    """Return the local origin, the remote states, and whether peers must supply the epoch.

    With leader election, every term starts an epoch. A term that directly follows this journal's
    epoch continues from its state. Any other term starts empty, as after disk loss (rule C12),
    because the journal lacks the intervening leader's changes.
    """
    state, remotes = await journal.load()
    own = _restore_own(origin, signer, state)
    if isinstance(own.head, LegacyHead):
        await _upgrade(journal, own, remotes)
    if term is None:
        if own.head is not None:
            own.advance_version()
        return own, remotes, state is None
    if state is not None and state.epoch + 1 == term:
        own.continue_in(term)
        return own, remotes, False
    await journal.clear()
    epoch = term if state is None else max(term, state.epoch + 1)
    fresh = OwnOrigin(origin, signer, epoch=epoch, clock=StampClock(), elements=OriginSet())
    return fresh, [], False


async def _upgrade(journal: Journal, own: OwnOrigin, remotes: list[RemoteState]) -> None:
    """Save the unsigned decisions of release 0.1 before the next head removes them."""
    if await journal.recall(unsigned_decisions.UNSIGNED) is None:
        entries = chain(own.elements.entries(), *(remote.entries for remote in remotes))
        await journal.remember(
            unsigned_decisions.UNSIGNED,
            unsigned_decisions.dump(unsigned_decisions.extract(entries)),
        )
    own.open_epoch(own.epoch)


def _restore_own(origin: Origin, signer: Signer, state: OwnState | None) -> OwnOrigin:
    """Return the stored local origin, or a new one in epoch 1.

    Raises :class:`JournalError` if the journal belongs to another cluster or its entries do not
    match its head.
    """
    if state is None:
        return OwnOrigin(origin, signer, epoch=1, clock=StampClock(), elements=OriginSet())
    clock = StampClock(last=state.last_stamp, ceiling=state.ceiling)
    if state.head is None:
        return OwnOrigin(origin, signer, epoch=state.epoch, clock=clock, elements=OriginSet())
    head = decode_stored_head(state.head)
    if head.origin != origin:
        message = f"the state directory belongs to cluster {head.origin}, not {origin}"
        cure = "set `state` to another directory, or move this one aside; peers resend their state"
        raise JournalError(message, cure=cure, code="journal_of_another")
    elements = OriginSet.restored(head.version, head.floor, state.entries)
    if len(elements) != head.count or elements.root() != head.root:
        message = "the local state in the journal does not match its signed head"
        cure = "move the state directory aside; the agent then starts over in a new epoch"
        raise JournalError(message, cure=cure, code="journal_corrupt")
    own = OwnOrigin(origin, signer, epoch=state.epoch, clock=clock, elements=elements)
    own.restore_head(head)
    return own


def restore_remotes(
    states: list[RemoteState], new_remote: Callable[[Origin], RemoteOrigin]
) -> list[RemoteOrigin]:
    """Restore the remote origins. An inconsistent one starts empty and is fetched again."""
    restored = []
    for state in states:
        remote = new_remote(state.cluster)
        try:
            head = decode_stored_head(state.head)
            record = None
            if isinstance(head, LegacyHead):
                # Peers cannot verify this head, so it gets no record and is not relayed. Epoch 0
                # lets any head of the upgraded cluster replace it, even after a lost disk.
                head = replace(head, epoch=0, base=None)
            else:
                record = decode_record(state.record)
            elements = OriginSet.restored(head.version, head.floor, state.entries)
            good = remote.restore(elements, head, record)
        except ProtocolError:
            good = False
        if not good:
            _log.warning("stored_origin_unusable", origin=state.cluster)
            remote = new_remote(state.cluster)
        restored.append(remote)
    return restored
