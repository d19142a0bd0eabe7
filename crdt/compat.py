"""Deprecated names from earlier releases. They work, but the replicator no longer uses them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Protocol

from crdt.replaced import Replaced
from crdt.version import ZERO, Origin, Version

Former = Replaced
"""Deprecated alias of :class:`~crdt.replaced.Replaced`."""


class SetDigest(Protocol):
    """Deprecated: use :class:`~crdt.digest.MerkleDigest`, the only implementation."""

    def replace(self, key: bytes, old: Callable[[], bytes] | None, new: bytes | None) -> None:
        """Replace the entry digest of an element."""

    def root(self) -> bytes:
        """Return the root hash."""

    def nodes(self, depth: int) -> bytes:
        """Serialize the trie's nodes at ``depth``."""

    def __len__(self) -> int:
        """Return the number of records."""

    def holds(self, record: bytes) -> bool:
        """Return whether the digest contains ``record``."""

    def sound(self, part: int) -> bool:
        """Rehash one sixteenth of the trie and compare it with the cached hashes."""


class VersionVector(Mapping[Origin, Version]):
    """Deprecated: an immutable map of origins to versions, merged by pointwise maximum."""

    __slots__ = ("_versions",)

    def __init__(self, versions: Mapping[Origin, Version] | None = None) -> None:
        """Copy ``versions``, omitting those at :data:`ZERO`."""
        self._versions = {
            key: version for key, version in sorted((versions or {}).items()) if version > ZERO
        }

    def __getitem__(self, origin: Origin) -> Version:
        """Return the version of ``origin``, or :data:`ZERO` if it is unknown."""
        return self._versions.get(origin, ZERO)

    def __iter__(self) -> Iterator[Origin]:
        return iter(self._versions)

    def __len__(self) -> int:
        return len(self._versions)

    def __contains__(self, origin: object) -> bool:
        return origin in self._versions

    def merge(self, other: VersionVector) -> VersionVector:
        """Return the smallest vector that covers both."""
        return VersionVector({key: max(self[key], other[key]) for key in (*self, *other)})

    def covers(self, other: VersionVector) -> bool:
        """Return whether this vector is at or ahead of ``other`` for every origin."""
        return all(self[origin] >= version for origin, version in other.items())

    def __eq__(self, other: object) -> bool:
        return isinstance(other, VersionVector) and self._versions == other._versions

    def __hash__(self) -> int:
        return hash(tuple(self._versions.items()))

    def __repr__(self) -> str:
        return f"VersionVector({self._versions})"
