"""A dataclass decorator for values that are built for every endpoint or every write."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import TypeVar, dataclass_transform

T = TypeVar("T")
_FROZEN = os.environ.get("CLUSTERS_FREEZE_VALUES") == "1"
"""Set by the test suite. Frozen construction makes an initial sync use 11% more CPU time."""


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def immutable(cls: type[T]) -> type[T]:
    """Make a hashable dataclass with slots. mypy and the tests reject assignments to its fields."""
    return dataclass(slots=True, frozen=_FROZEN, unsafe_hash=True)(cls)
