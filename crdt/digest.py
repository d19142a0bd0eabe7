"""An incrementally updated Merkle digest over all entries of an origin.

The digest is a trie over key hashes. A subtree with at most 64 records is a leaf; a larger one
branches on the next four bits. The shape depends only on the content, not on the order of changes,
so equal sets have equal roots. A record is an element's key hash (8 bytes) followed by its entry
digest (16 bytes). Entry digests are never combined by XOR or addition, because an attacker could
forge the result by solving linear equations.

A leaf is a plain byte string and a branch stores its children's hashes in one buffer. A change
rewrites one leaf immediately; the next :meth:`MerkleDigest.root` hashes that leaf and one buffer
per level above it. This layout needs 28 bytes per element, compared with 110 for one object per
leaf.

Source: R. Merkle, "A Digital Signature Based on a Conventional Encryption Function" (1987).

The digest is a hash trie, which unlike fixed buckets needs no tuning for the size of the set.
"""

from binascii import hexlify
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
_FULL_LEAF = LEAF_RECORDS * RECORD_SIZE
_NIBBLES = bytes.maketrans(b"0123456789abcdef", bytes(range(16)))
# Copying a hash object is faster than creating one with parameters.
_new_key_hash = blake2b(digest_size=KEY_SIZE).copy
_new_entry_hash = blake2b(digest_size=DIGEST_SIZE).copy
_INVALID_RECORD = (
    f"expected key_hash(element) ({KEY_SIZE} bytes) + entry_digest(entry) ({DIGEST_SIZE} bytes)"
)


def key_hash(element: bytes) -> bytes:
    """Return the :data:`KEY_SIZE`-byte hash that determines an element's position in the trie."""
    state = _new_key_hash()
    state.update(element)
    return state.digest()


def entry_digest(entry: bytes) -> bytes:
    """Return the :data:`DIGEST_SIZE`-byte hash of a canonically encoded entry."""
    state = _new_entry_hash()
    state.update(entry)
    return state.digest()


class _Branch:
    """An inner node with 16 children; the cached ``digests`` of ``dirty`` children are stale."""

    __slots__ = ("children", "count", "digests", "dirty", "owner")

    def __init__(self, children: list[_Node], count: int, owner: object) -> None:
        self.children = children
        self.count = count
        self.digests = bytearray(_EMPTY * 16)
        self.dirty = {at for at, child in enumerate(children) if child}
        self.owner = owner
        """Token of the only digest that may modify this branch; other digests copy it first."""

    def copied(self, owner: object) -> _Branch:
        """Return a shallow copy that ``owner`` may modify."""
        copy = _Branch.__new__(_Branch)
        copy.children = self.children.copy()
        copy.count = self.count
        copy.owner = owner
        copy.digests = self.digests.copy()
        copy.dirty = self.dirty.copy()
        return copy


_Node = bytes | _Branch
"""A leaf is the sorted concatenation of its records."""
_EMPTY = blake2b(b"\x00", digest_size=ROOT_SIZE).digest()


def _build(records: bytes, depth: int, owner: object) -> _Node:
    """Build the subtree for sorted ``records`` at ``depth``."""
    count = len(records) // RECORD_SIZE
    if count <= LEAF_RECORDS or depth == _MAX_DEPTH:
        return records
    column = records[depth >> 1 :: RECORD_SIZE]
    digits = hexlify(column)[depth & 1 :: 2].translate(_NIBBLES)
    offsets = [bisect_left(digits, value) * RECORD_SIZE for value in range(17)]
    parts = (records[start:end] for start, end in pairwise(offsets))
    return _Branch([_build(part, depth + 1, owner) for part in parts], count, owner)


def _flatten(node: _Node) -> bytes:
    if isinstance(node, bytes):
        return node
    return b"".join(_flatten(child) for child in node.children)


def _digest(node: _Node) -> bytes:
    if isinstance(node, bytes):
        return blake2b(b"\x00" + node, digest_size=ROOT_SIZE).digest()
    for at in node.dirty:
        node.digests[at * ROOT_SIZE : (at + 1) * ROOT_SIZE] = _digest(node.children[at])
    node.dirty.clear()
    return blake2b(b"\x01" + node.digests, digest_size=ROOT_SIZE).digest()


def _find_offset(records: bytes, key: bytes, depth: int) -> int:
    """Return the offset in a leaf of the first record for ``key``, or its insertion point."""
    # All records in the leaf share the preceding bytes, so this column is sorted.
    column = depth >> 1 if depth < _MAX_DEPTH else KEY_SIZE - 1
    at = bisect_left(records[column::RECORD_SIZE], key[column]) * RECORD_SIZE
    while b"" < records[at : at + KEY_SIZE] < key:
        at += RECORD_SIZE
    return at


