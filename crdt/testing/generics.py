"""Makes calls such as ``Crdt[int](...)`` work on early patch releases of Python 3.11 and 3.12."""

from __future__ import annotations

from dataclasses import FrozenInstanceError
from typing import Any, TypeVar

T = TypeVar("T")


def accepts_type_arguments(cls: type[T]) -> type[T]:
    """Let a generic, frozen dataclass with slots be called with its type arguments.

    ``typing`` sets ``__orig_class__`` on the new object, and those releases ignore only an
    AttributeError, such as FrozenInstanceError. The dataclass itself raises a TypeError.
    """
    patched: Any = cls
    assign = patched.__setattr__

    def checked(self: T, name: str, value: object) -> None:
        if name == "__orig_class__":
            raise FrozenInstanceError(f"cannot assign to field {name!r}")
        assign(self, name, value)

    patched.__setattr__ = checked
    return cls
