"""The writes of a slice plan, for tests that need nothing else of it."""

from typing import Any

from clusters.model import SliceChange
from clusters.slices.plan import full_plan


def plan(*arguments: Any, **options: Any) -> list[SliceChange]:
    """Call ``full_plan`` and return only the writes."""
    return list(full_plan(*arguments, **options).changes)
