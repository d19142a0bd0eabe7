"""Checks the replication invariants after every simulated event.

The monitor keeps its own records of sealed batches and change notifications, so it does not rely
on the core to judge itself. It checks these numbered properties:

- 12  A committed view equals its owner's state at that head, and the sum of its notifications.
- 13  A committed version never decreases while a process runs.
- 14  No agent advertises, acknowledges or relays uncommitted state, or overstates a chunk.
- 8, 28  Timestamps stay within the durable ceiling. Versions are unique and stored before sending.
- 24  State of a forgotten cluster or a pre-admission epoch is never stored, sent or received.
- 27  The highest-ranked decision that a process has received is applied and republished.
- 22  An owner publishes exactly its cluster's state. With 12, removals hold everywhere.
- 47  No software version gives an unchanged element a new timestamp.
- 41  A session's memory is bounded by the number of origins.

States are compared by incremental fingerprints. Full comparisons are budgeted, so that they
cost no more than the commits themselves.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from crdt import ZERO, Head, Origin, Version
from replicator.gossip.origins.decisions import is_decision
from replicator.gossip.origins.own_origin import OwnBatch
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol import messages as m
from replicator.gossip.replication.effects import Changed
from replicator.lab.simulation.ledger import (
    NOTHING,
    ExpectedDecisions,
    Mark,
    live_mark,
    mark_of,
    moved,
    together,
)
from replicator.lab.simulation.process import Process
from replicator.lab.simulation.versions import read_once

_CREDIT = 16
"""Each commit adds this many elements to the budget for full comparisons."""
_SAMPLE_SIZE = 16
"""The number of origins checked after every step, in addition to those that changed."""
_HEADS = 3
_WANT = 4
_TRANSFER = 6
_DECIDED = 9
"""The message types that carry version claims or decisions."""


class Violation(Exception):  # noqa: N818 - a verdict about the core, not a failure of the caller
    """A property does not hold."""

    def __init__(self, rule: str, detail: str) -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule = rule
        self.detail = detail


class _Record:
    """The monitor's record of one origin at one process."""

    __slots__ = ("credit", "head", "mark", "version", "view")

    def __init__(self) -> None:
        self.head: Head | None = None
        self.version = ZERO
        """The set's version when :attr:`head` was last verified."""
        self.mark: Mark = NOTHING
        self.view: dict[bytes, bytes] = {}
        self.credit = 0


@dataclass(frozen=True, slots=True, eq=False)
class Truth:
    """An append-only record of each owner's state at every head that it sealed."""

    marks: dict[tuple[str, Version, bytes], Mark] = field(default_factory=dict)


