"""Remembers which endpoints a route has moved traffic away from.

A connection through a Service proves that the route once used its endpoint. A direct connection
does not: a replica or a scraper also dials pods that have always been on standby. A planned order
therefore closes direct connections only after a drain, or if the route was seen to use the pod.
Without a declared delay, other endpoints get no order at all, because most reserves are never used.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from replicator.dataplane.connections.backends import Decided
from replicator.dataplane.connections.former_writers import FormerWriters
from replicator.failover.controllers.router import Preview
from replicator.failover.routing.closing import Stay


@dataclass(slots=True)
class Moves:
    """The evidence for one output of a service."""

    routed: dict[str, int | None] = field(default_factory=dict)
    """The addresses that have had traffic, each with the end of its closing once that has begun."""
    drained: frozenset[str] = frozenset()
    """The drained clusters."""
    newly_drained: frozenset[str] = frozenset()
    writers: FormerWriters = field(default_factory=FormerWriters)
    has_pending: bool = False
    """An endpoint in a cluster that is out of use has had traffic, and no closing has ended."""

    def closing_began(self, addresses: frozenset[str], ends_ns: int) -> None:
        """Note that a planned order is due. A later order for the same move does not extend it."""
        for address in addresses & self.routed.keys():
            self.routed[address] = self.routed[address] or ends_ns

    def shift(self, step_ns: int) -> None:
        """Follow a jump of the wall clock."""
        self.routed = {address: end and end + step_ns for address, end in self.routed.items()}

    def follow(self, decided: Decided, preview: Preview, wall_ns: int) -> None:
        """Apply the current route, and forget the moves whose closing has ended."""
        before = self.routed
        self.routed = {}
        for (address, _), (_, verdict) in decided.items():
            if verdict is Stay.IN_USE:
                self.routed[address] = None
            elif address in before and ((end := before[address]) is None or wall_ns < end):
                self.routed.setdefault(address, end)
        route, inputs, _ = preview
        active = route.active
        self.has_pending = any(
            cluster not in active and backend.address in self.routed
            for backend, (cluster, _) in decided.items()
        )
        drained = frozenset(
            [name for name, condition in inputs.conditions.items() if condition.drained]
        )
        if inputs.only_cluster:
            drained = frozenset()  # A drain does not move the clients of a single writer.
        self.newly_drained = drained - self.drained
        self.drained = drained

    def add_used(self, addresses: Iterable[str]) -> None:
        """Accept other evidence that these endpoints have had traffic."""
        self.routed = dict.fromkeys(addresses) | self.routed

    def restore(self, address: str, cluster: str) -> None:
        """Accept a previous leader's running delay as evidence, unless a drain explains it."""
        if cluster not in self.drained:
            self.routed.setdefault(address, None)

    def has_left(self, address: str, cluster: str) -> bool:
        """Whether a drain, a weight or a failback is the reason why an endpoint is off."""
        return address in self.routed or cluster in self.drained

    def begins_now(self, address: str, cluster: str) -> bool:
        """Whether an endpoint on standby was just drained, so that its delay starts again."""
        return cluster in self.newly_drained and address not in self.routed
