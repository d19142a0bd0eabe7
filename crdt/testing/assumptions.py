"""Turns a violation into a warning if it rests on an assumption that the user never made."""

import warnings
from collections.abc import Iterable

from crdt.testing.batches import BATCH
from crdt.testing.report import Report
from crdt.testing.schedule import paused_ticks
from crdt.testing.subject import Crdt

_CONDITIONS = {"batch": "deltas are joined with each other", "pauses": "a long time passes"}


class AssumptionWarning(UserWarning):
    """A law is broken only by joined deltas or by a pause, and ``batch`` or ``pauses`` is unset.

    The message has the type's name and the shrunk history. An invariant that returns an iterator,
    or a collection that holds False, also causes this warning, as does an operation that never ran
    in a search or a replay. A general filter such as ``-W error`` shows it without raising it; an
    error filter that names this class raises it.
    """


def is_assumed[S](crdt: Crdt[S], report: Report) -> bool:
    """Return whether a violation that a search found needs an option that ``crdt`` leaves unset."""
    if report.law == BATCH:
        return crdt.batch is None
    return crdt.pauses is None and report.schedule is not None and paused_ticks(report.schedule) > 0


def _option(report: Report) -> str:
    return "batch" if report.law == BATCH else "pauses"


def caveat(report: Report) -> str:
    """Summarize an assumed violation in one line."""
    condition = _CONDITIONS[_option(report)]
    if report.headline:  # an exception ended the run, so the law is incidental
        return f"the laws cannot be checked if {condition}, because {report.headline}"
    return f"the law '{report.law}' is broken if {condition}"


def warn(reports: Iterable[Report]) -> None:
    """Issue a warning for each assumed violation, at the line that called the caller."""
    for report in reports:
        option = _option(report)
        text = (
            f"{report.name}: {caveat(report)}; pass Crdt({option}=True) to fail the check, "
            f"or Crdt({option}=False) if your system rules that out\n\n{report.text()}"
        )
        _issue(text)


def warn_of_doubts(name: str, doubts: Iterable[str]) -> None:
    """Issue a warning for each doubt about a type, at the line that called the caller."""
    for doubt in doubts:
        _issue(f"{name}: {doubt}")


def _issue(text: str) -> None:
    try:
        warnings.warn(text, AssumptionWarning, stacklevel=4)
    except AssumptionWarning:
        filters = [(action, category) for action, _, category, _, _ in warnings.filters]
        if ("error", AssumptionWarning) in filters:
            raise
        # The type may be correct, and an upgrade of the kit must not fail its unchanged test.
        with warnings.catch_warnings(action="always", category=AssumptionWarning):
            warnings.warn(text, AssumptionWarning, stacklevel=4)
