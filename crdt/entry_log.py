"""An index of elements in stamp order, used to produce deltas without scanning the set.

A set has one log of all elements and one of tombstones, for garbage collection. A position is a
(stamp, element) pair. It is superseded once the element has a newer stamp: readers skip it and
sweeping removes it. Each write sweeps a few positions, so no write rebuilds the whole log, and the
log stays within about twice the size of the set.

Positions are stored in segments of arrays and lists, at 16 bytes each.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterator, Mapping

from crdt.entries import Stored, stamp_of

SEGMENT = 1024
"""Maximum number of positions in a segment."""
_SLACK = 64
_SWEEP_RATE = 8
"""Positions swept per appended position while many are superseded."""
_MISSING: Stored = b"\xff" * 8
"""Sentinel whose stamp matches no position."""


class _Segment:
    __slots__ = ("elements", "stamps")

    def __init__(self) -> None:
        self.stamps = array("q")
        self.elements: list[bytes] | tuple[bytes, ...] = []
        """Becomes a tuple when the segment is full, so the garbage collector can skip it."""

    def seal(self) -> None:
        """Freeze the elements into a tuple until the next append."""
        self.elements = tuple(self.elements)

    def forget(self, to: int) -> int:
        """Remove the positions up to stamp ``to`` and return their number."""
        count = bisect_right(self.stamps, to)
        del self.stamps[:count]
        self.elements = self.elements[count:]
        return count

    def keep_current(self, entries: Mapping[bytes, Stored]) -> None:
        get = entries.get
        kept = [
            (stamp, element)
            for stamp, element in zip(self.stamps, self.elements, strict=True)
            if stamp_of(get(element, _MISSING)) == stamp
        ]
        self.stamps = array("q", [stamp for stamp, _ in kept])
        self.elements = tuple(element for _, element in kept)


class EntryLog:
    """A sequence of (stamp, element) positions in stamp order."""

    __slots__ = ("_credit", "_length", "_next", "_segments")

    def __init__(self) -> None:
        self._segments = [_Segment()]
        self._length = 0
        self._next = 0
        self._credit = 0

    def __len__(self) -> int:
        """Return the number of positions, including superseded ones."""
        return self._length

    def append(self, stamp: int, element: bytes) -> None:
        """Append a position; ``stamp`` must exceed all stamps in the log."""
        last = self._segments[-1]
        if len(last.stamps) >= SEGMENT:
            last.seal()
            last = _Segment()
            self._segments.append(last)
        if type(last.elements) is not list:
            last.elements = list(last.elements)
        last.stamps.append(stamp)
        last.elements.append(element)
        self._length += 1

    def extend(self, other: EntryLog) -> None:
        """Append a log with higher stamps; the caller must not use ``other`` afterwards."""
        if len(other) < SEGMENT:
            for stamp, element in other.after(-1):
                self.append(stamp, element)
        else:
            self._segments += other._segments
            self._length += len(other)

    def after(self, stamp: int) -> Iterator[tuple[int, bytes]]:
        """Yield the positions after ``stamp``, including superseded ones."""
        segments = self._segments
        low, high = 0, len(segments)
        while low < high:
            middle = (low + high) // 2
            # Only the first segment can be empty: see ``_sweep_segment``.
            if not segments[middle].stamps or segments[middle].stamps[-1] <= stamp:
                low = middle + 1
            else:
                high = middle
        for at in range(low, len(segments)):
            stamps = segments[at].stamps
            elements = segments[at].elements
            start = bisect_right(stamps, stamp) if at == low else 0
            yield from zip(stamps[start:], elements[start:], strict=True)

    def forget(self, to: int) -> None:
        """Remove the positions up to and including stamp ``to``."""
        segments = self._segments
        while segments[0].stamps and segments[0].stamps[0] <= to:
            first = segments[0]
            self._length -= first.forget(to)
            if not first.stamps and len(segments) > 1:
                del segments[0]

    def sweep(self, entries: Mapping[bytes, Stored], needed: int, put: int) -> None:
        """Remove some superseded positions if many have accumulated.

        ``needed`` is the number of current positions. The work is proportional to ``put``, the
        number just appended.
        """
        if self._length <= needed + needed // 4 + _SLACK:
            self._credit = 0
            return
        self._credit = min(self._credit + _SWEEP_RATE * put, self._length)
        while self._credit > 0:
            if self._next >= len(self._segments):
                self._next = 0
            self._credit -= max(1, self._sweep_segment(entries))

    def _sweep_segment(self, entries: Mapping[bytes, Stored]) -> int:
        """Sweep the next segment and return the number of positions examined."""
        segment = self._segments[self._next]
        before = len(segment.stamps)
        segment.keep_current(entries)
        self._length -= before - len(segment.stamps)
        previous = self._segments[self._next - 1] if self._next else None
        if previous is None or len(previous.stamps) + len(segment.stamps) > SEGMENT:
            self._next += 1
        else:
            previous.stamps.extend(segment.stamps)
            previous.elements = (*previous.elements, *segment.elements)
            del self._segments[self._next]
        return before
