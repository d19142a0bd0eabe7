"""Counts a service's ready endpoints for each port and address family that clients use.

The counts come from :attr:`~clusters.model.Endpoints.census`, so the cost does not depend on the
number of endpoints.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

from clusters.model import Endpoints, PortSet
from replicator.failover.routing.model import HEALTHY, Inputs, Place
from replicator.failover.routing.weights import share
from replicator.gossip.origins.decisions import FULL_WEIGHT


class Group(NamedTuple):
    """Identifies a cluster's endpoints with one IP family and port set, routed as a unit."""

    cluster: str
    family: str
    ports: PortSet

    @property
    def place(self) -> Place:
        """Its cluster and family."""
        return Place(self.cluster, self.family)


@dataclass(slots=True)
class Demand:
    """A port and IP family that clients use, and the endpoints that can serve it."""

    family: str
    """Empty if clients mix the families."""
    port: tuple[str, ...]
    """The port's name and protocol; empty for all ports."""
    by_cluster: dict[str, dict[Group, None]] = field(default_factory=dict)
    """The groups that serve the port. Sets and dicts reuse the hashes of a dict's keys, whereas
    hashing a group again for each of its ports would cost the square of their number.
    """
    ready: dict[str, int] = field(default_factory=dict)
    """Ready endpoints by cluster, after weights. A dual-stack pod counts once."""
    ready_by_family: dict[Place, int] = field(default_factory=dict)

    @property
    def key(self) -> tuple[str, ...]:
        """Identifies the demand."""
        return (self.family, *self.port)

    @property
    def groups(self) -> Iterator[Group]:
        """The groups that serve the port, in all clusters."""
        return chain.from_iterable(self.by_cluster.values())

    def add_groups_to(self, chosen: set[Group], clusters: set[str]) -> None:
        """Add the groups that serve the port in these clusters to ``chosen``."""
        for name, groups in self.by_cluster.items():
            if name in clusters:
                chosen.update(groups)

    def add(self, hashed: dict[Group, None], ready: int) -> None:
        """Record the one group in ``hashed``, of whose endpoints ``ready`` are ready."""
        [group] = hashed
        self.by_cluster.setdefault(group.cluster, {}).update(hashed)
        if ready:
            place = group.place
            self.ready_by_family[place] = total = self.ready_by_family.get(place, 0) + ready
            self.ready[group.cluster] = max(total, self.ready.get(group.cluster, 0))


def groups_of(inputs: Inputs) -> dict[Group, int]:
    """Count a service's ready endpoints by cluster, IP family and ports, scaled by weight."""
    groups: dict[Group, int] = {}
    for cluster, endpoints in inputs.endpoints.items():
        # A cluster with weight 0 is only used as a last resort, and then in full.
        weight = inputs.conditions.get(cluster, HEALTHY).weight or FULL_WEIGHT
        for (ports, family, ready), count in endpoints.census.items():
            if ready:
                groups[Group(cluster, family, ports)] = share(count, weight)
            else:
                groups.setdefault(Group(cluster, family, ports), 0)
    return groups


def demands_of(inputs: Inputs, groups: dict[Group, int]) -> tuple[list[Demand], list[Group]]:
    """List each port and IP family that clients use, with the endpoints that can serve it.

    ``groups`` counts ready endpoints by cluster, family and ports. The second result has the
    entries whose family or ports no client uses.
    """
    demands: dict[tuple[str, tuple[str, ...]], Demand] = {}
    unused = []
    # Groups without a port list serve every port, so they are added once the ports are known.
    for group, ready in sorted(groups.items(), key=lambda item: item[0].ports is None):
        family = "" if inputs.mixes_families else group.family
        served: Collection[tuple[str, ...]]
        if inputs.families and group.family not in inputs.families:
            if inputs.mixes_families:
                continue  # These clients would connect to it, so it must stay off.
            served = []
        elif group.ports is None:
            served = [demand.port for demand in demands.values() if demand.family == family] or [()]
        else:
            ports = {(port.name, port.protocol) for port in group.ports}
            served = ports & inputs.ports if inputs.ports else ports
        hashed = {group: None}
        for port in served:
            if (family, port) not in demands:
                demands[family, port] = Demand(family, port)
            demands[family, port].add(hashed, ready)
        if not served:
            unused.append(group)
    return list(demands.values()), unused


def ready_by_family(endpoints: Endpoints) -> Counter[str]:
    """Count the ready endpoints in each IP family that has any."""
    counts = Counter[str]()
    for (_, family, ready), count in endpoints.census.items():
        if ready:
            counts[family] += count
    return counts


def ready_pods(endpoints: Endpoints) -> int:
    """Count one cluster's ready endpoints, and a dual-stack pod only once."""
    return max(ready_by_family(endpoints).values(), default=0)


def providers_of(inputs: Inputs, demands: list[Demand]) -> tuple[tuple[str, ...], ...]:
    """Return the clusters with ready endpoints for each port and IP family that clients use.

    The result is empty without a Service, because it is then unknown what clients use.
    """
    return (
        tuple({tuple(demand.ready) for demand in demands})
        if inputs.ports or inputs.families
        else ()
    )