class Monitor:
    """Checks all processes of one run."""

    def __init__(self, truth: Truth | None = None) -> None:
        """Monitors of the same world must share ``truth``."""
        self.truth = Truth() if truth is None else truth
        self._former: dict[str, dict[Origin, Version]] = {}
        """The versions that each process had reached of origins that it has since dropped."""
        self.checks = 0
        self.entries_sent = 0
        self.forked: set[str] = set()
        """Clusters that may reuse a version, after a lost disk or with two writers."""
        self._durable: dict[tuple[str, Version], bytes] = {}
        self._sent: dict[tuple[str, int], int] = {}
        """The highest timestamp sent, by cluster and epoch."""
        self._ledger: dict[str, dict[Origin, _Record]] = {}
        self._waiting: dict[str, list[Origin]] = {}
        """In a large world, the origins of each process not yet checked in this round."""
        self._own: dict[str, Mark] = {}
        self._floors: dict[str, dict[int, int]] = {}
        """The highest timestamps that a cluster had sent when each process started, by epoch."""

    def born(self, process: Process) -> None:
        """Register a new process with the state that it restored."""
        own = process.replica.own
        self._former[process.name] = {}
        records = self._ledger[process.name] = {}
        for origin, remote in process.replica.remotes.items():
            record = records[origin] = _Record()
            record.view = {element: value for element, _, value in remote.elements.live()}
            record.mark = mark_of(record.view.items())
        self._own[process.name] = live_mark(own.elements)
        self._floors[process.name] = {
            epoch: stamp for (cluster, epoch), stamp in self._sent.items() if cluster == own.origin
        }
        self.look(process)

    def died(self, process: Process) -> None:
        name = process.name
        del self._ledger[name], self._own[name], self._former[name]

    def sealed(self, process: Process, batch: OwnBatch) -> None:
        """Check properties 8, 22, 28 and 47 for a new batch, and record its state."""
        own = process.replica.own
        cluster = process.cluster
        head = batch.head
        stamps = [entry[1] for entry in batch.entries]
        if batch.last_stamp > batch.ceiling or max(stamps, default=0) > head.stamp:
            raise Violation("8", f"{process.name} issued {batch.last_stamp} above its ceiling")
        former = self._floors[process.name].get(batch.epoch, 0)
        if stamps and stamps[0] <= former and cluster not in self.forked:
            raise Violation(
                "28", f"{process.name} used stamp {stamps[0]}; {former} was sent before"
            )
        restamped = {
            entry[0] for entry in batch.entries if not is_decision(entry[0])
        } - process.touched
        if restamped:
            raise Violation("47", f"{process.name} restamped unchanged elements: {restamped}")
        process.touched.clear()
        mark = self._own[process.name] = moved(self._own[process.name], batch.changes)
        if mark != self._stated(process):
            raise Violation("22", f"{process.name} publishes state that its cluster lacks")
        if len(own.elements) <= 2 * _CREDIT and live_mark(own.elements) != mark:
            raise Violation("22", f"a batch of {process.name} does not match its state")
        self.truth.marks[cluster, head.version, head.root] = mark

    def _stated(self, process: Process) -> Mark:
        """Return the fingerprint of the services and decisions that a process must publish."""
        return together(process.stated_mark, process.decided.mark)

    def stored(self, process: Process, head: Head) -> None:
        """Record a durable version. It may now be sent, and must never denote another state."""
        known = self._durable.setdefault((process.cluster, head.version), head.root)
        if known != head.root and process.cluster not in self.forked:
            raise Violation("28", f"{process.name} signed two states for {head.version}")

    def look(self, process: Process) -> None:
        """Check the visible state and the decisions of one process."""
        self.checks += 1
        records = self._ledger[process.name]
        watched = self._watched(process)
        for effect in process.changed:
            self._notified(process, effect, records.setdefault(effect.origin, _Record()))
        process.changed.clear()
        for origin in process.dropped:
            self._dropped(process, origin, records.pop(origin, _Record()))
        process.dropped.clear()
        expected = process.decided
        if expected.table:
            self._membership(process, expected)
        for origin, remote in watched:
            head = remote.head
            if head is None:
                continue
            record = records.get(origin)
            if record is None:
                record = records[origin] = _Record()
            if record.head is not head:
                self._committed(process, origin, record, head)
                record.version = remote.elements.version
            elif remote.elements.version is not record.version:
                if remote.elements.version != head.version:
                    raise Violation("12", f"{process.name} moved {origin} without a head")
                record.version = remote.elements.version

    def _watched(self, process: Process) -> Iterable[tuple[Origin, RemoteOrigin]]:
        """Return all origins, or in a large world the changed ones and a rotating sample."""
        remotes = process.replica.remotes
        if len(remotes) <= _SAMPLE_SIZE:
            return remotes.items()
        waiting = self._waiting.get(process.name)
        if not waiting:
            waiting = self._waiting[process.name] = list(remotes)
        turn = waiting[-_SAMPLE_SIZE:]
        waiting[-_SAMPLE_SIZE:] = []
        moved = (effect.origin for effect in process.changed)
        return [
            (origin, remotes[origin])
            for origin in dict.fromkeys([*moved, *turn])
            if origin in remotes
        ]

    def _notified(self, process: Process, effect: Changed, record: _Record) -> None:
        take = process.decided.take
        changes = effect.changes
        for element, before, after, _ in changes:
            if record.view.get(element) != before:
                raise Violation("12", f"{process.name} reported a change with a wrong old value")
            if after is None:
                del record.view[element]
            else:
                record.view[element] = after
                take(element, after)
        record.mark = moved(record.mark, changes)

    def _dropped(self, process: Process, origin: Origin, record: _Record) -> None:
        """Check that a dropped origin is invisible. Claims about it may still be queued."""
        if record.view:
            raise Violation("24", f"{process.name} still exposes the dropped origin {origin}")
        if record.head is not None:
            former = self._former[process.name]
            former[origin] = max(former.get(origin, ZERO), record.head.version)

    @staticmethod
    def _membership(process: Process, expected: ExpectedDecisions) -> None:
        """Check properties 24 and 27."""
        replica = process.replica
        if expected.changed and expected.table != replica.decisions.table:
            raise Violation("27", f"{process.name} does not apply the highest-ranked decision")
        expected.changed = False
        for origin, remote in replica.remotes.items():
            if remote.known and not expected.takes(origin, remote.version.epoch):
                raise Violation("24", f"{process.name} keeps {remote.version} of {origin}")
        for session in replica.sessions.values():
            foreign = session.cluster != process.cluster
            if session.peer is not None and foreign and expected.forgets(session.cluster):
                raise Violation("24", f"{process.name} is linked to forgotten {session.cluster}")

    def _committed(self, process: Process, origin: Origin, record: _Record, head: Head) -> None:
        name = process.name
        cluster = origin
        former = record.head
        record.head = head
        elements = process.replica.remotes[origin].elements
        truth = self.truth.marks.get((cluster, head.version, head.root))
        if elements.version != head.version or truth is None:
            raise Violation("12", f"{name} shows a head of {cluster} that was never sealed")
        if record.mark != truth:
            raise Violation("12", f"{name} shows a state of {cluster} that it never had")
        record.credit += _CREDIT
        if len(elements) <= record.credit:
            record.credit = 0
            if live_mark(elements) != truth:
                raise Violation("12", f"{name} stores and reports different states of {cluster}")
        if former is None:
            return
        back = head.version < former.version
        if head.version == former.version:
            # If two writers signed one version, the larger state wins regardless of issue time.
            same = head.same_state(former)
            back = head.issued_at < former.issued_at if same else former.supersedes(head)
        if back:
            raise Violation("13", f"{name} went back from {former.version} to {head.version}")

    def hears(self, process: Process, number: int, frame: bytes) -> None:
        """Record a decision received directly, which no origin may have published yet."""
        session = process.replica.sessions.get(number)
        if frame[2] == _DECIDED and session is not None and session.peer is not None:
            message = read_once(frame)
            assert isinstance(message, m.Decided)  # noqa: S101 - checked by type
            process.decided.take(message.element, message.value)

    def sends(self, process: Process, number: int, frame: bytes) -> None:
        """Check properties 14, 28 and 41 for an outgoing frame."""
        kind = frame[2]
        if kind == _TRANSFER:
            message = read_once(frame)
            assert isinstance(message, m.Transfer)  # noqa: S101 - checked by type
            self.entries_sent += len(message.entries)
            self._transfer(process, message)
        elif kind in {_HEADS, _WANT}:
            message = read_once(frame)
            adverts = message.adverts if isinstance(message, m.Heads) else (message,)
            for claim in adverts:
                assert isinstance(claim, m.Advert | m.Want)  # noqa: S101 - as above
                asked = isinstance(claim, m.Want) and (
                    self._staged(process, claim) or self._enquired(process, number, claim)
                )
                if not asked:
                    self._claims(process, claim.origin, claim.version)
            self._bounded(process, number)

    def _reached(self, process: Process, origin: Origin) -> Version:
        if origin == process.cluster:
            kept = process.disk.own
            return Version(0, 0) if kept is None else kept.head.version
        remote = process.replica.remotes.get(origin)
        return Version(0, 0) if remote is None else remote.version

    def _staged(self, process: Process, want: m.Want) -> bool:
        """Whether a request may resume a staged transfer, within the range its owner sent."""
        sent = self._sent.get((want.origin, want.version.epoch), 0)
        return want.origin != process.cluster and want.version.stamp <= sent

    @staticmethod
    def _enquired(process: Process, number: int, want: m.Want) -> bool:
        """Whether a request asks only for a remote cluster's signed head at the peer's version."""
        session = process.replica.sessions.get(number)
        mine = want.origin == process.cluster
        return not mine and session is not None and want.origin in session.enquiries

    def _claims(self, process: Process, origin: Origin, version: Version) -> None:
        own = origin == process.cluster
        if version <= self._former[process.name].get(origin, ZERO):
            return  # The claim was queued before its cluster was forgotten.
        if own and self._reached(process, origin) < version:
            # Only an enquiry may name a version of the local origin that exists only at peers.
            sessions = process.replica.sessions.values()
            if not any(origin in session.enquiries for session in sessions):
                raise Violation("28", f"{process.name} advertises {version}, which is not on disk")
        if not own and self._reached(process, origin) < version:
            raise Violation("14", f"{process.name} claims {version} of {origin}")

    def _transfer(self, process: Process, sent: m.Transfer) -> None:
        name = process.name
        cluster = sent.origin
        top = sent.entries[-1][1] if sent.entries else sent.start
        if sent.head is None and sent.to != top:
            raise Violation("14", f"{name} claims {sent.to} of {cluster}, but sent {top}")
        version = Version(sent.epoch, sent.to)
        if not (cluster == process.cluster or process.decided.takes(cluster, sent.epoch)):
            raise Violation("24", f"{name} sends {version} of {cluster}, which is not admitted")
        if self._reached(process, sent.origin) < version:
            rule = "28" if cluster == process.cluster else "14"
            raise Violation(rule, f"{name} sends {version} of {cluster} before committing it")
        if cluster == process.cluster:
            key = (cluster, sent.epoch)
            self._sent[key] = max(self._sent.get(key, 0), sent.to)
        elif not process.replica.announcements.relaying:
            raise Violation("13", f"{name} relays {cluster} before its view is current")

    @staticmethod
    def _bounded(process: Process, number: int) -> None:
        session = process.replica.sessions.get(number)
        most = len(process.replica.remotes) + len(process.replica.claimed) + 1
        if (
            session is not None
            and not session.closing
            and max(len(session.ready), len(session.wanting)) > most
        ):
            raise Violation("41", f"a session of {process.name} tracks more origins than exist")

    def at_rest(self, processes: Mapping[str, Process]) -> None:
        """Check that every replica matches every cluster's published state after convergence.

        A replica is exempt for a cluster that has forgotten it.
        """
        for process in processes.values():
            for origin, remote in process.replica.remotes.items():
                owner = processes[origin]
                if owner.decided.forgets(process.cluster):
                    continue
                if live_mark(remote.elements) != self._stated(owner):
                    raise Violation("45", f"{process.name} differs from the state of {origin}")
