"""Records the completed seed ranges as JSON, so that parts of a run can be merged."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

TOTALS = ("events", "checks", "frames", "commits", "starts")


@dataclass(frozen=True, slots=True)
class Run:
    """The results of the seeds ``first`` to ``last``, inclusive."""

    first: int
    last: int
    code: str
    """A hash of the simulated modules, equal for commits that change none of them."""
    commit: str
    """The abbreviated commit of the first block."""
    cpu_seconds: float
    totals: dict[str, int]
    faults: dict[str, int]
    """The number of planned changes and faults, by kind."""
    violations: tuple[dict[str, Any], ...] = ()
    """The seed, property, detail and replay command of each violation."""

    @property
    def schedules(self) -> int:
        return self.last - self.first + 1

    def __add__(self, later: Run) -> Run:
        """Append a run whose seeds directly follow."""
        return Run(
            self.first,
            later.last,
            self.code,
            self.commit,
            round(self.cpu_seconds + later.cpu_seconds, 1),
            dict(Counter(self.totals) + Counter(later.totals)),
            dict(sorted((Counter(self.faults) + Counter(later.faults)).items())),
            (*self.violations, *later.violations),
        )


def merged(runs: Iterable[Run]) -> list[Run]:
    """Join adjacent runs of the same code. Raise :class:`ValueError` if they share a seed."""
    found: list[Run] = []
    for run in sorted(runs, key=lambda run: (run.code, run.first)):
        former = found[-1] if found else None
        if former is None or former.code != run.code or former.last + 1 < run.first:
            found.append(run)
        elif former.last + 1 == run.first:
            found[-1] = former + run
        else:
            message = f"seed {run.first} was run twice"
            raise ValueError(message)
    return sorted(found, key=lambda run: run.first)


def missing(seeds: range, runs: Iterable[Run], code: str) -> list[int]:
    """Return the seeds that have not run on ``code``."""
    done = {seed for run in runs if run.code == code for seed in range(run.first, run.last + 1)}
    return [seed for seed in seeds if seed not in done]


def blocks(seeds: Iterable[int], size: int) -> list[range]:
    """Group seeds into consecutive ranges of at most ``size``."""
    found: list[range] = []
    for seed in seeds:
        if found and found[-1].stop == seed and len(found[-1]) < size:
            found[-1] = range(found[-1].start, seed + 1)
        else:
            found.append(range(seed, seed + 1))
    return found


def read(path: Path) -> list[Run]:
    """Read a ledger. A missing file is an empty ledger."""
    if not path.exists():
        return []
    rows = json.loads(path.read_text("utf-8"))["runs"]
    return [Run(**{**row, "violations": tuple(row["violations"])}) for row in rows]


def write(path: Path, runs: Iterable[Run]) -> None:
    """Write a ledger atomically."""
    text = json.dumps({"runs": [asdict(run) for run in runs]}, indent=1) + "\n"
    new = path.with_suffix(".new")
    new.write_text(text, "utf-8")
    new.replace(path)
