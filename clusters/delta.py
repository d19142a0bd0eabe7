"""The difference between two collections of immutable values."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable
from typing import Generic, NamedTuple, TypeVar

T = TypeVar("T", bound=Hashable)


class Delta(NamedTuple, Generic[T]):
    """The values that left a collection and those that joined it. A changed item is in both."""

    removed: tuple[T, ...] = ()
    added: tuple[T, ...] = ()


def difference(before: Collection[T], after: Collection[T], key: Callable[[T], object]) -> Delta[T]:
    """Compare two collections without duplicates by value, and keep their order.

    ``key`` only saves time: an item that both collections share under its key is not hashed.
    """
    if before and after:
        old, new = (dict(zip(map(key, some), some, strict=True)) for some in (before, after))
        shared = {at: one for at, one in old.items() if new.get(at) is one}
        before = [one for one in before if shared.get(key(one)) is not one]
        after = [one for one in after if shared.get(key(one)) is not one]
    if before and after and (equal := set(before).intersection(after)):
        before = [one for one in before if one not in equal]
        after = [one for one in after if one not in equal]
    return Delta(tuple(before), tuple(after))
