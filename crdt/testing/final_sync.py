"""The sync between a server and its clients that ends a run.

No merge predicts its result, because the order of arrival may decide conflicts. A protocol may also
need many rounds without a visible effect, as when a client waits for the receipt of each write. The
sync therefore continues until the states themselves stop changing.

It ends at the latest after 64 rounds plus 16 for each operation, and views that still change then
break convergence. It is cut short if a state grows to 64 times the size of all states, as an echo
causes. The kit may not see all data of states with their own ``copy`` or ``release``, so four
rounds without a change of the view, the summary or ``equal`` end their sync.
"""

from collections.abc import Callable, Sequence
from copy import deepcopy

from crdt.testing.copies import clone, pickled
from crdt.testing.schedule import sync_round
from crdt.testing.subject import Crdt

_OPAQUE_ROUNDS = 4
"""The rounds without a visible change that end the sync of states that the kit cannot read."""
_STEADY_ROUNDS = 2
"""The rounds with equal and unchanged views that end a brief sync."""
_GROWTH = 64
_SPARE_BYTES = 1024
"""A state this many times the size of all states plus these bytes is growing without end."""


def contents[S](crdt: Crdt[S], state: S) -> bytes | None:
    """Return all data of ``state``, or None if some may be elsewhere, as behind a handle."""
    plain = crdt.copy in (deepcopy, clone) and not hasattr(state, "__deepcopy__")
    return pickled(state) if plain else None


def _data[S](crdt: Crdt[S], state: S) -> bytes:
    """Return as much of the data of ``state`` as the kit can read."""
    if (whole := contents(crdt, state)) is not None:
        return whole
    parts = state, crdt.view(state), crdt.delta and crdt.delta.summary(state)
    return b"".join(pickled(part) or b"" for part in parts)


def synchronize[S](
    crdt: Crdt[S],
    states: Sequence[S],
    pull: Callable[[int, int], object],
    rounds: int,
    *,
    briefly: bool,
) -> bool:
    """Run up to ``rounds`` in which each client pulls and pushes; return whether the views settled.

    ``pull(source, target)`` updates ``states``. With ``briefly``, views that are equal and steady
    also end the sync, which saves most rounds of a protocol that counts its syncs.
    """
    data = [_data(crdt, state) for state in states]
    earlier = {tuple(data)}
    largest = _GROWTH * (sum(map(len, data)) + _SPARE_BYTES)
    readable = all(contents(crdt, state) is not None for state in states)
    steady = idle = 0
    for _ in range(rounds):
        before = [crdt.copy(state) for state in states]
        for source, target in sync_round(len(states)):
            pull(source, target)
            data[target] = _data(crdt, states[target])
            if len(data[target]) > largest:  # an echo can double a state with each message
                return all(map(crdt.agree, before, states, strict=False))
        steady = steady + 1 if all(map(crdt.agree, before, states, strict=False)) else 0
        repeats = tuple(data) in earlier and (
            readable or all(map(crdt.same, before, states, strict=False))
        )
        idle = idle + 1 if repeats else 0
        earlier.add(tuple(data))
        if idle == (1 if readable else _OPAQUE_ROUNDS):
            break
        if briefly and steady >= _STEADY_ROUNDS and _agree(crdt, states):
            break
    return steady > 0


def _agree[S](crdt: Crdt[S], states: Sequence[S]) -> bool:
    return all(crdt.agree(states[0], state) for state in states[1:])
