"""Computes the visible changes of a commit by comparing old and new entries.

The comparison runs in batches and frees old entries as it goes, because both steps are slow for a
large set: a million entries take about a second to compare and a tenth of a second to free. If
another commit happens between batches, an element is reported with its latest value.
"""

from collections.abc import Iterator, Mapping
from itertools import islice, starmap

from crdt.entries import Stored, live_value, stamp_of
from crdt.entry_log import EntryLog
from crdt.staging import Change, new_change

Left = dict[bytes, Stored] | dict[bytes, Stored | None]


class Replaced:
    """The entries that a commit replaced, from which its changes are computed lazily."""

    __slots__ = ("_after", "_entries", "_log", "_old", "_stamp")

    def __init__(
        self,
        left: Left,
        entries: Mapping[bytes, Stored],
        stamp: int,
        log: EntryLog | None = None,
    ) -> None:
        """Compare the old entries ``left`` with the ``entries`` committed at ``stamp``.

        Without ``log``, only the elements in ``left`` have changed. With it, any logged element up
        to ``stamp`` may have changed too.
        """
        self._old = left
        self._entries = entries
        self._stamp = stamp
        self._log = log
        self._after = -1

    def differences(self, most: int | None = None) -> list[Change]:
        """Return the visible changes among the next ``most`` elements, or all remaining ones."""
        logged = [] if self._log is None else self._next_logged(self._log, most)
        changes = []
        get = self._entries.get
        old = self._old
        for stamp, element in logged:
            new = get(element, b"")
            if stamp_of(new) == stamp <= self._stamp:  # Otherwise the position is superseded.
                before = live_value(old.pop(element, None)) if old else None
                if before != (after := live_value(new or None)):
                    changes.append(new_change((element, before, after, stamp)))
        gone = islice(self._remaining_old(), None if most is None else most - len(logged))
        changes.extend(filter(None, starmap(self._change, gone)))
        return changes

    @property
    def told(self) -> bool:
        """Whether all changes have been returned."""
        return self._log is None and not self._old

    def _next_logged(self, log: EntryLog, most: int | None) -> list[tuple[int, bytes]]:
        """Return the next positions, and release the log once they reach the commit."""
        positions = list(islice(log.after(self._after), most))
        if most is None or len(positions) < most or positions[-1][0] >= self._stamp:
            self._log = None
        else:
            self._after = positions[-1][0]
        return positions

    def _remaining_old(self) -> Iterator[tuple[bytes, Stored | None]]:
        """Yield the remaining old entries, but only once the log is exhausted."""
        while self._log is None and self._old:
            yield self._old.popitem()

    def _change(self, element: bytes, old: Stored | None) -> Change | None:
        new = self._entries.get(element)
        before, after = live_value(old), live_value(new)
        if before == after:
            return None
        return Change(element, before, after, self._stamp if new is None else stamp_of(new))
