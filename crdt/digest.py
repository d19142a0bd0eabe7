"""Set digests: one root over all entries of an origin, kept up to date as they change.

The digest is a trie over key hashes: a subtree with at most 64 records is one leaf, a larger one
branches by the next four bits.  Its shape depends on the content alone, never on the order of
changes, so equal sets have equal roots.  A record is the element's key hash (8 bytes) and its entry
digest (16 bytes).  Entry digests are never combined by XOR or sums: those can be forged by solving
equations.

A leaf is its plain sorted bytes and a branch keeps its children's digests in one buffer, so a
change rewrites one leaf at once and, at the next :meth:`MerkleDigest.root`, hashes that leaf and
one buffer per level above it.  That takes 28 bytes an element; an object for each leaf took 110.

Source: R. Merkle, "A Digital Signature Based on a Conventional Encryption Function" (1987).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable
from hashlib import blake2b
from itertools import pairwise

KEY_SIZE = 8
DIGEST_SIZE = 16
RECORD_SIZE = KEY_SIZE + DIGEST_SIZE
ROOT_SIZE = 32
LEAF_RECORDS = 64
_MAX_DEPTH = KEY_SIZE * 2
_FORM = f"a record is key_hash(element), {KEY_SIZE} bytes, and entry_digest(entry), {DIGEST_SIZE}"


def key_hash(element: bytes) -> bytes:
    """The :data:`KEY_SIZE` bytes that place an element in the trie."""
    return blake2b(element, digest_size=KEY_SIZE).digest()


def entry_digest(entry: bytes) -> bytes:
    """The :data:`DIGEST_SIZE` bytes that stand for canonical entry bytes."""
    return blake2b(entry, digest_size=DIGEST_SIZE).digest()


class _Branch:
    """Sixteen children; ``digests`` holds theirs, out of date for those in ``dirty``."""

    __slots__ = ("children", "count", "digests", "dirty", "owner")

    def __init__(self, children: list[_Node], count: int, owner: object) -> None:
        self.children = children
        self.count = count
        self.digests = bytearray(_EMPTY * 16)
        self.dirty = {at for at, child in enumerate(children) if child}
        self.owner = owner
        """The only digest that may change it: others have it as it is."""

    def copied(self, owner: object) -> _Branch:
        """The same for another digest to change."""
        copy = _Branch.__new__(_Branch)
        copy.children, copy.count, copy.owner = self.children.copy(), self.count, owner
        copy.digests, copy.dirty = self.digests.copy(), self.dirty.copy()
        return copy


_Node = bytes | _Branch
"""A leaf is the sorted concatenation of its records."""
_EMPTY = blake2b(b"\x00", digest_size=ROOT_SIZE).digest()


def _nibble(key: bytes, depth: int) -> int:
    byte = key[depth >> 1]
    return byte & 15 if depth & 1 else byte >> 4


def _grown(records: bytes, depth: int, owner: object) -> _Node:
    """The leaf, or the branches, that sorted ``records`` are at this depth."""
    count = len(records) // RECORD_SIZE
    if count <= LEAF_RECORDS or depth == _MAX_DEPTH:
        return records

    def digit(at: int) -> int:
        start = at * RECORD_SIZE
        return _nibble(records[start : start + KEY_SIZE], depth)

    cuts = [bisect_left(range(count), value, key=digit) * RECORD_SIZE for value in range(17)]
    parts = (records[start:end] for start, end in pairwise(cuts))
    return _Branch([_grown(part, depth + 1, owner) for part in parts], count, owner)


def _gathered(node: _Node) -> bytes:
    if isinstance(node, bytes):
        return node
    return b"".join(_gathered(child) for child in node.children)


def _digest(node: _Node) -> bytes:
    if isinstance(node, bytes):
        return blake2b(b"\x00" + node, digest_size=ROOT_SIZE).digest()
    for at in node.dirty:
        node.digests[at * ROOT_SIZE : (at + 1) * ROOT_SIZE] = _digest(node.children[at])
    node.dirty.clear()
    return blake2b(b"\x01" + node.digests, digest_size=ROOT_SIZE).digest()


def _place(records: bytes, key: bytes, depth: int) -> int:
    """Where in a leaf at this depth the first record of ``key`` is, or belongs."""
    # The bytes before this one are the same in all of its records, so this column is in order.
    column = min(depth >> 1, KEY_SIZE - 1)
    at = bisect_left(records[column::RECORD_SIZE], key[column]) * RECORD_SIZE
    while b"" < records[at : at + KEY_SIZE] < key:
        at += RECORD_SIZE
    return at


def _rewritten(
    records: bytes, depth: int, key: bytes, old: Callable[[], bytes] | None, new: bytes | None
) -> bytes:
    """A leaf's records after a replacement."""
    start = _place(records, key, depth)
    known = records.startswith(key, start)
    end = start + RECORD_SIZE if known else start
    if known and (old is None or records.startswith(key, end)):
        return _rewritten_shared(records, key, old, new)
    if old is not None and not known:
        raise KeyError(key.hex())
    return b"".join((records[:start], b"" if new is None else key + new, records[end:]))


