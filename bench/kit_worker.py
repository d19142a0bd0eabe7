"""Runs the CRDT test kit of any checkout on this checkout's specimens, in a process of its own."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tomllib
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, NamedTuple

from crdt.testing import Budget, Crdt, examine
from crdt.testing.check import first_breach
from crdt.testing.correct import or_set

ROOT = Path(__file__).parent.parent
Make = Callable[..., Crdt[Any] | AbstractContextManager[Crdt[Any]]]
_START = (
    "import sys; sys.path[0] = sys.argv[1]; import crdt; sys.path[0] = sys.argv[2]; "
    "from bench.kit_worker import serve; serve()"
)


class Result(NamedTuple):
    """The first law that a search found broken, if any, and its CPU seconds with subprocesses."""

    law: str | None
    seconds: float


def _cpu_seconds() -> float:
    return sum(os.times()[:4])


def serve() -> None:
    """Answer each request of a :class:`Kit` on standard input."""
    examine(or_set(), budget=Budget(examples=20))  # Hypothesis starts slowly
    for line in sys.stdin:
        name, options, seed = json.loads(line)
        made, began = resolve_name(name)(**options), _cpu_seconds()
        with nullcontext(made) if isinstance(made, Crdt) else made as crdt:
            breach = first_breach(crdt, Budget(seed=seed))
        print(json.dumps([breach and breach.law.name, _cpu_seconds() - began]), flush=True)


class Kit:
    """The kit of one checkout."""

    def __init__(self, checkout: Path, process: subprocess.Popen[str]) -> None:
        project = tomllib.loads((checkout / "pyproject.toml").read_text("utf-8"))["project"]
        self.version = str(project["version"])
        self._process = process

    def searched(self, make: Make, seed: int, **options: object) -> Result:
        """Run the default search on ``make(**options)`` until its first violation."""
        name = f"{make.__module__}:{make.__name__}"
        print(json.dumps([name, options, seed]), file=self._process.stdin, flush=True)
        if not (answer := self._process.stdout and self._process.stdout.readline()):
            raise RuntimeError(f"the kit ended while it ran {name}; see its traceback above")
        result = Result(*json.loads(answer))
        print(make.__name__, options, f"seed {seed}:", result, file=sys.stderr, flush=True)
        return result


@contextmanager
def running(checkout: Path) -> Iterator[Kit]:
    """Start the kit of ``checkout``."""
    command, pipe = [sys.executable, "-c", _START, str(checkout), str(ROOT)], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:  # noqa: S603 - our own code
        yield Kit(checkout, process)
