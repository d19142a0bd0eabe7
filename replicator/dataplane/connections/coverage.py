"""Reports the nodes on which connections are not closed, from the node agents' reports."""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from clusters.runtime.problem import Problem
from replicator.dataplane.node_agent.data_plane import BYPASS, BYPASS_CURE
from replicator.dataplane.node_agent.report import Report
from replicator.dataplane.node_agent.system import CAN_BYPASS
from replicator.units import listed, plural

_UNCOVERED_SECONDS = 8.0
"""A node agent that starts or restarts is not a problem."""
_KEPT_SECONDS = 2.0
"""kube-proxy normally catches up within this time."""
_COVER = (
    "check the node agents' pods and logs; their namespace must allow privileged pods, and "
    "kube-proxy must run in iptables or nftables mode; without it, give clients keepalives"
)
_FAULTS = {
    "backend_answers": (
        "the backends answer on open connections, although the agent's probes fail",
        "check for packet loss, and for a firewall that blocks the agent's pod or new connections",
    ),
    "test_incomplete": (
        "the node agent could not test them",
        "check the node agents' logs and CPU, and that the node's firewall lets their packets out",
    ),
    "kube_proxy_behind": (
        "kube-proxy is unhealthy or has not applied the new route",
        "check kube-proxy on these nodes",
    ),
    "api_unreachable": (
        "the node agent cannot read the EndpointSlices",
        "check the API server and the node agents' RBAC",
    ),
    "internal_error": (
        "the node agent met an internal error",
        "report this bug with the node agent's log, which names the service",
    ),
}
"""By a node agent's reason for keeping connections: the cause and the remediation."""


class _Refusal(NamedTuple):
    cluster: str
    reason: str


class Coverage:
    """Remembers what node agents reported for long enough to tell a fault from a restart."""

    def __init__(self) -> None:
        self.nodes = 0
        self.uncovered: dict[str, str] = {}
        """The reason, by node."""
        self._silent_since: dict[str, float] = {}
        self._kept_since: dict[tuple[str, _Refusal], float] = {}
        self._kept: dict[_Refusal, Counter[str]] = {}
        self._failure = ""

    @property
    def has_doubts(self) -> bool:
        """Whether the last round found anything that the next one may confirm or clear."""
        return bool(self._silent_since or self._kept_since or self._failure)

    @property
    def faulty(self) -> int:
        """The number of uncovered nodes, unless no node agent supports the data plane."""
        # If kube-proxy works on other nodes, its absence is a fault and not another data plane.
        works_elsewhere = len(self.uncovered) < self.nodes
        return sum(
            CAN_BYPASS not in reason or (works_elsewhere and reason.startswith("kube-proxy"))
            for reason in self.uncovered.values()
        )

    def failed(self, reason: str) -> None:
        """Record that the node agents could not be asked."""
        self._failure = reason

    def update(self, reports: Mapping[str, Report], silent: Mapping[str, str], now: float) -> None:
        """Record one round. ``silent`` has the reason of each node that gave no report."""
        self.nodes = len(reports) + len(silent)
        self._failure = ""
        self._silent_since = {node: self._silent_since.get(node, now) for node in silent}
        self.uncovered = {
            node: silent[node]
            for node, since in self._silent_since.items()
            if now - since >= _UNCOVERED_SECONDS
        }
        before = self._kept_since
        self._kept_since = {}
        self._kept = {}
        for node, report in reports.items():
            for kept in report.kept:
                if kept.reason not in _FAULTS:
                    continue
                refusal = _Refusal(kept.cluster, kept.reason)
                since = self._kept_since[node, refusal] = before.get((node, refusal), now)
                if now - since >= _KEPT_SECONDS:
                    self._kept.setdefault(refusal, Counter())[node] += kept.connections

    def problems(self) -> Iterator[Problem]:
        """Report uncovered nodes, and connections that stay open against an order."""
        if self._failure:
            cure = "check the API server, and upgrade the Helm chart for its RBAC"
            yield Problem("node_not_covered", self._failure, cure)
        for reason in sorted(set(self.uncovered.values())):
            nodes = [node for node in self.uncovered if self.uncovered[node] == reason]
            message = f"open connections are not closed on {named_nodes(nodes)}: {reason}"
            cure = BYPASS_CURE if BYPASS in reason else _COVER
            yield Problem("node_not_covered", message, cure, nodes=tuple(nodes))
        for (cluster, reason), by_node in sorted(self._kept.items()):
            why, cure = _FAULTS[reason]
            count = plural(by_node.total(), "connection")
            message = (
                f"node agents keep {count} to {cluster} open on {named_nodes([*by_node])}: {why}"
            )
            yield Problem("connections_kept", message, cure, clusters=(cluster,), nodes=(*by_node,))


def named_nodes(nodes: Collection[str]) -> str:
    """List the first few nodes."""
    return f"node{'s' if len(nodes) > 1 else ''} {listed(sorted(nodes))}"
