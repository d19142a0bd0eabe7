"""Detect and resolve conflicting writers of an origin (rule C10).

An origin with two writers, such as a copied disk or a leader that lost its Lease, can have two
states at one version. Adverts are unsigned, so a conflicting advert only triggers an *enquiry*: a
Want at the advertised version, which returns the signed head without entries.

A verified conflicting head of the local origin opens a higher epoch. This includes a head that has
the current epoch number but predates its start, as happens after a disk loss. For a remote origin
the greater state wins (:meth:`crdt.Head.supersedes`) and is fetched as a snapshot, so all replicas
converge.

One conflict is normal after a disk loss. Repeated conflicts are reported, because two writers
without a Lease keep raising the epoch while otherwise appearing healthy. An epoch too high to
exceed is also reported: it indicates a stolen key and needs operator action.

A successor can reuse an epoch number if it has lost the Lease, its disk and its peers at once. A
former leader that is still running is then detected only when it next publishes a change.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Protocol

from clusters.runtime.problem import Problem
from crdt import Head, Origin, Version
from replicator.errors import ProtocolError
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import ROOT_MARK_SIZE, encode_head
from replicator.gossip.protocol.signatures import OUTLIVED, Verifier
from replicator.gossip.replication.effects import Effect, Notice, Wake
from replicator.gossip.replication.session import Session

OFTEN = 3
WITHIN = 60.0
"""``OFTEN`` conflicts within this many seconds are reported as a second writer."""


class Written(Protocol):
    """The part of the local origin's interface that conflict detection uses."""

    origin: Origin
    epoch: int

    def head_at(self, version: Version) -> Head | None:
        """Return the local head at ``version`` if it is the last sealed or last published one."""
        ...

    def lacks(self, version: Version) -> bool:
        """Return whether a local-origin head at ``version`` must come from another writer."""
        ...

    def open_epoch(self, above: int) -> None:
        """Start an epoch higher than both ``above`` and the current epoch."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Equivocation(Problem):
    """A problem with its proof: the two signed heads, in hexadecimal."""

    held: str
    met: str


class Writers:
    """Verifies conflicting adverts and resolves the conflicts."""

    def __init__(
        self,
        own: Written,
        remotes: Mapping[Origin, RemoteOrigin],
        take_from: Callable[[RemoteOrigin, int, float], list[Effect]],
        last_epoch: Callable[[], int],
    ) -> None:
        """``take_from`` makes a session the source of an origin.

        ``last_epoch`` returns the highest epoch that the local origin may open.
        """
        self._own = own
        self._remotes = remotes
        self._take_from = take_from
        self._last_epoch = last_epoch
        self._out_of_reach = 0
        """The epoch limit when a conflicting local head last reached it; 0 if none has."""
        self._conflicts: tuple[float, ...] = ()
        """Monotonic times of the latest local-origin heads seen from another writer."""

    @property
    def was_overtaken(self) -> bool:
        """Whether a peer has proved that it holds a local state that this agent lacked."""
        return bool(self._conflicts)

    def advertised(self, session: Session, advert: m.Advert) -> list[Effect]:
        """Request the signed head if ``advert`` conflicts with the local state."""
        is_local = advert.origin == self._own.origin
        if not (self._claims(advert) if is_local else self._differs(session, advert)):
            return []
        session.enquire(advert)
        return [Wake(session.number)]

    def _claims(self, advert: m.Advert) -> bool:
        """Return whether ``advert`` claims a state of the local origin that this agent lacks."""
        head = self._own.head_at(advert.version)
        if head is None:
            return self._own.lacks(advert.version)
        return head.epoch >= self._own.epoch and _differs(advert, head)

    def _differs(self, session: Session, advert: m.Advert) -> bool:
        remote = self._remotes.get(advert.origin)
        head = None if remote is None else remote.head
        if remote is None or head is None or remote.source == session.number:
            return False
        return advert.version == head.version and _differs(advert, head)

    def answered(
        self, session: Session, head: Head, verifier: Verifier, now: float
    ) -> list[Effect]:
        """Verify and process the head returned for an enquiry."""
        session.enquiries.discard(head.origin)
        session.say(m.Stop(head.origin))
        record = session.records.get(head.origin)
        fields: dict[str, object] = {"origin": head.origin, "source": session.cluster}
        is_local = head.origin == self._own.origin
        code = "unknown_key" if record is None else None
        try:
            if is_local and record is not None:
                verifier.verify(head, record)
            elif record is not None:
                self._remotes[head.origin].verified_by(head, verifier, record)
        except ProtocolError as error:
            # Peers may hold state that this key signed while valid, so still exceed its epoch.
            code = None if is_local and error.code in OUTLIVED else error.code
        if code is not None:
            effects: list[Effect] = [Notice("head_refused", fields | {"code": code}, serious=True)]
        elif is_local:
            effects = self._resolve_local(head, fields, now)
        else:
            effects = self._resolve_remote(session, head, fields, now)
        return [Wake(session.number), *effects]

    def _resolve_local(self, head: Head, fields: dict[str, object], now: float) -> list[Effect]:
        held = self._own.head_at(head.version)
        if held is None:
            lacking = self._own.lacks(head.version)
        else:
            lacking = held.epoch >= self._own.epoch and not held.same_state(head)
        if not lacking:
            return []
        if head.epoch >= self._last_epoch():
            self._out_of_reach = self._last_epoch()
            return [Notice("own_origin_out_of_reach", fields | {"epoch": head.epoch}, serious=True)]
        self._own.open_epoch(head.epoch)
        self._conflicts = (*self._conflicts, now)[-OFTEN:]
        return [Notice("own_origin_ahead", fields | {"epoch": self._own.epoch}, serious=True)]

    def _resolve_remote(
        self, session: Session, head: Head, fields: dict[str, object], now: float
    ) -> list[Effect]:
        remote = self._remotes[head.origin]
        held = remote.head
        remote.supply.proven = max(remote.supply.proven, head.version)
        if held is None or held.version != head.version or held.same_state(head):
            return []
        remote.contradicted(held, head)
        evidence = {"held": encode_head(held).hex(), "met": encode_head(head).hex()}
        notice = Notice("equivocation", fields | evidence, serious=True)
        if not head.supersedes(held):
            return [notice]
        remote.needs_snapshot = True
        return [notice, *self._take_from(remote, session.number, now)]

    def problems(self, now: float) -> list[Problem]:
        """Report other writers of the local origin, and conflicting heads of remote origins."""
        problems = []
        if len(self._conflicts) == OFTEN and now - self._conflicts[0] <= WITHIN:
            cluster = self._own.origin
            message = (
                f"another agent is publishing as {cluster}; the two keep overriding each other"
            )
            cure = (
                "stop the other agent, or give it its own cluster ID and certificate; to run "
                "several agents in one cluster, set lease.enabled on each"
            )
            problems.append(Problem("rival_writer", message, cure))
        if self._out_of_reach == self._last_epoch():
            problems.append(_out_of_reach(self._own.origin))
        for origin, remote in sorted(self._remotes.items()):
            if remote.evidence is not None:
                problems.append(_equivocation(origin, remote.equivocations, *remote.evidence))
        return problems


def _differs(advert: m.Advert, head: Head) -> bool:
    """Return whether an advert at the head's version describes a different state."""
    return (advert.mark, advert.floor) != (head.root[:ROOT_MARK_SIZE], head.floor)


def _out_of_reach(cluster: str) -> Problem:
    message = f"the key of {cluster} signed an epoch too high to supersede and may be compromised"
    cure = (
        f"issue {cluster} a new certificate, add the old key to tls.refused on every agent, then "
        f"run `replicator forget {cluster}` and `replicator admit {cluster}` against another "
        "cluster's agent"
    )
    return Problem("epoch_out_of_reach", message, cure)


def _equivocation(cluster: str, times: int, held: Head, met: Head) -> Problem:
    message = (
        f"{cluster} signed two states at version {held.epoch}:{held.stamp}; conflicts seen since "
        f"this agent started: {times}"
    )
    cure = f"ensure that {cluster} has one writer; its key or state directory may have been copied"
    return Equivocation(
        "equivocation", message, cure, held=encode_head(held).hex(), met=encode_head(met).hex()
    )
