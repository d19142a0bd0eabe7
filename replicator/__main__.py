"""Runs the CLI as ``python -m replicator``."""

from __future__ import annotations

from replicator.cli.main import run

if __name__ == "__main__":
    run()
