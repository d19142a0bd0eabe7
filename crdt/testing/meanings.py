"""Executable specifications that compute the expected view of common CRDTs.

A meaning is a function of the operations that a state includes, each of which records the
operations its writer had seen. It does no merging and favors simplicity over speed, so it is easy
to verify. These functions recognize operations by name and ignore the rest. A type with no
recognized operation is rejected.

Sources: Burckhardt, Gotsman, Yang, Zawirski, "Replicated Data Types: Specification, Verification,
Optimality" (POPL 2014), section 3; for lists, Attiya et al., "Specification and Complexity of
Collaborative Text Editing" (PODC 2016).
"""

from collections import Counter
from collections.abc import Callable, Sequence
from itertools import product
from numbers import Number
from typing import Any

from crdt.testing.render import render, short
from crdt.testing.subject import Allowed, Crdt, Did, Meaning

__all__ = [
    "add_wins",
    "everything_added",
    "last_put",
    "last_set",
    "last_stated",
    "multi_value",
    "multi_value_map",
    "sequence",
    "total",
]


def total(done: Sequence[Did]) -> int:
    """Specify a counter: the sum of all ``increment`` minus all ``decrement`` operations.

    The amount is an operation's last numeric argument, or 1 if it has none.
    """
    result = 0
    for did in done:
        numbers: list[Any] = [given for given in did.arguments if isinstance(given, Number)]
        amount = numbers[-1] if numbers else 1
        result += {"increment": amount, "decrement": -amount}.get(did.name, 0)
    return result


def everything_added(done: Sequence[Did]) -> frozenset[object]:
    """Specify a grow-only set: every element passed to ``add(element)``."""
    return frozenset(did.arguments[0] for did in done if did.name == "add")


def add_wins(done: Sequence[Did]) -> frozenset[object]:
    """Specify an observed-remove set with ``add(element)`` and ``remove(element)``.

    An element is present if it has an add that none of its removes observed.
    """
    removes = [did for did in done if did.name == "remove"]
    return frozenset(
        add.arguments[0]
        for add in done
        if add.name == "add"
        and not any(
            add.number in remove.seen and remove.arguments[0] == add.arguments[0]
            for remove in removes
        )
    )


def _timestamp(did: Did) -> tuple[int, bytes]:
    return (did.at.time, did.at.replica.encode())


def _latest(writes: Sequence[Did]) -> list[Did]:
    """Return the writes with the latest timestamp; several only if a clock stepped back."""
    latest = max(map(_timestamp, writes), default=None)
    return [did for did in writes if _timestamp(did) == latest]


def _by_key(done: Sequence[Did], *names: str) -> dict[Any, list[Did]]:
    groups: dict[Any, list[Did]] = {}
    for did in done:
        if did.name in names:
            groups.setdefault(did.arguments[0], []).append(did)
    return groups


def _unseen(writes: Sequence[Did]) -> list[Did]:
    """Return the writes that none of the others observed."""
    observed = frozenset[int]().union(*(did.seen for did in writes))
    return [did for did in writes if did.number not in observed]


def last_set(done: Sequence[Did]) -> object:
    """Specify a last-writer-wins register: the latest ``set(value)``, initially None.

    Writes are ordered by ``(at.time, at.replica)``, and either wins a tie. A type with different
    timestamps, such as a Lamport clock, needs its own specification.
    """
    values = [did.arguments[0] for did in _latest([did for did in done if did.name == "set"])]
    if len(values) > 1:
        return Allowed(f"one of {render(values)}", values.__contains__)
    return values[0] if values else None


def _last_by_key(done: Sequence[Did], write: str, view: Callable[[list[Did]], object]) -> object:
    """Apply ``view`` to the latest write of each key that is present."""
    latest = map(_latest, _by_key(done, write, "remove").values())
    views = [
        view([did for did in last_calls if did.name == write]) for last_calls in product(*latest)
    ]
    return views[0] if len(views) == 1 else Allowed(f"one of {short(views)}", views.__contains__)


def last_stated(done: Sequence[Did]) -> Any:  # noqa: ANN401 - a frozenset unless stamps tie
    """Specify a last-writer-wins set with ``add(element)`` and ``remove(element)``.

    An element is present if its latest operation, ordered as in :func:`last_set`, is an add.
    """
    return _last_by_key(done, "add", lambda adds: frozenset(did.arguments[0] for did in adds))


