"""The law ``round trip``: a deserialized state behaves like the original.

A view may hide what serialization lost, such as tombstones, buffered messages or a counter of IDs.
A stepwise check therefore lets each restored replica carry on beside the original.

A type may make its own random tags. Two copies of a state then differ after the same operation, so
only their views are compared from there on, and the summary says so.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import islice

from crdt.testing.copies import fingerprint
from crdt.testing.laws import Contrast, States, after_operations, continued, contrast
from crdt.testing.network import Network, by_deltas, forked, played
from crdt.testing.recording import described
from crdt.testing.render import short
from crdt.testing.schedule import Deliver, Do, Event, Heal, Receive, Schedule, Sync
from crdt.testing.subject import Crdt, Form

_REPEATS = range(12)
"""A difference after operations counts if it recurs this often, as one by chance does not."""


def _reloaded[S](crdt: Crdt[S], form: Form[S], state: S) -> S:
    return form.load(form.dump(crdt.copy(state)))


def _messages[S](network: Network[S], replica: int, operations: int) -> Iterator[Event]:
    """Yield the messages that can reach ``replica``, old ones first, and then its own."""
    others = [other for other in range(len(network.names)) if other != replica]
    if network.crdt.effect is not None:
        yield from (
            Receive(at, number) for at in (replica, *others) for number in range(operations)
        )
    if network.crdt.merges:
        yield Heal()
        yield from (
            Deliver(number)
            for number, message in enumerate(network.messages)
            if message.target == replica
        )
        yield from (Sync(other, replica) for other in others)
        yield from (Sync(replica, other) for other in others)


def _restored[S](network: Network[S], form: Form[S], replica: int) -> Network[S]:
    fork = forked(network)
    fork.states[replica] = _reloaded(network.crdt, form, network.states[replica])
    return fork


def _beside[S](
    network: Network[S], form: Form[S], replica: int, events: Sequence[Event]
) -> Contrast | None:
    """Apply ``events`` with and without a reload of ``replica``, and compare the views."""
    crdt = network.crdt
    name = network.names[replica]
    kept = forked(network)
    restored = _restored(network, form, replica)
    for steps, event in enumerate(events, 1):
        kept.step(event)
        restored.step(event)
        at = kept.touched
        if at is not None and not crdt.agree(restored.states[at], kept.states[at]):
            return Contrast(
                f"the view of {network.names[at]}",
                short(crdt.view(restored.states[at])),
                f"its view if {name} is not reloaded",
                short(crdt.view(kept.states[at])),
                then=(f"{name} = load(dump({name}))", *described(forked(network), events[:steps])),
            )
    return None


def _is_repeatable[S](
    network: Network[S], form: Form[S], replica: int, events: Sequence[Event]
) -> bool:
    """Return whether two reloads lead to the same data, which new or random IDs prevent."""
    dumps = []
    for fork in (_restored(network, form, replica), _restored(network, form, replica)):
        for event in events:
            fork.step(event)
        dumps.append(fingerprint(form.dump(fork.states[replica])))
    return dumps[0] == dumps[1]


def _carried_on[S](crdt: Crdt[S], form: Form[S], schedule: Schedule) -> Contrast | None:
    """Check each restored replica as a receiver, and then as a writer."""
    network = played(crdt, schedule)
    does = [event for event in schedule.events if isinstance(event, Do)]
    for replica in range(schedule.replicas):
        events = list(_messages(network, replica, len(does)))
        if mismatch := _beside(network, form, replica, events):
            return mismatch
        if callable(crdt.restarts):  # the replica may write only after its recovery code
            continue
        for updates in (does[-1:], does):  # later operations can mask the damage of the first
            events = [replace(do, replica=replica) for do in updates]
            events += _messages(network, replica, len(does) + len(updates))
            case = network, form, replica, events
            mismatch = _beside(*case)
            # A replica that loads with a new writer ID may break ties differently.
            if (
                mismatch
                and _is_repeatable(*case)
                and all(_beside(*case) == mismatch for _ in _REPEATS)
            ):
                return mismatch
    return None


def _updated[S](crdt: Crdt[S], form: Form[S], state: S, schedule: Schedule) -> Contrast | None:
    """Perform the same operations on a reloaded state and on a copy, and compare the results.

    If the operations make random tags, two plain copies differ too. Then only views are compared.
    """

    def after(steps: int, start: S) -> S:
        return next(islice(continued(crdt, start, schedule), steps - 1, None))

    def recurs(same: Callable[[S, S], bool], steps: int, read: S, kept: S) -> bool:
        return all(
            same(kept, after(steps, crdt.copy(state)))
            and same(read, after(steps, _reloaded(crdt, form, state)))
            for _ in _REPEATS
        )

    comparisons = [crdt.same, crdt.agree] if crdt.equal and crdt.has_view else [crdt.same]
    starts = _reloaded(crdt, form, state), crdt.copy(state)
    runs = zip(*(continued(crdt, start, schedule) for start in starts), strict=True)
    for steps, (read, kept) in enumerate(runs, 1):
        while comparisons and not comparisons[0](read, kept):
            if recurs(comparisons.pop(0), steps, read, kept):
                labels = "load(dump(a)), after updates", "a, after updates"
                mismatch = contrast(crdt, labels[0], read, labels[1], kept)
                return mismatch and after_operations(mismatch, schedule, steps)
    return None


def round_trip[S](crdt: Crdt[S], states: States[S], schedule: Schedule) -> Contrast | None:
    """Check that a deserialized state compares, merges and updates like the original."""
    form = crdt.form
    if form is None:
        return None
    a, b = states[:2]
    mismatch = contrast(crdt, "load(dump(a))", _reloaded(crdt, form, a), "a", a)
    if mismatch is None and crdt.merges:
        left, right = crdt.merged(b, _reloaded(crdt, form, a)), crdt.merged(b, a)
        mismatch = contrast(crdt, "merge(b, load(dump(a)))", left, "merge(b, a)", right)
    mismatch = mismatch or _updated(crdt, form, a, schedule)
    if mismatch is not None or not schedule.stepwise:
        return mismatch
    mismatch = _carried_on(crdt, form, schedule)
    if mismatch is not None or crdt.delta is None:
        return mismatch
    return _carried_on(by_deltas(crdt), form, schedule)
