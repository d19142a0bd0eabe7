"""Exceptions of the ``crdt`` package.

All derive from :class:`CrdtError` and have a stable, machine-readable ``code``. Unless a class
states otherwise, the object that raised the exception is unchanged.
"""


class CrdtError(Exception):
    """Base class of this package's exceptions."""

    code = "crdt_error"

    def __init__(self, message: str, *, code: str | None = None) -> None:
        super().__init__(message)
        if code is not None:
            self.code = code


class StampError(CrdtError, ValueError):
    """The caller passed an invalid stamp; ``code`` identifies the violated rule."""

    code = "bad_tag"


class GapError(CrdtError):
    """A chunk starts after the staged position (rule C2). Request again from that position."""

    code = "gap"


class StaleError(CrdtError):
    """A head or delta is not newer than the replica's state and can be ignored."""

    code = "stale"


class ContinuityError(CrdtError):
    """A delta does not apply to the committed state (rule C10). Request a snapshot."""

    code = "needs_snapshot"


class MismatchError(CrdtError):
    """The staged entries do not produce the count and root in the head.

    The committed state is unchanged. Discard the staged entries.
    """

    code = "root_mismatch"


class FullError(CrdtError):
    """The new state would exceed the size limit. The committed state is unchanged."""

    code = "full"


class CanonicalError(CrdtError):
    """A value has no canonical form (type, depth or number out of range)."""

    code = "not_canonical"


class DecodeError(CrdtError, ValueError):
    """Bytes are not an encoded set; ``code`` is ``unknown_set_version`` for a newer format."""

    code = "bad_set"
