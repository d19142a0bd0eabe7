"""Identifies the code that the simulation runs. Changes to other code keep its results valid."""

from __future__ import annotations

import subprocess
from hashlib import blake2b
from modulefinder import ModuleFinder
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
_ENTRY = "replicator.lab.simulation.run"
_SHAPES = "tests/long/shapes.py"


class Code(NamedTuple):
    """Identifies the code under test."""

    code: str
    commit: str


def simulated_files(root: Path = ROOT) -> list[str]:
    """Return the files that the simulation imports, including imports inside functions."""
    finder = ModuleFinder([str(root)])
    finder.import_hook(_ENTRY)
    files = (getattr(module, "__file__", None) for module in finder.modules.values())
    return sorted([_SHAPES, *(Path(file).relative_to(root).as_posix() for file in files if file)])


def code_of_tree(root: Path = ROOT) -> Code:
    """Identify the checked-out code. Raise :class:`ValueError` if it is not committed."""

    def git(*words: str) -> str:
        done = subprocess.run(["git", *words], cwd=root, capture_output=True, text=True, check=True)  # noqa: S607
        return done.stdout.strip()

    files = simulated_files(root)
    if changed := git("status", "--porcelain", "--", *files):
        message = f"commit these changes first, so that the run is reproducible:\n{changed}"
        raise ValueError(message)
    code = blake2b(git("ls-tree", "HEAD", "--", *files).encode(), digest_size=8).hexdigest()
    return Code(code, git("rev-parse", "--short=10", "HEAD"))
