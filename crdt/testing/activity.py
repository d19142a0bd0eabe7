"""Counts the schedules and operations of a search, so that a pass can say what it tested."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar


class Activity:
    """The number of schedules, and how often each operation ran or was skipped by ``assume``."""

    def __init__(self, operations: Iterable[str], progress: Callable[[int], None]) -> None:
        self.progress = progress
        self.operations = list(operations)
        self.schedules = 0
        self.runs = Counter[str]()
        self.skips = Counter[str]()

    @property
    def idle(self) -> list[str]:
        """The operations that never ran."""
        return [name for name in self.operations if not self.runs[name]]

    def lines(self) -> list[str]:
        """Describe the counts, in lines for a person."""
        lines = [f"  schedules: {self.schedules:,}"]
        for name in self.operations:
            counts = f"{self.runs[name]:,} ran, {self.skips[name]:,} skipped"
            lines.append(f"  operation {name!r}: {counts}")
        return lines

    def doubts(self) -> list[str]:
        """Return a warning for each operation that never ran."""
        doubts = []
        for name in self.idle:
            cause = "no schedule included it; check its strategies, or raise the budget"
            if self.skips[name]:
                cause = "every call was skipped; check its precondition and its arguments"
            doubts.append(f"the operation {name!r} never ran, because {cause}")
        return doubts


_CURRENT: ContextVar[Activity | None] = ContextVar("activity", default=None)


@contextmanager
def counting(activity: Activity | None) -> Iterator[None]:
    """Add what runs in this context to ``activity``; None suspends the counting."""
    with _CURRENT.set(activity):
        yield


def count_schedule() -> None:
    """Count one schedule of a search."""
    if (activity := _CURRENT.get()) is not None:
        activity.progress(activity.schedules)
        activity.schedules += 1


def count_call(operation: str, *, skipped: bool) -> None:
    """Count one call of an operation."""
    if (activity := _CURRENT.get()) is not None:
        counts = activity.skips if skipped else activity.runs
        counts[operation] += 1
