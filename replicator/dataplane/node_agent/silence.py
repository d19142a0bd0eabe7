"""Decides how much silence closes a connection, given that packet loss also causes silence.

A test takes one to two seconds. Silent connections are reset after one test if the zone or cluster
looks dark, and otherwise after two. That rises to three once the cluster has answered, and to eight
on a lossy path.
"""

from collections.abc import Mapping, Sequence
from math import inf

from replicator.dataplane.node_agent.flows import Flow, Socket
from replicator.dataplane.node_agent.liveness import Liveness

_ANSWER_SECONDS = 4.0
"""A backend that answered is left alone for this long."""
_MEMORY_SECONDS = 60.0
_FEW = 4
_MANY = 100


def chances(connections: int) -> int:
    """Return the chances to answer, for a cluster to which the node has so many connections."""
    if connections >= _MANY:
        return 2
    return 4 if connections < _FEW else 3


class Silence:
    """The results of the tests for one outage order."""

    def __init__(self) -> None:
        self._answered_at: dict[Socket, float] = {}
        self.failures: dict[Flow, int] = {}
        """By connection: the number of silent tests since its backend's last answer."""
        self._lossy = False
        """A backend has answered after a silent test. Over hours, short runs of these add up."""
        self.broken_at = -inf
        """When any backend last answered."""

    def tests_needed(self, *, cluster_answered: bool, narrow: bool) -> int:
        """Return how many tests in a row a connection must fail. A dark path needs just one."""
        if self._lossy:
            return 8
        if cluster_answered:
            return 3
        return 2 if narrow else 1

    def unanswered(self, flows: Sequence[Flow], now: float) -> list[Flow]:
        """Return the connections whose backends have not answered lately."""
        oldest = now - _ANSWER_SECONDS
        return [flow for flow in flows if self._answered_at.get(flow.backend, -inf) <= oldest]

    def record(self, results: Mapping[Flow, Liveness], now: float) -> None:
        """Take the results of one test. One answer counts for the whole backend."""
        answering = {flow.backend for flow in results if results[flow] is Liveness.ANSWERS}
        recent = (entry for entry in self._answered_at.items() if entry[1] > now - _MEMORY_SECONDS)
        self._answered_at = dict(recent) | dict.fromkeys(answering, now)
        if answering:
            self.broken_at = now
            self._lossy |= any(flow.backend in answering for flow in self.failures)
        counts = {
            flow: self.failures.get(flow, 0) + (result is Liveness.SILENT)
            for flow, result in results.items()
            if flow.backend not in answering
        }
        self.failures = {flow: count for flow, count in counts.items() if count}