def _rewritten_shared(
    records: bytes, key: bytes, old: Callable[[], bytes] | None, new: bytes | None
) -> bytes:
    """As :func:`_rewritten`, where several elements share a key hash before or afterwards."""
    places = range(0, len(records), RECORD_SIZE)
    items = [records[at : at + RECORD_SIZE] for at in places]
    if old is not None:
        taken = key + old()
        if taken not in items:
            raise KeyError(taken.hex())
        items.remove(taken)
    if new is not None:
        items.append(key + new)
    return b"".join(sorted(items))


class MerkleDigest:
    """Digest of a set of records, as an incremental hash trie.

    A record is a key hash and the digest of that element's entry.
    """

    __slots__ = ("_known", "_owner", "_root")

    def __init__(self, records: Iterable[bytes] = ()) -> None:
        """Digest these records, ``key_hash(element) + entry_digest(entry)`` each, in any order.

        Raises ValueError for one of another length.
        """
        ordered = sorted(records)
        if not {RECORD_SIZE}.issuperset(map(len, ordered)):
            raise ValueError(_FORM)
        self._owner = object()
        self._root = _grown(b"".join(ordered), 0, self._owner)
        self._known: bytes | None = None

    def fork(self) -> MerkleDigest:
        """Another digest of the same records; changes to one do not show in the other.

        Takes no time: a branch is copied when one of the two comes to change it.
        """
        other = MerkleDigest()
        other._root, other._known = self._root, self._known
        self._owner = object()
        return other

    def __copy__(self) -> MerkleDigest:
        """See :meth:`fork`."""
        return self.fork()

    def replace(self, key: bytes, old: Callable[[], bytes] | None, new: bytes | None) -> None:
        """Take an element's ``old`` digest out and put its ``new`` one in (None: there is none).

        ``old`` is called only when several elements share the hash ``key``, so the usual change
        need not make the former digest again.

        Raises KeyError when ``old`` is not there, and ValueError for a key or a new digest of
        another length than a record's.
        """
        if len(key) != KEY_SIZE or (new is not None and len(new) != DIGEST_SIZE):
            raise ValueError(_FORM)
        path: list[tuple[_Branch, int]] = []
        node = self._root
        place = int.from_bytes(key, "big")
        shift = 8 * KEY_SIZE - 4
        owner = self._owner
        while isinstance(node, _Branch):
            if node.owner is not owner:
                node = self._owned(node, path)
            at = place >> shift & 15
            path.append((node, at))
            node = node.children[at]
            shift -= 4
        grown = _grown(_rewritten(node, len(path), key, old, new), len(path), owner)
        growth = (new is not None) - (old is not None)
        for branch, at in path:
            branch.dirty.add(at)  # rule root
            branch.count += growth
        self._attach(path, grown)
        self._known = None

    def _owned(self, node: _Branch, path: list[tuple[_Branch, int]]) -> _Branch:
        """A copy of ``node`` of our own in its place."""
        copy = node.copied(self._owner)
        if path:
            branch, at = path[-1]
            branch.children[at] = copy
        else:
            self._root = copy
        return copy

    def _attach(self, path: list[tuple[_Branch, int]], node: _Node) -> None:
        """Put ``node`` at the end of ``path``; branches that are too small now become a leaf."""
        while path:
            branch, at = path.pop()
            branch.children[at] = node
            if branch.count > LEAF_RECORDS:
                return
            node = _gathered(branch)
        self._root = node

    def root(self) -> bytes:
        """:data:`ROOT_SIZE` bytes that are equal exactly for equal sets."""
        if self._known is None:
            self._known = _digest(self._root)
        return self._known
