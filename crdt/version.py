"""Versions, which order the states of one origin.

The epoch is the writer's fencing token. The stamp identifies the latest included change.
"""

from typing import NamedTuple

Origin = str
"""The name of the cluster that owns a set."""


class Version(NamedTuple):
    """A position in one origin's history; compares by epoch, then stamp."""

    epoch: int
    stamp: int


ZERO = Version(0, 0)
"""The version of an origin from which nothing has been received."""
