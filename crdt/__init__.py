"""Conflict-free replicated data types, usable on their own: no I/O, clocks or randomness."""

from crdt.canonical import pack, unpack
from crdt.digest import MerkleDigest, entry_digest, key_hash
from crdt.entries import Entry
from crdt.errors import (
    CanonicalError,
    ContinuityError,
    CrdtError,
    DecodeError,
    FullError,
    GapError,
    MismatchError,
    StaleError,
    StampError,
)
from crdt.head import Base, Head
from crdt.lww_set import LWWElementSet, LWWEntry
from crdt.origin_set import Chunk, OriginSet
from crdt.replaced import Replaced
from crdt.staging import Change, Staging
from crdt.stamp import Stamp, StampClock
from crdt.version import ZERO, Origin, Version

__all__ = [
    "ZERO",
    "Base",
    "CanonicalError",
    "Change",
    "Chunk",
    "ContinuityError",
    "CrdtError",
    "DecodeError",
    "Entry",
    "FullError",
    "GapError",
    "Head",
    "LWWElementSet",
    "LWWEntry",
    "MerkleDigest",
    "MismatchError",
    "Origin",
    "OriginSet",
    "Replaced",
    "Staging",
    "StaleError",
    "Stamp",
    "StampClock",
    "StampError",
    "Version",
    "entry_digest",
    "key_hash",
    "pack",
    "unpack",
]
