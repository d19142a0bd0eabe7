"""Runs the CRDT test kit of any checkout on this checkout's specimens, in a process of its own."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from pkgutil import resolve_name
from time import process_time
from typing import Any, NamedTuple

from crdt.testing import Budget, Crdt, examine
from crdt.testing.check import first_breach
from crdt.testing.correct import or_set

ROOT = Path(__file__).parent.parent
Make = Callable[..., Crdt[Any]]
_START = (
    "import sys; sys.path[0] = sys.argv[1]; import crdt; sys.path[0] = sys.argv[2]; "
    "from bench.kit_worker import serve; serve()"
)


class Result(NamedTuple):
    """The number of violations found, and the CPU seconds that they took."""

    found: int
    seconds: float


def serve() -> None:
    """Answer each request of a :class:`Kit` on standard input."""
    examine(or_set(), budget=Budget(examples=20))  # Hypothesis starts slowly
    for line in sys.stdin:
        name, options, seeds = json.loads(line)
        make, began = resolve_name(name), process_time()
        if seeds is None:
            found = sum(not finding.held for finding in examine(make(**options)))
        else:
            found = sum(first_breach(make(), Budget(seed=n)) is not None for n in range(seeds))
        print(json.dumps([found, process_time() - began]), flush=True)


class Kit:
    """The kit of one checkout."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def searched(self, make: Make, seeds: int) -> Result:
        """Count the seeds on which the default search finds a violation, without shrinking it."""
        return self._ask(make, {}, seeds)

    def checked(self, make: Make, **options: bool) -> Result:
        """Count the laws that a full default check reports."""
        return self._ask(make, options, None)

    def _ask(self, make: Make, options: dict[str, bool], seeds: int | None) -> Result:
        name = f"{make.__module__}:{make.__name__}"
        print(json.dumps([name, options, seeds]), file=self._process.stdin, flush=True)
        if not (answer := self._process.stdout and self._process.stdout.readline()):
            raise RuntimeError(f"the kit ended while it ran {name}; see its traceback above")
        return Result(*json.loads(answer))


@contextmanager
def running(checkout: Path) -> Iterator[Kit]:
    """Start the kit of ``checkout``."""
    command, pipe = [sys.executable, "-c", _START, str(checkout), str(ROOT)], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:  # noqa: S603 - our own code
        yield Kit(process)
