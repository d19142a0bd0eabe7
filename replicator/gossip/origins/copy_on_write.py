"""Copy-on-write collections that avoid copying all their contents on an update.

A layer records changes to a dictionary and applies them in :meth:`Layer.settled`. Blocks are a
sorted tuple of sorted tuples; an insertion copies only one block and the outer tuple.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator, MutableMapping
from functools import partial
from itertools import chain, groupby
from math import ceil
from operator import itemgetter

type Blocks = tuple[tuple[bytes, ...], ...]
BLOCK = 512
"""Maximum number of items per block."""
_HALF = BLOCK // 2
_FIRST = itemgetter(0)


class Layer[K, V](MutableMapping[K, V]):
    """An overlay of uncommitted changes to a dictionary."""

    __slots__ = ("_gone", "_growth", "_put", "_under")

    def __init__(self, under: MutableMapping[K, V]) -> None:
        """``under`` must not be modified while the layer is in use."""
        self._under = under
        self._put: dict[K, V] = {}
        self._gone: set[K] = set()
        self._growth = 0

    def __getitem__(self, key: K) -> V:
        if key in self._put:
            return self._put[key]
        if key in self._gone:
            raise KeyError(key)
        return self._under[key]

    def __setitem__(self, key: K, value: V) -> None:
        self._growth += key not in self
        self._put[key] = value

    def __delitem__(self, key: K) -> None:
        if key not in self:
            raise KeyError(key)
        self._growth -= 1
        self._put.pop(key, None)
        self._gone.add(key)

    def __iter__(self) -> Iterator[K]:
        left = (key for key in self._under if key not in self._put and key not in self._gone)
        return chain(left, self._put)

    def __len__(self) -> int:
        return len(self._under) + self._growth

    def settled(self) -> MutableMapping[K, V]:
        """Apply the changes to the underlying mapping and return it. Do not reuse the layer."""
        under = self._under
        for key in self._gone:
            if key in under:
                del under[key]
        under.update(self._put)
        return under


def _place(blocks: Blocks, item: bytes) -> int:
    return max(0, bisect_right(blocks, item, key=_FIRST) - 1)


def put_all(blocks: Blocks, items: Collection[bytes]) -> Blocks:
    """Return the blocks with one or more new ``items`` inserted."""
    if len(blocks) <= 1 and sum(map(len, blocks)) + len(items) <= BLOCK:
        return (tuple(sorted(chain(*blocks, items))),)
    result = list(blocks or ((),))
    new = sorted(items)
    # Each block is copied once, and from the last one, so that the places of the others stay.
    for at, additions in groupby(reversed(new), partial(_place, blocks)):
        block = tuple(sorted(chain(result[at], additions)))
        size = len(block) if len(block) <= BLOCK else ceil(len(block) / (len(block) // _HALF))
        result[at : at + 1] = (block[start : start + size] for start in range(0, len(block), size))
    return tuple(result)


def taken(blocks: Blocks, item: bytes) -> Blocks:
    """Return the blocks with ``item`` removed. The item must be present."""
    at = _place(blocks, item)
    place = bisect_left(blocks[at], item)
    block = (*blocks[at][:place], *blocks[at][place + 1 :])
    return (*blocks[:at], *((block,) if block else ()), *blocks[at + 1 :])


def starting(blocks: Blocks, prefix: bytes) -> Iterator[bytes]:
    """Yield the items that start with ``prefix``, in order."""
    for block in blocks[_place(blocks, prefix) :]:
        for item in block[bisect_left(block, prefix) :]:
            if not item.startswith(prefix):
                return
            yield item
