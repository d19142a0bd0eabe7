"""Copies and hashes simulated states.

States are copied by pickling. Immutable values (heads, adverts, messages, batches, keys) are
interned and pickled by index, which takes a fifth of the time.
"""

import pickle
from collections import deque
from collections.abc import Hashable, Iterable
from io import BytesIO
from typing import Any

from crdt import OriginSet

_FROZEN: dict[type, bool] = {}
_EXCLUDED = frozenset(
    (
        # derived values
        *("index", "_digest", "_rows", "outflow"),
        *("draft", "waiting", "_prepared", "_received", "_verdicts"),
        *("pending_adverts", "unreported"),
        *("stated", "stated_mark", "decided", "_former"),
        *("truth", "_ledger", "_waiting", "signer", "verifier"),
        # statistics
        *("encoded", "mismatches", "ignored", "notices", "commits"),
        *("checks", "changed"),
        # deadlines of five seconds and more
        *("opened_at", "heard_at", "_begun", "free_at"),
        # constants
        *("me", "peers", "rng", "_seed", "name", "cluster"),
    )
)
_ORDERED = frozenset(("ready", "woken"))
"""Dictionaries whose order affects behaviour."""
_PLAIN = frozenset((int, bool, str, bytes, float, type(None)))
_LISTS = frozenset((tuple, list, deque))
_SETS = frozenset((set, frozenset))
_SHAPES: dict[type, tuple[str, ...]] = {}


def _is_frozen(kind: type) -> bool:
    """Whether a class is a frozen or ``@immutable`` dataclass, or a named tuple."""
    known = _FROZEN.get(kind)
    if known is None:
        parameters = getattr(kind, "__dataclass_params__", None)
        named = issubclass(kind, tuple) and kind is not tuple
        frozen = parameters is not None and (parameters.frozen or parameters.unsafe_hash)
        known = _FROZEN[kind] = named or frozen
    return known


class _Shared:
    """The table of interned values."""

    def __init__(self) -> None:
        self._values: list[object] = []
        self._by_id: dict[int, int] = {}
        self._by_value: dict[tuple[type, Hashable], int] = {}

    def number(self, value: Any) -> int:
        """Return the index of an immutable value. Equal values share an index."""
        known = self._by_id.get(id(value))
        if known is None:
            key = (type(value), value)
            known = self._by_value.get(key)
            if known is None:
                known = self._by_value[key] = self._by_id[id(value)] = len(self._values)
                self._values.append(value)
        return known

    def value(self, number: int) -> object:
        return self._values[number]


_SHARED = _Shared()


def value_of(number: int) -> object:
    """Return an interned value. Unpickling calls this function."""
    return _SHARED.value(number)


def number_of(value: object) -> int | None:
    """Return the index of ``value``, or None if it is mutable."""
    return _SHARED.number(value) if _is_frozen(type(value)) else None


class _Pickler(pickle.Pickler):
    def reducer_override(self, obj: Any) -> Any:
        """Pickle immutable values by index, and all others normally."""
        if isinstance(obj, type) or not _is_frozen(type(obj)):
            return NotImplemented
        return value_of, (_SHARED.number(obj),)


def saved(state: object) -> bytes:
    """Serialize ``state``. Only the current process can restore the result."""
    file = BytesIO()
    _Pickler(file, protocol=pickle.HIGHEST_PROTOCOL).dump(state)
    return file.getvalue()


def restored(data: bytes) -> Any:
    """Create a new copy from the result of :func:`saved`."""
    return pickle.loads(data)  # noqa: S301 - written by this process


def _names(kind: type) -> tuple[str, ...]:
    """Return the sorted slots of a class that take part in the hash."""
    known = _SHAPES.get(kind)
    if known is None:
        names = {name for base in kind.__mro__ for name in getattr(base, "__slots__", ())}
        known = _SHAPES[kind] = tuple(sorted(names - _EXCLUDED))
    return known


def _in_order(values: Iterable[Any]) -> list[Any]:
    """Sort values deterministically, even if they are not comparable."""
    try:
        return sorted(values)
    except TypeError:
        return sorted(values, key=repr)


class _Walk:
    """One traversal of a state's object graph."""

    def __init__(self) -> None:
        self._met: dict[int, int] = {}

    def value(self, value: Any) -> Any:
        """Return a hashable form that is equal for equal values."""
        kind = type(value)
        if kind in _PLAIN:
            return value
        if kind in _LISTS:
            return tuple(map(self.value, value))
        if kind is dict:
            return tuple((self.value(key), self.value(value[key])) for key in _in_order(value))
        if kind in _SETS:
            return tuple(map(self.value, _in_order(value)))
        if kind is OriginSet:
            return (value.version, value.floor, value.root(), len(value))
        number = number_of(value)
        return self._object(value) if number is None else ("=", number)

    def _object(self, value: Any) -> Any:
        met = self._met.get(id(value))
        if met is not None:
            return met
        self._met[id(value)] = len(self._met)
        if hasattr(value, "__dict__"):
            items = sorted((k, v) for k, v in vars(value).items() if k not in _EXCLUDED)
        else:
            items = [(name, getattr(value, name)) for name in _names(type(value))]
        return tuple(
            (name, tuple(map(self.value, part.items()))) if name in _ORDERED else self.value(part)
            for name, part in items
        )


def state_hash(value: object) -> int:
    """Return a process-local 64-bit hash of the state that can affect future behaviour.

    All attributes of the production core are included by default, so a new one cannot be missed.
    Only derived values, statistics, constants and deadlines that cannot expire within a scope are
    excluded. An element set is represented by its version, GC floor and Merkle root.
    """
    return hash(_Walk().value(value))