def last_put(done: Sequence[Did]) -> object:
    """Specify a last-writer-wins map with ``put(key, value)`` and ``remove(key)``, as a dict.

    The latest operation on a key, ordered as in :func:`last_set`, decides its value.
    """
    return _last_by_key(done, "put", lambda puts: dict(did.arguments[:2] for did in puts))


def multi_value(done: Sequence[Did]) -> frozenset[object]:
    """Specify a multi-value register: the value of each ``set(value)`` that no other observed."""
    return frozenset(
        did.arguments[0] for did in _unseen([call for call in done if call.name == "set"])
    )


def multi_value_map(done: Sequence[Did]) -> dict[object, frozenset[object]]:
    """Specify an observed-remove map with ``put(key, value)`` and ``remove(key)``.

    A key maps to the set of values that no later operation on that key observed. A key without
    such a value is absent.
    """
    values = {
        key: frozenset(did.arguments[1] for did in _unseen(writes) if did.name == "put")
        for key, writes in _by_key(done, "put", "remove").items()
    }
    return {key: held for key, held in values.items() if held}


def _edited(did: Did) -> list[Any]:
    """Return the writer's list after a list operation."""
    items = list(did.view)
    if did.name == "delete":
        del items[did.arguments[0] : did.arguments[0] + 1]
    else:
        items.insert(did.arguments[0] if did.name == "insert" else len(items), did.arguments[-1])
    return items


def sequence(done: Sequence[Did]) -> Allowed:
    """Specify a list or text with ``insert(index, value)``, ``append(value)``, ``delete(index)``.

    An index is not negative, and a value is hashable. Beyond the end, an insert appends and a
    delete does nothing. An edit takes effect at its index. The view contains the inserted values
    that were not deleted, in the order in which every writer saw them. Concurrent inserts may be
    ordered either way. The order of a value that was inserted twice is checked only after an edit
    that observed all others, so use many distinct values.
    """
    edits = [did for did in done if did.name in {"insert", "append", "delete"}]
    lists = [_edited(did) for did in edits]
    if not edits or all(did.number in edits[-1].seen for did in edits[:-1]):
        exact = lists[-1] if edits else []
        return Allowed(render(exact), lambda view: list(view) == exact)
    inserted = Counter(did.arguments[-1] for did in edits if did.name != "delete")
    deleted = Counter(
        did.view[did.arguments[0]]
        for did, after in zip(edits, lists, strict=True)
        if len(after) < len(did.view)
    )
    least, most = inserted - deleted, inserted - Counter(set(deleted))

    def accepts(view: Sequence[Any]) -> bool:
        places = {value: at for at, value in enumerate(view) if inserted[value] == 1}
        orders = ([places[value] for value in items if value in places] for items in lists)
        return least <= Counter(view) <= most and all(order == sorted(order) for order in orders)

    seen = " and ".join(short(lists[edits.index(did)], 40) for did in _unseen(edits))
    return Allowed(f"a merge of {seen} that keeps the order that each writer saw", accepts)


_KNOWN: tuple[tuple[Meaning, tuple[str, ...]], ...] = (
    (total, ("increment", "decrement")),
    (everything_added, ("add",)),
    (add_wins, ("add", "remove")),
    (last_set, ("set",)),
    (last_stated, ("add", "remove")),
    (last_put, ("put", "remove")),
    (multi_value, ("set",)),
    (multi_value_map, ("put", "remove")),
    (sequence, ("insert", "append", "delete")),
)


def reads_views(meaning: Meaning | None) -> bool:
    """Return whether ``meaning`` may read the view that a writer had before an operation."""
    return meaning is sequence or all(meaning is not known for known, _ in _KNOWN)


def ignored_operations[S](crdt: Crdt[S]) -> list[str]:
    """Return the operations of ``crdt`` that its built-in meaning does not recognize."""
    known = (names for meaning, names in _KNOWN if crdt.meaning is meaning)
    return [name for names in known for name in crdt.operations if name not in names]


def check_names[S](crdt: Crdt[S]) -> None:
    """Raise ValueError if ``crdt`` uses a built-in meaning that matches none of its operations."""
    for meaning, names in _KNOWN:
        if crdt.meaning is meaning and not any(name in crdt.operations for name in names):
            known = " and ".join(names)
            given = ", ".join(sorted(crdt.operations))
            message = f"{meaning.__name__} needs operations named {known}, not {given}: rename them"
            raise ValueError(f"{crdt.name}: {message}")