def _update_leaf(
    records: bytes, depth: int, key: bytes, old: Callable[[], bytes] | None, new: bytes | None
) -> bytes:
    """Return a leaf with the record for ``key`` inserted, replaced or removed."""
    start = _find_offset(records, key, depth)
    known = records.startswith(key, start)
    end = start + RECORD_SIZE if known else start
    if known and (old is None or records.startswith(key, end)):
        return _update_colliding(records, key, old, new)
    if old is not None and not known:
        raise KeyError(key.hex())
    return b"".join((records[:start], b"" if new is None else key + new, records[end:]))


def _update_colliding(
    records: bytes, key: bytes, old: Callable[[], bytes] | None, new: bytes | None
) -> bytes:
    """Update a leaf in which several elements share a key hash before or after the change."""
    places = range(0, len(records), RECORD_SIZE)
    items = [records[at : at + RECORD_SIZE] for at in places]
    if old is not None:
        old_record = key + old()
        if old_record not in items:
            raise KeyError(old_record.hex())
        items.remove(old_record)
    if new is not None:
        items.append(key + new)
    return b"".join(sorted(items))


class MerkleDigest:
    """Digest of a set of records, as an incremental hash trie.

    A record is a key hash and the digest of that element's entry.
    """

    __slots__ = ("_cached_root", "_owner", "_root")

    def __init__(self, records: Iterable[bytes] = ()) -> None:
        """Build a digest from ``key_hash(element) + entry_digest(entry)`` records, in any order.

        Raises ValueError if a record has the wrong length.
        """
        ordered = sorted(records)
        if not {RECORD_SIZE}.issuperset(map(len, ordered)):
            raise ValueError(_INVALID_RECORD)
        self._owner = object()
        self._root = _build(b"".join(ordered), 0, self._owner)
        self._cached_root: bytes | None = None

    def fork(self) -> MerkleDigest:
        """Return an independent copy in constant time; branches are copied on write."""
        other = MerkleDigest()
        other._root = self._root
        other._cached_root = self._cached_root
        self._owner = object()
        return other

    def __copy__(self) -> MerkleDigest:
        """See :meth:`fork`."""
        return self.fork()

    def replace(self, key: bytes, old: Callable[[], bytes] | None, new: bytes | None) -> None:
        """Replace an element's ``old`` entry digest with ``new``; None means no entry.

        ``old`` is called only if several elements share the hash ``key``, so a typical change does
        not recompute the previous digest.

        Raises KeyError if the old record is missing, and ValueError if ``key`` or ``new`` has the
        wrong length.
        """
        if len(key) != KEY_SIZE or (new is not None and len(new) != DIGEST_SIZE):
            raise ValueError(_INVALID_RECORD)
        self._cached_root = None
        if old is None and new is not None and self._insert_in_place(key, new):
            return
        path: list[tuple[_Branch, int]] = []
        node = self._root
        place = int.from_bytes(key, "big")
        shift = 8 * KEY_SIZE - 4
        owner = self._owner
        while isinstance(node, _Branch):
            if node.owner is not owner:
                node = self._copy_on_write(node, path)
            at = place >> shift & 15
            path.append((node, at))
            node = node.children[at]
            shift -= 4
        subtree = _build(_update_leaf(node, len(path), key, old, new), len(path), owner)
        growth = (new is not None) - (old is not None)
        for branch, at in path:
            branch.dirty.add(at)  # rule root
            branch.count += growth
        self._attach(path, subtree)

    def _insert_in_place(self, key: bytes, new: bytes) -> bool:
        """Add a record, unless that would copy a branch, split a leaf or repeat a key hash."""
        node = self._root
        path = []
        owner = self._owner
        for at in hexlify(key).translate(_NIBBLES):
            if type(node) is not _Branch or node.owner is not owner:
                break
            path.append(node)
            node.dirty.add(at)
            node = node.children[at]
            slot = at
        if not path or type(node) is not bytes or len(node) >= _FULL_LEAF:
            return False
        start = _find_offset(node, key, len(path))
        if node.startswith(key, start):
            return False
        path[-1].children[slot] = b"".join((node[:start], key, new, node[start:]))
        for branch in path:
            branch.count += 1
        return True

    def _copy_on_write(self, node: _Branch, path: list[tuple[_Branch, int]]) -> _Branch:
        """Replace a shared branch with a private copy and return the copy."""
        copy = node.copied(self._owner)
        if path:
            branch, at = path[-1]
            branch.children[at] = copy
        else:
            self._root = copy
        return copy

    def _attach(self, path: list[tuple[_Branch, int]], node: _Node) -> None:
        """Attach ``node`` at the end of ``path`` and collapse undersized branches into a leaf."""
        while path:
            branch, at = path.pop()
            branch.children[at] = node
            if branch.count > LEAF_RECORDS:
                return
            node = _flatten(branch)
        self._root = node

    def root(self) -> bytes:
        """Return the :data:`ROOT_SIZE`-byte root hash, which identifies the set of records."""
        if self._cached_root is None:
            self._cached_root = _digest(self._root)
        return self._cached_root

    def __len__(self) -> int:
        """Return the number of records."""
        node = self._root
        return len(node) // RECORD_SIZE if isinstance(node, bytes) else node.count
