"""Finds the services whose members keep their DNS names, for the status document."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field

from clusters.model import ServiceKey
from replicator.routing.model import Summary


@dataclass(slots=True)
class ClusterMembers:
    """The fields of :class:`~replicator.formats.routing.Members` for one cluster."""

    services: set[ServiceKey] = field(default_factory=set)
    failing: set[ServiceKey] = field(default_factory=set)
    lost: set[ServiceKey] = field(default_factory=set)
    pods: set[str] = field(default_factory=set)
    only: bool = True


def members_by_cluster(routes: Iterable[tuple[ServiceKey, Summary]]) -> dict[str, ClusterMembers]:
    """Return the clusters that have members, sorted."""
    members = defaultdict[str, ClusterMembers](ClusterMembers)
    for key, summary in routes:
        for name in summary.active:
            if name in summary.members:
                members[name].services.add(key)
            else:
                members[name].only = False
        for name in summary.failing_members:
            members[name].services.add(key)
            members[name].failing.add(key)
        for name in summary.lost_members:
            members[name].lost.add(key)
        for name, hostname in summary.dead_members:
            if name not in summary.lost_members:
                members[name].pods.add(f"{key.namespace}/{hostname}")
    return {name: members[name] for name in sorted(members) if members[name].services}
