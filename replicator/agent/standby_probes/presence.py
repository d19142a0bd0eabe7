"""Reports when the leader probes alone, so that a fault of its node would move traffic."""

from collections.abc import Callable
from dataclasses import dataclass

from clusters.base import Cluster
from clusters.runtime.problem import Problem
from replicator.agent.standby_probes.leader import StandbyDial
from replicator.failover.probing.prober import Scope
from replicator.formats.status import StandbyRow

QUIET_SECONDS = 120.0
"""A rollout or a takeover leaves the leader alone for less than this."""
_RISK = "a fault of that node would move traffic off healthy pods"


@dataclass(frozen=True, slots=True)
class StandbyPresence:
    """Whether a standby on another node can repeat the leader's probes."""

    dial: StandbyDial
    source: Cluster
    scope: Callable[[], Scope]

    def row(self) -> StandbyRow | None:
        """Return the ``standby`` part of the status document; None if probes are off."""
        if self.scope().disabled:
            return None
        node = self.dial.standby_node
        state = "same_node" if node and node == self.dial.node else "connected"
        return {"state": "not_connected" if node is None else state, "node": node or None}

    def problems(self) -> list[Problem]:
        """Warn once the leader has been alone for longer than a rollout explains."""
        if self.dial.seconds_alone < QUIET_SECONDS or (row := self.row()) is None:
            return []
        alone = f"the leader probes alone from its node {self.dial.node}".rstrip()
        if row["state"] == "not_connected":
            message = f"{alone}, because no standby is connected; {_RISK}"
            cure = "check that a second agent pod runs, and that it reaches the leader's pod on "
            cure += "the peer port; its log has the reason as `standby_not_connected`"
            return [Problem("leader_probes_alone", message, cure)]
        if row["state"] == "same_node" and self._has_other_nodes():
            message = f"{alone}, because its standby runs there too; {_RISK}"
            cure = "uncordon or make room on another node, then delete the standby's pod; "
            cure += "even `spread: strict` moves no running pod"
            return [Problem("leader_probes_alone", message, cure)]
        return []

    def _has_other_nodes(self) -> bool:
        """Whether a local endpoint is on another node. RBAC may not let the agent list Nodes."""
        source = self.source
        nodes = (
            endpoint.node for key in source.services() for endpoint in source.local(key).endpoints
        )
        return any(node and node != self.dial.node for node in nodes)
