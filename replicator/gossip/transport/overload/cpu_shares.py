"""Limits the share of an agent's processing time that one remote cluster can use.

Reads from a cluster over its share are delayed, so TCP slows it down while its links stay up. The
share covers handling its frames and building those it requested, over all its links. Callers pass
the time; there is no I/O.

A share omits the API writes that a cluster's messages cause, and WebSocket frames without a
message. With each update, a compromised cluster can make its peers verify the signatures of up to
1,024 decisions.
"""

from collections import defaultdict

from clusters.runtime.problem import Problem

SHARE = 0.5
"""The long-term fraction of time that one cluster may use."""
AHEAD = 2.0
"""Burst allowance in seconds, so that single changes and small clusters are never throttled."""
LONGEST = 2.0
"""Maximum delay in seconds added by one unit of work.

Heartbeats must still be read, and time during which the process was suspended is not work.
"""
_REPORT_SECONDS = 10.0


class CpuShares:
    """Accounts for processing time per cluster."""

    def __init__(self) -> None:
        self._paid: dict[str, float] = {}
        """The time at which each cluster is back within its share."""
        self._waited_at: dict[str, float] = {}
        self.waited: defaultdict[str, float] = defaultdict(float)
        """Total seconds for which each cluster was throttled since startup."""

    def took(self, cluster: str, began: float, ended: float) -> float:
        """Charge a period of work to ``cluster`` and return its throttle delay in seconds."""
        paid = max(self._paid.get(cluster, began), began)
        limit = max(paid, ended + AHEAD) + LONGEST
        self._paid[cluster] = paid = min(paid + (ended - began) / SHARE, limit)
        wait = max(0.0, paid - ended - AHEAD)
        if wait:
            self.waited[cluster] += wait
            self._waited_at[cluster] = ended
        return wait

    def problems(self, now: float) -> list[Problem]:
        """Report the recently throttled clusters."""
        return [
            Problem(
                "held_back",
                f"{cluster} is throttled: its traffic takes more than half of this agent's time",
                f"find the churn with `replicator watch --cluster {cluster}`; if the "
                "cluster's key was stolen, revoke it in tls.refused",
            )
            for cluster, at in sorted(self._waited_at.items())
            if now - at < _REPORT_SECONDS
        ]
