"""Collects the runs of an outage benchmark in a file, so that partial measurements add up."""

from __future__ import annotations

import json
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from testbed.kube.build import BuildError

from . import machine


class Results:
    """The contents of ``PATH.json``. ``render`` returns the other files' text by their suffix."""

    def __init__(
        self,
        path: Path,
        options: Mapping[str, Any],
        render: Callable[[Mapping[str, Any]], Mapping[str, str]],
    ) -> None:
        """Read the earlier results; BuildError if they were measured with other ``options``."""
        self._path, self._render = path.with_suffix(".json"), render
        self.data: dict[str, Any] = {"options": options, "runs": {}}
        self.aborted: list[str] = []
        if self._path.exists():
            self.data = json.loads(self._path.read_text(encoding="utf-8"))
        if (earlier := self.data.get("options")) != options:
            raise BuildError(f"{self._path} was measured with {earlier}; choose another --out")
        self.data |= machine.describe()

    def measure(self, name: str, commit: str, work: Callable[[], dict[str, Any]]) -> None:
        """Run a scenario once, and save its result."""
        run, about = machine.beside(work)
        self.add(name, run | {"commit": commit, "date": about["date"], "load": about["load"]})
        figures = {key: value for key, value in run.items() if not isinstance(value, list)}
        sys.stderr.write(f"{name} took {about['seconds']} s: {figures}\n")

    def add(self, name: str, run: Mapping[str, Any]) -> None:
        """Save a run. It replaces its own earlier state, and the runs at other commits."""
        kept = [
            one
            for one in self.data["runs"].get(name, [])
            if one["commit"] == run["commit"] and one["date"] != run["date"]
        ]
        self.data["runs"][name] = [*kept, run]
        self._write(".json", json.dumps(self.data) + "\n")
        for suffix, text in self._render(self.data).items():
            self._write(suffix, text)

    @contextmanager
    def attempting(self, name: str) -> Iterator[None]:
        """Report a scenario that cannot be completed, and let the others run."""
        try:
            yield
        except (AssertionError, BuildError, OSError):
            self.aborted.append(name)
            sys.stderr.write(f"{name} was aborted:\n{traceback.format_exc()}")

    def _write(self, suffix: str, text: str) -> None:
        self._path.parent.mkdir(parents=True, exist_ok=True)
        part = self._path.with_suffix(".part")
        part.write_text(text, encoding="utf-8")
        part.replace(self._path.with_suffix(suffix))
