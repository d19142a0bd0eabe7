"""Reads the result of an invariant, and notices one that is true only because it lacks ``all``."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar

_DOUBTS: ContextVar[list[str] | None] = ContextVar("doubts", default=None)


@contextmanager
def noting(doubts: list[str]) -> Iterator[None]:
    """Add a warning to the empty list ``doubts`` at the first doubtful result in this context."""
    with _DOUBTS.set(doubts):
        yield


def holds(result: object) -> bool:
    """Whether an invariant that returned ``result`` is satisfied."""
    if result is None or result is True:
        return True
    if not result:
        return False
    doubts = _DOUBTS.get()
    if doubts is not None and not doubts and (doubt := _doubt(result)):
        doubts.append(f"the invariant returned {doubt}")
    return True


def _doubt(result: object) -> str | None:
    if isinstance(result, Iterator):
        return "a generator or another iterator, which is always true; wrap it in all()"
    values = result
    cure = "wrap it in all()"
    if isinstance(result, Mapping):
        values = result.values()
        cure = "wrap its values in all()"
    if isinstance(values, Collection) and any(outcome is False for outcome in values):
        return f"a {type(result).__name__} that holds False, which counts as true; {cure}"
    return None
