"""Timestamps of the form ``cluster:nanotime``, which record who changed an element and when.

Stamps are ordered by nanotime as an integer, then by the bytes of the cluster name, never as text.
A nanotime is Unix time in nanoseconds, from 0 to 2**63 - 1. JSON always carries stamps as strings,
because a double would lose precision.
"""

import re
from dataclasses import dataclass
from functools import total_ordering

from crdt.errors import StampError

MAX_NANOTIME = 2**63 - 1
MAX_LABEL = 63
# Stricter than int(), which also accepts signs, underscores and non-ASCII digits.
_NANOTIME = re.compile(r"0|[1-9][0-9]{0,18}", re.ASCII)
_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?", re.ASCII)
CEILING_STEP_NS = 5_000_000_000


def is_label(text: str) -> bool:
    """Whether ``text`` is a DNS label: a-z, 0-9 and inner hyphens, 1 to 63 characters."""
    return len(text) <= MAX_LABEL and _LABEL.fullmatch(text) is not None


def parse_nanotime(text: object) -> int:
    """Parse a decimal string as nanoseconds.

    Raises :class:`StampError` with code ``tag_not_string`` for any other type, and ``bad_tag`` for
    signs, leading zeros, characters other than ASCII digits, or a value above 2**63 - 1.
    """
    if not isinstance(text, str):
        message = f"nanotime must be a decimal string, not {type(text).__name__}"
        raise StampError(message, code="tag_not_string")
    if _NANOTIME.fullmatch(text) is None or (value := int(text)) > MAX_NANOTIME:
        message = f"{text[:40]!r} is not a nanotime (ASCII decimal, no sign, 0 to {MAX_NANOTIME})"
        raise StampError(message)
    return value


@total_ordering
@dataclass(frozen=True, slots=True)
class Stamp:
    """The time of a change and the cluster that made it."""

    nanotime: int
    cluster: str

    def __post_init__(self) -> None:
        """Reject values that cannot be written as ``cluster:nanotime``."""
        if type(self.nanotime) is not int or not 0 <= self.nanotime <= MAX_NANOTIME:
            message = f"nanotime is not an integer from 0 to {MAX_NANOTIME}"
            raise StampError(message)
        if type(self.cluster) is not str or not is_label(self.cluster):
            rule = f"a-z, 0-9 and inner hyphens, at most {MAX_LABEL} characters"
            message = f"cluster {str(self.cluster)[:80]!r} is not a DNS label ({rule})"
            raise StampError(message)

    @classmethod
    def parse(cls, text: object) -> Stamp:
        """Read ``cluster:nanotime``; raises :class:`StampError` as :func:`parse_nanotime` does."""
        if not isinstance(text, str):
            message = f"a tag must be a string, not {type(text).__name__}"
            raise StampError(message, code="tag_not_string")
        cluster, separator, nanotime = text.partition(":")
        if not separator:
            message = f"{text[:80]!r} is not a tag of the form cluster:nanotime"
            raise StampError(message)
        return cls(parse_nanotime(nanotime), cluster)

    def __str__(self) -> str:
        """Format as ``cluster:nanotime``, the inverse of :meth:`parse`."""
        return f"{self.cluster}:{self.nanotime}"

    def sort_key(self) -> tuple[int, bytes]:
        """Return the key of the total order: time first, then the bytes of the cluster name."""
        return (self.nanotime, self.cluster.encode())

    def __lt__(self, other: object) -> bool:
        """Order by :meth:`sort_key`."""
        if not isinstance(other, Stamp):
            return NotImplemented
        return self.sort_key() < other.sort_key()


class StampClock:
    """Issues the nanotimes of one origin in one epoch: ``max(previous + 1, wall)``.

    The values increase strictly even if the wall clock steps back. Stamps from other clusters never
    advance this clock, so one bad clock cannot affect the others.

    To reuse no stamp after a restart, persist ``last`` before sending each change, and resume with
    it. The only writer of a set may persist the *ceiling* instead, an upper bound that changes less
    often. Each restart from the ceiling can put the clock another 5 s ahead, so its stamps would
    win against the later changes of other writers.
    """

    __slots__ = ("_ceiling", "_last")

    def __init__(self, *, last: int = 0, ceiling: int = 0) -> None:
        """Resume above ``last`` (exact after a clean shutdown) and the persisted ``ceiling``.

        Raises :class:`StampError` for non-integers, because a float has already lost precision.
        """
        if type(last) is not int or type(ceiling) is not int:
            message = (
                f"last={last!r} and ceiling={ceiling!r} must be integers; floats lose precision"
            )
            raise StampError(message)
        self._last = max(last, ceiling)  # rule ceiling
        self._ceiling = self._last

    def __repr__(self) -> str:
        return f"StampClock(last={self._last}, ceiling={self._ceiling})"

    @property
    def last(self) -> int:
        """The most recently issued nanotime, or the starting value."""
        return self._last

    @property
    def ceiling(self) -> int:
        """An upper bound on the issued nanotimes, at most 5 s above ``last``."""
        return self._ceiling

    def stamp(self, cluster: str, wall_ns: int) -> Stamp:
        """Like :meth:`next`, but return a :class:`Stamp` of ``cluster``, as an LWW set needs."""
        Stamp(0, cluster)  # an invalid name must leave the clock unchanged
        return Stamp(self.next(wall_ns), cluster)

    def next(self, wall_ns: int) -> int:
        """Issue the next nanotime; pass ``time.time_ns()`` as ``wall_ns``.

        Raises :class:`StampError` for a non-integer, or if the value would overflow (year 2262).
        """
        if type(wall_ns) is not int:
            message = f"wall_ns must be an integer, not {wall_ns!r}; use time.time_ns()"
            raise StampError(message)
        nanotime = max(self._last + 1, wall_ns)  # rule stamps
        if nanotime > MAX_NANOTIME:
            message = "the time exceeds the stamp range (year 2262); correct the system clock"
            raise StampError(message)
        self._last = nanotime
        if nanotime > self._ceiling:
            self._ceiling = min(nanotime + CEILING_STEP_NS, MAX_NANOTIME)
        return nanotime
