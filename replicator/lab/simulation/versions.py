"""Simulates an older, the current and a newer minor version (properties 4 and 47).

The newer version appends a field to every message and published value, sends an unknown message
type after each heartbeat, and publishes an unknown kind of element. The current version must
tolerate all of these. Adjacent versions replicate; the older and the newer reject each other.
"""

from collections.abc import Mapping
from enum import IntEnum
from functools import lru_cache
from typing import Any, cast

import msgpack

from clusters.model import ServiceKey
from crdt import pack
from replicator.gossip.origins.schema import unpack
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import MINOR, decode
from replicator.gossip.replication.session import Self

type View = dict[bytes, bytes]
UNKNOWN_KIND = 77
"""An element kind that the current version does not know."""
_LATER = "later"
_BEAT = 7
_LATER_MESSAGE = 99


class Release(IntEnum):
    """The minor version of a simulated agent."""

    OLDER = 0
    PRESENT = 1
    NEWER = 2


def me_of(cluster: str, instance: str, release: Release) -> Self:
    """Return an agent's identity. Minor versions are shifted by one to allow an older one."""
    return Self(
        "set",
        cluster,
        instance,
        f"uid-{cluster}",
        f"simulated-{release}",
        minor=MINOR + release,
    )


def unknown_elements(cluster: str) -> View:
    """Return the extra elements that a newer agent publishes."""
    return {pack([UNKNOWN_KIND, cluster, _LATER]): pack(["something", 1])}


def stated_by(
    release: Release, key: ServiceKey | None, known: Mapping[bytes, bytes], held: View
) -> View:
    """Return the elements to publish, given the observed ``known`` and the stored ``held``.

    Every version preserves an appended field while the rest of the value is unchanged. The newer
    version appends one to each service value that it creates or changes.
    """
    shown = {}
    for element, value in known.items():
        former = held.get(element)
        if former is not None and _begins(former, value):
            shown[element] = former
        elif release is Release.NEWER and key is not None:
            shown[element] = pack([*_fields(value), _LATER])
        else:
            shown[element] = value
    return shown


def _begins(held: bytes, value: bytes) -> bool:
    """Whether ``held`` equals ``value``, ignoring appended fields."""
    if held == value:
        return True
    fields = _fields(value)
    return _fields(held)[: len(fields)] == fields


def _fields(value: bytes) -> list[Any]:
    return cast("list[Any]", unpack(value))


@lru_cache(maxsize=1024)
def read_once(frame: bytes) -> m.Message:
    """Decode a frame once for all its receivers. Messages are immutable."""
    return decode(frame)


@lru_cache(maxsize=8)
def newer_frames(frame: bytes) -> tuple[bytes, ...]:
    """Append a field to a message, and follow a heartbeat with an unknown message.

    The version in a hello is left as its sender set it.
    """
    fields = cast("list[Any]", msgpack.unpackb(memoryview(frame)[1:], strict_map_key=False))
    newer = _framed(frame, [*fields, "later"])
    return (
        (newer, _framed(frame, [_LATER_MESSAGE, "something", 1]))
        if fields[0] == _BEAT
        else (newer,)
    )


def _framed(like: bytes, fields: list[Any]) -> bytes:
    return like[:1] + cast("bytes", msgpack.packb(fields))
