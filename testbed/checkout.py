"""Names the commit that a test or a measurement ran on."""

from pathlib import Path

from testbed.nodes.programs import run

_RESULTS = "bench/recorded"
"""A run writes its results here, which does not change the code that it runs."""


def commit_of(checkout: Path) -> str:
    """Return the commit of a checkout, with ``-dirty`` if tracked files differ from it."""
    if not (checkout / ".git").exists():
        return "unknown"
    head = _git(checkout, "rev-parse", "--short=8", "HEAD")
    changes = _git(checkout, "diff", "--name-only", "HEAD", "--", f":(exclude){_RESULTS}")
    return f"{head}-dirty" if changes else head


def _git(checkout: Path, *arguments: str) -> str:
    return run(["git", *arguments], checkout).strip()
