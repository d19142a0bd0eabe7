"""Heads: signed summaries of an origin's state.

A head states that at version (``epoch``, ``stamp``) the set has the digest ``root`` and ``count``
entries, counting live elements and tombstones above ``floor``. The origin signs it, relays forward
it unchanged, and a replica commits only a state that matches it. The signature covers
:meth:`Head.canonical`. This package handles no keys, so the caller signs and verifies.
"""

from dataclasses import dataclass, replace
from typing import NamedTuple

from crdt.canonical import pack
from crdt.version import Origin, Version

_CONTEXT = "replicator.head.1"


class Base(NamedTuple):
    """The head of the previous epoch that a new epoch continues from (rule C10)."""

    epoch: int
    stamp: int
    root: bytes


@dataclass(frozen=True, slots=True)
class Head:
    """A summary of one version of an origin; times are Unix nanoseconds on the origin's clock."""

    origin: Origin
    epoch: int
    base: Base | None
    stamp: int
    floor: int
    count: int
    root: bytes
    issued_at: int
    observed_at: int
    key_id: bytes
    signature: bytes = b""

    @property
    def version(self) -> Version:
        """The version a replica has after committing this head."""
        return Version(self.epoch, self.stamp)

    def fields(self) -> list[object]:
        """Return the signed fields in canonical order, without the context string."""
        return [
            self.origin,
            self.epoch,
            None if self.base is None else list(self.base),
            self.stamp,
            self.floor,
            self.count,
            self.root,
            self.issued_at,
            self.observed_at,
            self.key_id,
        ]

    def canonical(self) -> bytes:
        """Return the bytes that the signature covers."""
        return pack([_CONTEXT, *self.fields()])

    def signed(self, signature: bytes) -> Head:
        """Return a copy with ``signature`` set."""
        return replace(self, signature=signature)

    def supersedes(self, other: Head) -> bool:
        """Return whether this head wins against a conflicting head of the same version.

        The larger (root, floor, count) wins. The root alone is not enough, because it does not
        change when the floor advances without passing a tombstone.
        """
        return (self.root, self.floor, self.count) > (other.root, other.floor, other.count)

    def same_state(self, other: Head) -> bool:
        """Return whether both heads have the same version and content, as reissued heads do."""
        return (self.version, self.floor, self.count, self.root) == (
            other.version,
            other.floor,
            other.count,
            other.root,
        )
