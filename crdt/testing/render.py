"""Formats values deterministically for reports."""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from dataclasses import fields, is_dataclass
from typing import Any

from crdt.testing.failures import Caught

LIMIT = 72
_DETAIL = 200
"""The most characters of a state, a summary or a delta."""


def render(value: object) -> str:
    """Format a value like ``repr``, but with sets and mappings sorted."""
    if isinstance(value, Mapping):
        items = sorted((render(key), render(item)) for key, item in value.items())
        return "{" + ", ".join(f"{key}: {item}" for key, item in items) + "}"
    if isinstance(value, AbstractSet):
        return "{" + ", ".join(sorted(map(render, value))) + "}" if value else "{}"
    if type(value) is list:
        return "[" + ", ".join(map(render, value)) + "]"
    if type(value) is tuple:
        inner = ", ".join(map(render, value))
        return f"({inner},)" if len(value) == 1 else f"({inner})"
    return repr(value)


def short(value: object, limit: int = LIMIT) -> str:
    """Format a value with :func:`render`, eliding the middle to fit ``limit`` characters."""
    return _elided(render(value), limit)


def _elided(text: str, limit: int) -> str:
    if len(text) <= limit:
        return text
    half = (limit - 3) // 2
    return f"{text[:half]}...{text[-half:]}"


class _Text(str):
    """Text that is already formatted."""

    __slots__ = ()
    __repr__ = str.__str__


def _attributes(value: Any) -> dict[str, object] | None:  # noqa: ANN401 - any state
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        return dict(zip(value._fields, value, strict=True))
    if is_dataclass(value) and not isinstance(value, type):
        return {
            attribute.name: getattr(value, attribute.name)
            for attribute in fields(value)
            if attribute.repr
        }
    own: object = type(value).__repr__
    if own is object.__repr__:
        names: Any = getattr(value, "__dict__", None) or getattr(value, "__slots__", ())
        return {name: getattr(value, name) for name in names if hasattr(value, name)}
    return None


def _opened(value: Any, depth: int = 6) -> object:  # noqa: ANN401 - any state
    """Replace the objects in ``value`` with the text of their attributes."""
    if not depth:
        return _Text("...") if _attributes(value) is not None else value
    if (attributes := _attributes(value)) is not None:
        inner = (
            f"{name}={render(_opened(attribute, depth - 1))}"
            for name, attribute in attributes.items()
        )
        return _Text(f"{type(value).__name__}({', '.join(inner)})")
    if isinstance(value, dict):
        return {key: _opened(member, depth - 1) for key, member in value.items()}
    if type(value) in {list, tuple}:
        return type(value)(_opened(member, depth - 1) for member in value)
    return value


def _whole(value: object) -> str:
    with Caught():  # a type's own `repr` may raise anything
        return render(_opened(value))
    return f"{type(value).__name__}(...)"


def detail(value: object) -> str:
    """Format a state, a summary or a delta, including the attributes of its objects."""
    return _elided(_whole(value), _DETAIL)


def _shared_length(left: str, right: str) -> int:
    """Return the length of the longest common prefix."""
    shorter = min(len(left), len(right))
    return next((index for index in range(shorter) if left[index] != right[index]), shorter)


def differing(left: object, right: object) -> tuple[str, ...]:
    """Format two states like :func:`detail`, but never elide their first difference."""
    texts = [_whole(left), _whole(right)]
    start = _shared_length(*texts) - _DETAIL // 4
    if start > 0 and max(map(len, texts)) > _DETAIL:
        texts = [f"...{text[start:]}" for text in texts]
    return tuple(_elided(text, _DETAIL) for text in texts)


def call(name: str, arguments: tuple[object, ...]) -> str:
    """Format an operation as a function call."""
    return f"{name}({', '.join(short(argument, 32) for argument in arguments)})"
