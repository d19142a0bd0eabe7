"""Indexes the verdicts on one cluster by the services whose routes they affect."""

from collections import defaultdict
from dataclasses import replace

from clusters.model import ServiceKey
from replicator.failover.routing.model import (
    NO_FAULTS,
    Cause,
    DataPath,
    Probed,
    Verdict,
    VerdictScope,
)

_CLUSTER = VerdictScope()


class ProbeResults:
    """What a :class:`DataPath` means for each service."""

    def __init__(self, path: DataPath) -> None:
        self.path = path
        self._aside = path.set_aside
        loss = path.loss
        self._verdicts = defaultdict[ServiceKey | None, dict[VerdictScope, Verdict]](dict)
        for scope, verdict in path.verdicts.items():
            self._verdicts[scope.service][scope] = verdict
        self._survivors = defaultdict[ServiceKey | None, set[str]](set)
        for scope in path.survivors:
            self._survivors[scope.service].add(scope.address)
        self._lossy = frozenset(loss.services if loss.severe else ())
        places = {
            scope: verdict
            for scope, verdict in self._verdicts.pop(None, {}).items()
            if scope in self._aside
        }
        recovering = {scope for scope, verdict in places.items() if verdict.recovering}
        lossy = loss.severe and not loss.services
        self.common = Probed(
            unreachable=_CLUSTER in self._aside,
            unreachable_zones=frozenset(scope.zone for scope in places if scope.kind == "zone"),
            unreachable_nodes=frozenset(scope.node for scope in places if scope.node),
            recovering=frozenset({_CLUSTER, *recovering} if path.recovering else recovering),
            unchecked=frozenset(scope for scope in path.unchecked if scope.service is None),
            lossy=lossy,
            loss_percent=loss.highest if lossy else 0,
            responsive=path.cause is Cause.REFUSED or path.recovering,
            doubted=path.cause is Cause.NO_ANSWER,
            unanswered=path.unanswered,
        )
        """The results of a service that has no verdict of its own."""

    @property
    def healthy(self) -> bool:
        """Whether no route is affected."""
        path = self.path
        has_faulty_parts = self._verdicts or self._lossy or path.congested or path.never_answered
        return self.common == NO_FAULTS and not has_faulty_parts

    @property
    def acts(self) -> bool:
        """Whether anything is set aside, and not merely doubted."""
        return bool(self._aside or self.path.never_answered) or self.path.loss.severe

    def of(self, key: ServiceKey) -> Probed:
        """Return the results that cover a service."""
        common = self.common
        verdicts = self._verdicts.get(key, {})
        lossy = key in self._lossy
        congested = key in self.path.congested
        if key in self._survivors:
            common = replace(common, survivors=frozenset(self._survivors[key]))
        if not verdicts and not lossy and not congested:
            return common
        acting = self._aside.intersection(verdicts)
        # The parts of a recovering place cannot be checked for a service that blocks probes.
        verified = all(verdict.unreachable for verdict in verdicts.values())
        unchecked = common.unchecked if verified else common.recovering
        doubts = verdicts.keys() - acting
        only_ports_fail = not common.doubted and all(scope.port for scope in doubts)
        failing_ports = {(scope.family, scope.port) for scope in doubts if only_ports_fail}
        return replace(
            common,
            service_unreachable=any(not scope.address for scope in acting),
            unreachable_addresses=frozenset(scope.address for scope in acting if scope.address),
            recovering=common.recovering
            | {scope for scope in acting if verdicts[scope].recovering},
            lossy=common.lossy or lossy,
            loss_percent=self.path.loss.highest if lossy else common.loss_percent,
            congested=congested,
            unchecked=unchecked | (acting & self.path.unchecked),
            doubted=common.doubted or bool(doubts),
            failing_ports=frozenset(failing_ports),
        )

    def differing_nodes(self, other: ProbeResults) -> set[str]:
        """Return the nodes that the other results treat differently."""
        ours, theirs = self.common, other.common
        scopes = (ours.recovering ^ theirs.recovering) | (ours.unchecked ^ theirs.unchecked)
        recovering = {scope.node for scope in scopes if scope.node}
        return recovering | (ours.unreachable_nodes ^ theirs.unreachable_nodes)

    def differing(self, other: ProbeResults) -> set[ServiceKey] | None:
        """Return the services that the other results treat differently; None for all.

        Verdicts on nodes do not count; see :meth:`differing_nodes`.
        """
        if _without_nodes(self.common) != _without_nodes(other.common):
            return None
        ours, theirs = self._verdicts, other._verdicts
        changed = {key for key in (*ours, *theirs) if key and ours.get(key) != theirs.get(key)}
        changed |= {
            scope.service for scope in self.path.unchecked ^ other.path.unchecked if scope.service
        }
        changed |= {
            scope.service for scope in self.path.survivors ^ other.path.survivors if scope.service
        }
        changed |= self._lossy | other._lossy | (self.path.congested ^ other.path.congested)
        differing = {
            key for key in changed if _without_nodes(self.of(key)) != _without_nodes(other.of(key))
        }
        differing |= self.path.never_answered ^ other.path.never_answered
        return differing | (self.path.refusing ^ other.path.refusing)


def _without_nodes(probed: Probed) -> Probed:
    return replace(
        probed,
        unreachable_nodes=frozenset(),
        recovering=frozenset(scope for scope in probed.recovering if not scope.node),
        unchecked=frozenset(scope for scope in probed.unchecked if not scope.node),
    )


NO_RESULTS = ProbeResults(DataPath())
