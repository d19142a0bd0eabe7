"""Collects the runs of a benchmark in a file, so that partial measurements add up."""

from __future__ import annotations

import gzip
import json
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Protocol

from testbed.kube.build import BuildError

from . import machine, misses, misses_page
from .misses import Run


class Report(Protocol):
    """The module that judges and renders one benchmark's results."""

    def files(self, results: Mapping[str, Any]) -> Mapping[str, str]:
        """Return the text of the generated files, by suffix."""

    def missed(self, options: Mapping[str, Any], name: str, run: Run) -> dict[str, str]:
        """Return what a run measured in each row whose target it missed."""


class Results:
    """The contents of ``PATH.json``, and the files that are generated from it."""

    def __init__(self, path: Path, options: Mapping[str, Any] | None, report: Report) -> None:
        """Read the earlier results; BuildError if they were measured with other ``options``.

        With None as the options, the results are opened as they are, for editing.
        """
        self._path, self._report = path.with_suffix(".json"), report
        self.data: dict[str, Any] = {"options": options, "runs": {}}
        self.aborted: list[str] = []
        if options is None or self._path.exists():
            self.data = json.loads(self._path.read_text(encoding="utf-8"))
        if options is not None:
            if (earlier := self.data.get("options")) != options:
                raise BuildError(f"{self._path} was measured with {earlier}; choose another --out")
            self.data |= machine.describe()

    def measure(
        self,
        name: str,
        about: Mapping[str, Any],
        work: Callable[[], dict[str, Any]],
        logs: Callable[[str], str],
    ) -> None:
        """Run a scenario once, and save its result. ``logs`` takes the time since which to read."""
        run, beside = machine.beside(work)
        when = {"date": beside["date"], "load": beside["load"]}
        self.add(name, {**run, **about, **when}, lambda: logs(beside["date"]))
        figures = {key: value for key, value in run.items() if not isinstance(value, list)}
        sys.stderr.write(f"{name} took {beside['seconds']} s: {figures}\n")

    def add(self, name: str, run: Run, logs: Callable[[], str] = str) -> None:
        """Save a run, and the agents' logs if it missed a target.

        The run replaces its own earlier state. It also replaces the runs at other commits and
        with its seed, unless they missed a target.
        """
        run = dict(run)
        if missed := self._report.missed(self.data["options"], name, run):
            run["missed"] = missed
        kept = [one for one in self.data["runs"].get(name, []) if _survives(one, run)]
        self.data["runs"][name] = [*kept, run]
        self.save()
        if missed and (text := logs()):
            run["logs"] = f"misses/{self._path.stem}-{misses.identifier(name, run)}.log.gz"
            _write(self._path.parent / run["logs"], gzip.compress(text.encode(), mtime=0))
            self.save()

    def save(self) -> None:
        """Write the results and the generated files."""
        _write(self._path, f"{json.dumps(self.data)}\n".encode())
        for suffix, text in self._report.files(self.data).items():
            _write(self._path.with_suffix(suffix), text.encode())
        misses_page.write(self._path.parent)

    @contextmanager
    def attempting(self, name: str) -> Iterator[None]:
        """Report a scenario that cannot be completed, and let the others run."""
        try:
            yield
        except (AssertionError, BuildError, OSError):
            self.aborted.append(name)
            sys.stderr.write(f"{name} was aborted:\n{traceback.format_exc()}")


def _survives(old: Run, new: Run) -> bool:
    if all(old.get(key) == new.get(key) for key in ("commit", "date", "seed")):
        return False
    repeated = "seed" in new and old.get("seed") == new["seed"]
    return "missed" in old or (old["commit"] == new["commit"] and not repeated)


def _write(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    part = path.with_suffix(".part")
    part.write_bytes(content)
    part.replace(path)
