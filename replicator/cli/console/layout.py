"""Lays out a table within a terminal's width, without splitting a name, an address or a stamp."""

from collections.abc import Iterator, Sequence
from textwrap import wrap

from replicator.cli.console.tables import NONE

_GAP = "  "
_INDENT = "    "


def wrapped(text: str, width: int, indent: str = _INDENT) -> list[str]:
    """Break a line at spaces only, and indent its continuation."""
    lines = wrap(
        text, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )
    return [line if len(line) <= width else line.lstrip() for line in lines] or [""]


class Layout:
    """A table whose columns are identified by their indexes."""

    def __init__(
        self, titles: Sequence[str], rows: Sequence[Sequence[str]], right: Sequence[int]
    ) -> None:
        self._titles = titles
        self._rows = rows
        self._right = right
        self._widths = [max(map(len, cells)) for cells in zip(titles, *rows, strict=True)]

    def unlimited(self) -> Iterator[str]:
        """Yield the titles, and one line for each row."""
        for row in (self._titles, *self._rows):
            yield self._line(row, range(len(row)))

    def within(self, width: int, prose: Sequence[int], spare: Sequence[int]) -> Iterator[str]:
        """Yield lines of at most ``width`` characters, unless a single word is longer.

        To make room, the ``prose`` columns move below their row. Then the ``spare`` columns are
        dropped, the last one first. Any column that still does not fit moves below too.
        """
        columns = list(range(len(self._titles)))
        below = list(prose) if self._width(columns) > width else []
        columns = [column for column in columns if column not in below]
        for column in reversed(spare):
            if self._width(columns) > width:
                columns.remove(column)
        while self._width(columns) > width and len(columns) > 1:
            below.append(columns.pop())
        yield self._line(self._titles, columns)
        for row in self._rows:
            yield self._line(row, columns)
            yield from self._below(row, sorted(below), width)

    def _width(self, columns: Sequence[int]) -> int:
        return sum(self._widths[column] + len(_GAP) for column in columns) - len(_GAP)

    def _line(self, row: Sequence[str], columns: Sequence[int]) -> str:
        cells = (
            (str.rjust if column in self._right else str.ljust)(row[column], self._widths[column])
            for column in columns
        )
        return _GAP.join(cells).rstrip()

    def _below(self, row: Sequence[str], columns: Sequence[int], width: int) -> list[str]:
        lines: list[str] = []
        for column in columns:
            if row[column] in {NONE, ""}:
                continue
            cell = f"{self._titles[column]}: {row[column]}"
            if lines and len(lines[-1] + _GAP + cell) <= width:
                lines[-1] += _GAP + cell
            else:
                lines += wrapped(_INDENT + cell, width, _INDENT + _GAP)
        return lines
