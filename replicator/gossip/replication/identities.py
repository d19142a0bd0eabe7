"""Carries the clusters' pinned UIDs to the next leader, and reports the clusters that they refuse.

A restored copy of a cluster has the same name and certificate. Only its UID tells it apart. No I/O.
"""

from collections.abc import Mapping
from typing import NamedTuple

from clusters.runtime.problem import Problem
from replicator.gossip.protocol.messages import Hello
from replicator.gossip.replication.decisions import Decisions

_REPORT_SECONDS = 120.0
"""Twice the longest time after which a refused agent dials again."""


class Pin(NamedTuple):
    """The UID that a cluster's name stands for."""

    uid: str
    order: int
    """The order of the latest ``forget`` or ``admit``, or 0. A later one releases the pin."""


class _Refusal(NamedTuple):
    uid: str
    at: float


class Identities:
    """A view of the replica's pinned UIDs."""

    def __init__(self, me: str, uids: Mapping[str, str], decisions: Decisions) -> None:
        self._me = me
        self._uids = uids
        self._decisions = decisions
        self._refusals: dict[str, _Refusal] = {}

    def pins(self) -> dict[str, Pin]:
        """Return the pins of the remote clusters."""
        orders = self._decisions.membership_orders()
        return {
            cluster: Pin(uid, orders.get(cluster, 0))
            for cluster, uid in sorted(self._uids.items())
            if uid and cluster != self._me
        }

    def unreleased(self, pins: Mapping[str, Pin]) -> dict[str, str]:
        """Return the UIDs of the stored pins that no known decision has released."""
        orders = self._decisions.membership_orders()
        return {
            cluster: pin.uid
            for cluster, pin in sorted(pins.items())
            if cluster != self._me and pin.order >= orders.get(cluster, 0)
        }

    def conflicts(self, cluster: str, uid: str) -> bool:
        """Whether another UID is pinned for a cluster."""
        return self._uids.get(cluster, "") not in {"", uid}

    def note(self, cluster: str, hello: Hello, now: float) -> None:
        """Record the Hello of an authenticated cluster, if its UID gets it refused."""
        if cluster != self._me and self.conflicts(cluster, hello.uid):
            self._refusals[cluster] = _Refusal(hello.uid, now)

    def problems(self, now: float) -> list[Problem]:
        """Report the clusters that were refused recently, and would be again."""
        return [
            Problem(
                "cluster_id_conflict",
                f"this agent refuses a cluster that calls itself {cluster}, because its UID is "
                f"{refusal.uid[:40]!a} instead of {self._uids[cluster][:40]!a}",
                f"if it is a copy of {cluster}, as in a restore drill, stop its agents; if it "
                f"replaces {cluster}, stop the former cluster's agents and run `replicator forget "
                f"{cluster}`, then `replicator admit {cluster}`, against the agent of {self._me}",
            )
            for cluster, refusal in sorted(self._refusals.items())
            if now - refusal.at < _REPORT_SECONDS and self.conflicts(cluster, refusal.uid)
        ]
