"""Prints the demo's narration. On a terminal, a live chart stays below it."""

import sys
import textwrap
from typing import Self, TextIO

from rich.console import Console
from rich.live import Live
from rich.text import Text

from replicator.lab.demo import picture

_WIDTH = 80


class Screen:
    """Displays narration and charts. A file or a pipe gets plain, permanent lines only."""

    def __init__(self, out: TextIO | None = None) -> None:
        """``out`` defaults to stdout."""
        self._out = sys.stdout if out is None else out
        self._live: Live | None = None

    def __enter__(self) -> Self:
        if self._out.isatty():
            console = Console(file=self._out, highlight=False, markup=False, emoji=False)
            self._live = Live(console=console, auto_refresh=False, transient=True)
            self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        if self._live is not None:
            self._live.stop()
            self._live = None

    def say(self, *lines: str | Text) -> None:
        """Print permanent lines without wrapping them, so that commands can be pasted."""
        for line in lines:
            if self._live is None:
                print(line, file=self._out, flush=True)
            else:
                self._live.console.print(line, soft_wrap=True)

    def narrate(self, seconds: float, text: str, style: str = "") -> None:
        """Print a paragraph after the time since the clients started."""
        stamp = f"{seconds:3.0f} s  "
        lines = textwrap.wrap(
            stamp + text, _WIDTH, subsequent_indent=" " * len(stamp), break_on_hyphens=False
        )
        self.say(*(Text(line, style) for line in lines))

    def progress(self, text: str) -> None:
        """Show startup progress, on a terminal only."""
        if self._live is not None:
            self._live.update(text, refresh=True)

    def show(self, shown: picture.Picture) -> None:
        """Update the live chart, on a terminal only."""
        if self._live is not None:
            chart = Text("\n", no_wrap=True, overflow="crop").join([Text(), *picture.lines(shown)])
            self._live.update(chart, refresh=True)
