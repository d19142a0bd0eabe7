"""Keeps the violations of a running check, so that an interrupt or a timeout cannot lose them."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from crdt.testing.activity import Activity
from crdt.testing.report import STOPPED, Report, combined
from crdt.testing.source import source


class Interim:
    """The reports so far, by law; with ``prints``, they also go to standard error."""

    def __init__(self, *, prints: bool) -> None:
        self.reports: dict[str, Report] = {}
        self.assumed: list[Report] = []
        """The violations that are only warnings."""
        self.doubts: list[str] = []
        """The warnings about the invariant's results, and about operations that never ran."""
        self.activity: Activity | None = None
        """The counts of schedules and operations, if the search found no violation."""
        self.notes: list[str] = []
        """Lines about what weakened the checks."""
        self._prints = prints
        self._announced = False
        self._printed = False

    def progress(self, schedules: int) -> None:
        """Learn that a search has finished this many ``schedules``; only the command shows that."""

    def halt(self, report: Report) -> None:
        """Learn the history after which the type stopped working; only the command shows that."""

    def announce(self, name: str, law: str) -> None:
        """Print one line at the first violation, because shrinking can take a long time."""
        if self._prints and not self._announced:
            sys.stderr.write(f"{name}: found a counterexample to '{law}'; shrinking it\n")
            sys.stderr.flush()
        self._announced = True

    def add(self, report: Report, *, last: bool) -> None:
        """Keep ``report``, and print it unless it is the ``last``, with which the search ends."""
        self.reports[report.law] = report
        if last or not self._prints:
            return
        if self._printed:
            by = source(report.schedule) if report.schedule else "; ".join(report.history)
            sys.stderr.write(f"the law '{report.law}' is broken too: {by}\n")
        else:
            sys.stderr.write(f"{report.text()}\n\nthe search continues for the other laws\n")
        sys.stderr.flush()
        self._printed = True

    @property
    def stopped(self) -> bool:
        """Whether the type has stopped working."""
        return any(report.remark == STOPPED for report in (*self.reports.values(), *self.assumed))

    @contextmanager
    def attached(self) -> Iterator[None]:
        """Add the reports as a note to any exception that ends the context."""
        try:
            yield
        except BaseException as error:
            if self.reports:
                texts = combined(list(self.reports.values()))
                error.add_note("\n\n".join(["the check ended early, after it found:", *texts]))
            raise
