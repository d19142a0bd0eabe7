"""Says which clusters are missing from an answer for which several agents were asked.

A cluster counts as silent after 5 s, or after 25 s if it is heard only through a relay. For about
30 s after a start or a silence, the age of a relayed heartbeat depends on its cluster's clock.
"""

from collections.abc import Mapping
from typing import TypedDict

from replicator.errors import ReplicatorError

ASK_A_HUB = "restore their agents and links, or ask an agent that peers with all, such as a hub's"
"""The advice for an answer that lacks some clusters."""


class Unchecked(TypedDict):
    """A cluster whose agent gave no answer."""

    cluster: str
    reason: str


class Coverage(TypedDict):
    """``complete`` is true if the agent of every cluster answered."""

    complete: bool
    unchecked: list[Unchecked]


def coverage_of(answers: Mapping[str, object]) -> Coverage:
    """Return the JSON keys that name the clusters whose answer is an error."""
    unchecked = [
        Unchecked(cluster=cluster, reason=answer.message)
        for cluster, answer in sorted(answers.items())
        if isinstance(answer, ReplicatorError)
    ]
    return {"complete": not unchecked, "unchecked": unchecked}
