"""A dataclass decorator for values that are built for every endpoint or every write."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TypeVar, dataclass_transform

T = TypeVar("T")


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def immutable(cls: type[T]) -> type[T]:
    """Make a hashable dataclass with slots that mypy treats as frozen.

    A dataclass that is frozen at run time is slower to construct.
    """
    return dataclass(slots=True, unsafe_hash=True)(cls)
