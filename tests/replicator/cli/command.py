"""Runs the CLI in the test process, also against fake views."""

from testbed.virtual.commands import CommandResult, run

__all__ = ["CommandResult", "ask", "run"]


def ask(capsys, served, *arguments):
    """Run a command against ``served``."""
    return run(capsys, *arguments, "--agent", served.address)
