"""Compares the nodes' connects to one cluster, and names the nodes that cannot reach it.

A failed connect counts only if another node reached the same endpoint in the same round. A dead
pod, or a firewall that blocks all nodes, therefore counts against no node.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from clusters.model import ServiceKey
from clusters.runtime.problem import Problem
from replicator.dataplane.connections.coverage import named_nodes
from replicator.dataplane.node_agent.flows import Socket
from replicator.failover.probing.result import Result
from replicator.units import listed, moment, plural

SAMPLE_SIZE = 4
_FAILURES = 4
_FAILURES_WITH_LOSS = 10
"""A node is named after so many failures in a row, which must cover every working endpoint."""
_LAPSE_ROUNDS = 2 * SAMPLE_SIZE
"""A node's failures are forgotten after so many rounds that neither confirm nor refute them."""
_NAMES = 3
_SYMPTOMS: Mapping[Result | None, str] = {
    Result.TIMEOUT: "time out",
    Result.REFUSED: "are refused",
    Result.NO_ROUTE: "find no route",
}


class Path(NamedTuple):
    """The way to one address family of a remote cluster."""

    cluster: str
    family: str


class Sampled(NamedTuple):
    """An endpoint that may be probed."""

    socket: Socket
    service: ServiceKey
    zone: str | None = None
    node: str | None = None


@dataclass(slots=True)
class _Failures:
    since_ns: int
    count: int = 0
    endpoints: set[Socket] = field(default_factory=set)
    """The sampled endpoints that only other nodes reached."""
    latest: str = ""
    idle_rounds: int = 0
    named: bool = False


class NodeViews:
    """The nodes' results for one path."""

    def __init__(self) -> None:
        self.sample: list[Sampled] = []
        self._untried: list[Sampled] = []
        self._dead: set[Socket] = set()
        """The sampled endpoints that no node reached at the last attempt."""
        self._failures: dict[str, _Failures] = {}
        self.reaching = 0
        """The number of nodes that reached the last endpoint that any reached."""

    @property
    def exhausted(self) -> bool:
        """Whether each sampled endpoint has had its turn."""
        return not self._untried

    @property
    def working(self) -> list[Sampled]:
        """The sampled endpoints that are not known to be dead."""
        return [sampled for sampled in self.sample if sampled.socket not in self._dead]

    @property
    def named(self) -> dict[str, _Failures]:
        """The nodes that cannot reach the cluster."""
        return {node: failure for node, failure in self._failures.items() if failure.named}

    @property
    def has_suspects(self) -> bool:
        """Whether a node has failed, but not often enough to be named."""
        return any(not failure.named for failure in self._failures.values())

    def resample(self, sample: Sequence[Sampled]) -> None:
        """Give each of these endpoints a turn."""
        self.sample = list(sample)
        self._untried = list(sample)
        self._dead &= {sampled.socket for sampled in sample}

    def take(self) -> Sampled:
        """Return the endpoint of the next round."""
        return self._untried.pop(0)

    def record(
        self, endpoint: Socket, results: Mapping[str, Result | None], wall_ns: int, *, lossy: bool
    ) -> None:
        """Take the result of each node, which is None if the node did not try."""
        reaching = {node for node in results if results[node] is Result.ACCEPTED}
        failed = {
            node: _SYMPTOMS[result] for node, result in results.items() if result in _SYMPTOMS
        }
        for failure in self._failures.values():
            failure.idle_rounds += 1
        if reaching:
            self.reaching = len(reaching)
            self._dead.discard(endpoint)
            for node, symptom in failed.items():
                failure = self._failures.setdefault(node, _Failures(wall_ns))
                failure.count = failure.count + 1
                failure.idle_rounds = 0
                failure.latest = f"connects to {endpoint[0]} port {endpoint[1]} {symptom}"
                failure.endpoints.add(endpoint)
        elif failed:
            self._dead.add(endpoint)
        needed = _FAILURES_WITH_LOSS if lossy else _FAILURES
        working = {sampled.socket for sampled in self.working}
        for node, failure in list(self._failures.items()):
            failure.endpoints &= working
            failure.named |= failure.count >= needed and failure.endpoints == working
            lapsed = node not in results or not working or failure.idle_rounds > _LAPSE_ROUNDS
            if lapsed or node in reaching:
                del self._failures[node]


def problems(views: Mapping[Path, NodeViews]) -> Iterator[Problem]:
    """Report the nodes that cannot reach a cluster, once for all clusters with the same nodes."""
    groups: dict[tuple[str, ...], list[Path]] = {}
    for path in sorted(views):
        if nodes := tuple(sorted(views[path].named)):
            groups.setdefault(nodes, []).append(path)
    for nodes, paths in groups.items():
        failures = [views[path].named[node] for path in paths for node in nodes]
        since = moment(min(failure.since_ns for failure in failures))
        others = plural(views[paths[0]].reaching, "other node")
        message = (
            f"{named_nodes(nodes)} cannot reach {_clusters(paths, views)}, unlike {others}: "
            f"{failures[0].latest} (since {since})"
        )
        cure = (
            "clients there may be failing: compare the node's routes, tunnels and firewall rules "
            "with those of a working node, or move the clients' pods to other nodes"
        )
        clusters = tuple(dict.fromkeys(path.cluster for path in paths))
        yield Problem("node_without_route", message, cure, clusters=clusters, nodes=nodes)


def _clusters(failing: Sequence[Path], views: Mapping[Path, NodeViews]) -> str:
    """Name the clusters, with the address family where the other one has no such finding."""
    partly = {path.cluster for path in views if path not in failing}
    labels = (f"{name} over {family}" if name in partly else name for name, family in failing)
    names = list(dict.fromkeys(labels))
    return f"cluster{'s' if len(names) > 1 else ''} {listed(names, _NAMES)}"
