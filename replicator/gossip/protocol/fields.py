"""Type and range checks for message fields.

Each check takes a decoded value and a description for the error message. It returns the value with
a narrowed type or raises :class:`~replicator.errors.ProtocolError` (``bad_frame``). Booleans are
not accepted as integers.
"""

from typing import Any, cast

from crdt import Version
from crdt.stamp import is_label
from replicator.errors import ProtocolError

FRAME_LIMIT = 1 << 20
"""Maximum frame size in bytes."""
TEXT_LIMIT = 4096
"""Maximum length of a text field in code points."""
LIST_LIMIT = 2048
"""Maximum length of a list, such as the adverts in a Heads message or the entries in a chunk."""
_INT63 = 2**63 - 1


def bad(what: str) -> ProtocolError:
    """Build the error for an invalid field; ``what`` describes the expected value."""
    return ProtocolError(
        f"invalid or out-of-range protocol data: expected {what}", code="bad_frame"
    )


def integer(value: object, what: str) -> int:
    """Require a non-negative integer of at most 63 bits."""
    if type(value) is not int or not 0 <= value <= _INT63:
        raise bad(what)
    return value


def text(value: object, what: str) -> str:
    """Require a string of at most :data:`TEXT_LIMIT` code points."""
    if not isinstance(value, str) or len(value) > TEXT_LIMIT:
        raise bad(what)
    return value


def binary(value: object, what: str, limit: int = FRAME_LIMIT) -> bytes:
    """Require a byte string of at most ``limit`` bytes."""
    if not isinstance(value, bytes) or len(value) > limit:
        raise bad(what)
    return value


def boolean(value: object, what: str) -> bool:
    if not isinstance(value, bool):
        raise bad(what)
    return value


def listed(value: object, what: str, least: int, most: int = LIST_LIMIT) -> list[Any]:
    """Require a list of ``least`` to ``most`` items."""
    if not isinstance(value, list) or not least <= len(value) <= most:
        raise bad(what)
    return value


def label(value: object, what: str) -> str:
    """Require a DNS label."""
    if not is_label(text(value, what)):
        raise bad(what)
    return cast("str", value)


def version(epoch: object, stamp: object) -> Version:
    return Version(integer(epoch, "an epoch"), integer(stamp, "a stamp"))
