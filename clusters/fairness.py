"""Shares whatever is bounded among namespaces, so that one team cannot crowd out the others."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable
from typing import TypeVar

T = TypeVar("T")


def in_turns(
    items: Iterable[T], namespace: Callable[[T], Hashable], cost: Callable[[T], float] = lambda _: 1
) -> list[T]:
    """Reorder items so that their namespaces get equal shares wherever the list is cut.

    Each namespace's items keep their order, and so do the items of one round.
    """
    spent = defaultdict[Hashable, float](float)

    def turn(item: T) -> float:
        spent[owner := namespace(item)] += cost(item)
        return spent[owner]

    return sorted(items, key=turn)
