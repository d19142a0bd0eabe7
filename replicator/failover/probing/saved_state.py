"""Saves and restores the probe results that the checkpoint passes to the next leader."""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace

from clusters.model import ServiceKey
from clusters.runtime.fairness import in_turns
from replicator.failover.probing.eligibility import Eligibility
from replicator.failover.probing.groups import Group, Place, Service
from replicator.failover.probing.levels import NODE, PORT
from replicator.failover.probing.recovery import Status
from replicator.failover.probing.table import Table
from replicator.failover.routing.model import (
    DETAILS,
    Cause,
    DataPath,
    Reachability,
    Verdict,
    VerdictScope,
)

ACCEPTED = Verdict(Reachability.REACHABLE)
"""The saved verdict of a scope that has accepted a probe and has had no outage."""
SAVED_ENTRIES = 4000
"""The most ports, services and endpoints of a cluster in the checkpoint."""
_FAULT_COST = 0.1
"""Faults matter more than working ports, but one namespace's faults must not take all entries."""


@dataclass(frozen=True, slots=True)
class PathState:
    """The probe results for one cluster that a new leader needs in order to continue."""

    path: DataPath = field(default_factory=DataPath)
    """The verdict on the cluster, without those on its parts."""
    outages: int = 0
    """The length of the latest series of closely spaced outages."""
    verdicts: Mapping[VerdictScope, Verdict] = field(default_factory=dict)
    """The zones and ports that have accepted a probe, and the parts that are set aside."""
    corroborated: frozenset[VerdictScope] = frozenset()
    """The cluster and zones that are set aside after an outage with two independent witnesses."""

    @property
    def zones(self) -> dict[str, Verdict]:
        """The saved reachability of each zone, by name."""
        return {scope.zone: verdict for scope, verdict in self.verdicts.items() if scope.zone}

    @property
    def services(self) -> set[ServiceKey]:
        """The services that have saved results."""
        named = {scope.service for scope in self.verdicts if scope.service}
        return named | self.path.congested | self.path.never_answered | self.path.outdated

    def without(self, services: AbstractSet[ServiceKey]) -> PathState:
        """Return this state without the results of some services."""
        if not services:
            return self
        return replace(
            self,
            path=replace(
                self.path,
                congested=self.path.congested - services,
                never_answered=self.path.never_answered - services,
                outdated=self.path.outdated - services,
                refusing=self.path.refusing - services,
            ),
            verdicts={
                scope: verdict
                for scope, verdict in self.verdicts.items()
                if scope.service not in services
            },
        )


UNANSWERED = PathState(
    DataPath(detail=DETAILS[Cause.NO_ANSWER], cause=Cause.NO_ANSWER, unanswered=True)
)
"""The state of a cluster that a previous leader has probed in vain."""


def capture(table: Table, path: DataPath) -> PathState:
    """Return one cluster's probe results to save for the next leader.

    Outages that moved no traffic are left out, because they tell a leader on another node nothing.
    """
    nodes = (node for node in table.nodes.values() if node.status.avoided)
    places = (*(zone for zone in table.zones.values() if zone.ever_accepted), *nodes)
    verdicts = {place.scope: _saved(place) for place in places}
    verdicts |= _within_limit(
        {key: dict(_entries(service)) for key, service in table.services.items()}
    )
    wide = (table.cluster, *table.zones.values())
    corroborated = frozenset(
        place.scope for place in wide if place.status.avoided and place.corroborated
    )
    return PathState(path, table.cluster.status.outages, verdicts, corroborated)


def _within_limit(
    services: Mapping[ServiceKey, Mapping[VerdictScope, Verdict]],
) -> dict[VerdictScope, Verdict]:
    """Return the entries of whole services. Namespaces take turns, each with its faults first.

    Half of the entries go to faults before any working port is saved.
    """
    working = {
        key
        for key, verdicts in services.items()
        if all(verdict is ACCEPTED for verdict in verdicts.values())
    }

    def cost(key: ServiceKey) -> float:
        return len(services[key]) * (1 if key in working else _FAULT_COST)

    chosen: dict[VerdictScope, Verdict] = {}
    order = in_turns(sorted(services, key=working.__contains__), lambda key: key.namespace, cost)
    faulty = [key for key in order if key not in working]
    for keys, limit in ((faulty, SAVED_ENTRIES // 2), (order, SAVED_ENTRIES)):
        for key in keys:
            if len(chosen) + len(services[key]) <= limit:
                chosen |= services[key]
    return chosen


def _entries(service: Service) -> Iterator[tuple[VerdictScope, Verdict]]:
    ports = [port for port in service.ports.values() if port.ever_accepted]
    if ports and service.status.avoided:
        yield service.scope, _saved(service)
        yield from ((port.scope, ACCEPTED) for port in ports)
    else:
        yield from ((port.scope, _saved(port)) for port in ports)
    yield from (
        (endpoint.scope, _saved(endpoint))
        for endpoint in service.endpoints.values()
        if endpoint.status.avoided
    )


def _saved(group: Group) -> Verdict:
    status = group.status
    if status.avoided:
        return replace(status.verdict, recovering=False)
    if status.outages and group.level is not PORT:
        return Verdict(Reachability.REACHABLE, status.since_ns, status.outages)
    return ACCEPTED


def restore(table: Table, state: PathState, eligibility: Eligibility) -> None:
    """Load the probe results that a previous leader saved into ``table``."""
    cluster = Verdict(state.path.state, state.path.since_ns, state.outages)
    for scope, verdict in {VerdictScope(): cluster, **state.verdicts}.items():
        group = table.group(scope)
        group.ever_accepted = True
        group.status = Status.restored(verdict)
        table.activate(group)
        if isinstance(group, Place):
            group.corroborated = group.level is NODE or scope in state.corroborated
            group.localized = group is not table.cluster
        if verdict.unreachable and group is not table.cluster and eligibility.may_mark_down(group):
            table.report(group, group.status.verdict)
    table.cluster.ever_accepted = (
        bool(state.verdicts) or cluster.state is not Reachability.UNVERIFIED
    )
