"""Copies and fingerprints of values whose type the kit does not know.

Copying dominates the cost of a search, and a round trip through ``pickle`` is several times faster
than ``deepcopy``. Only bytes that this module has just produced are loaded.
"""

import pickle
from contextlib import suppress
from copy import deepcopy
from io import BytesIO
from types import FunctionType
from typing import Any, cast
from weakref import WeakValueDictionary

UNKNOWN = object()
"""The snapshot of a value that cannot be copied faithfully."""
_ATOMS = frozenset({type(None), bool, int, float, str, bytes})
_CODE: WeakValueDictionary[int, object] = WeakValueDictionary()
"""The classes and functions that pickled values refer to, by their IDs."""


def _code(key: int) -> object:
    return _CODE[key]


class _LocalPickler(pickle.Pickler):
    """Also handles lambdas, and classes that are defined inside a function."""

    def reducer_override(self, value: object, /) -> Any:  # noqa: ANN401 - as in the base class
        if not isinstance(value, type | FunctionType) or value is _code:
            return NotImplemented
        _CODE[id(value)] = value
        return _code, (id(value),)


def _dumps(value: object) -> bytes:
    if id(type(value)) not in _CODE:
        try:  # `suppress` would cost as much as the pickling
            return pickle.dumps(value)
        except pickle.PicklingError, AttributeError:
            pass
    data = BytesIO()
    _LocalPickler(data).dump(value)
    return data.getvalue()


class _Frozen(bytes):
    """A pickled value."""

    __slots__ = ()


class _Sealed(_Frozen):
    """A pickled message, with a copy that keeps the functions in it alive."""

    copy: object


def frozen[T](value: T) -> T:
    """Capture ``value`` for repeated copying; only :func:`clone` can read the result.

    The value is pickled once, which saves more than half the cost of each copy.
    """
    if type(value) in _ATOMS:
        return value
    if not hasattr(value, "__deepcopy__"):
        try:
            return cast("T", _Frozen(_dumps(value)))
        except Exception:  # noqa: BLE001, S110 - a type's own pickling code may raise anything
            pass
    return deepcopy(value)


def clone[T](value: T) -> T:
    """Return a deep copy of ``value``, or of the value that :func:`frozen` captured in it."""
    if type(value) in _ATOMS:
        return value
    if isinstance(value, _Frozen):
        return cast("T", pickle.loads(value))  # noqa: S301 - see the module docstring
    if not hasattr(value, "__deepcopy__"):
        try:
            return cast("T", pickle.loads(_dumps(value)))  # noqa: S301 - see the module docstring
        except Exception:  # noqa: BLE001, S110 - a type's own pickling code may raise anything
            pass
    return deepcopy(value)


def sealed[T](message: T) -> T:
    """Like :func:`frozen`, but for a message, which may be a closure or fail to unpickle."""
    if type(message) in _ATOMS or hasattr(message, "__deepcopy__"):
        return clone(message)
    try:
        result = _Sealed(_dumps(message))
        result.copy = pickle.loads(result)  # noqa: S301 - see the module docstring
    except Exception:  # noqa: BLE001 - a type's own pickling code may raise anything
        return deepcopy(message)
    return cast("T", result)


def containers_copied(value: Any) -> object:  # noqa: ANN401 - any argument of an operation
    """Copy nested lists, dicts and sets, but keep other objects, which may compare by identity."""
    kind = type(value)
    if kind in _ATOMS:
        return value
    if kind is list or kind is tuple:
        return kind(map(containers_copied, value))
    if kind is dict:
        return {key: containers_copied(item) for key, item in value.items()}
    return set(value) if kind is set else value


def snapshot(view: object) -> object:
    """Return a copy of ``view`` that equals it, or :data:`UNKNOWN`."""
    if type(view) in {frozenset, str, int}:
        return view
    with suppress(Exception):  # views need not be copyable
        copy = clone(view)
        if copy == view:
            return copy
    return UNKNOWN


def pickled(value: object) -> bytes | None:
    """Return the data of ``value``, or None if it does not support pickle."""
    with suppress(Exception):  # a type's own pickling code may raise anything
        return _dumps(value)
    return None


def fingerprint(value: object) -> object:
    """Return an object that compares unequal after ``value`` changes, even if ``==`` ignores it."""
    return pickled(value) or deepcopy(value)
