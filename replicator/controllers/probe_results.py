"""Indexes the verdicts on one cluster by the services whose routes they affect."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace

from clusters.model import ServiceKey
from replicator.routing.model import (
    HEALTHY,
    Cause,
    Condition,
    DataPath,
    Verdict,
    VerdictScope,
)

_CLUSTER = VerdictScope()


class ProbeResults:
    """The routing conditions that follow from a :class:`DataPath`."""

    def __init__(self, path: DataPath) -> None:
        verdicts = defaultdict[ServiceKey | None, dict[VerdictScope, Verdict]](dict)
        for scope, verdict in path.verdicts.items():
            verdicts[scope.service][scope] = verdict
        aside, loss = path.set_aside, path.loss
        zones = {scope: one for scope, one in verdicts[None].items() if scope in aside}
        recovering = {scope for scope, one in zones.items() if one.recovering}
        self.common = Condition(
            unreachable=_CLUSTER in aside,
            unreachable_zones=frozenset(scope.zone for scope in zones),
            recovering=frozenset({_CLUSTER, *recovering} if path.recovering else recovering),
            lossy=loss.severe and not loss.services,
            responsive=path.cause is Cause.REFUSED or path.recovering,
            doubted=path.cause is Cause.NO_ANSWER,
        )
        """The condition of a service that has no verdict of its own."""
        self.services = {
            key: self._of_service(found, aside) for key, found in verdicts.items() if key
        }
        for key in loss.services if loss.severe else ():
            self.services[key] = replace(self.of(key), lossy=True)

    def _of_service(
        self, verdicts: dict[VerdictScope, Verdict], aside: frozenset[VerdictScope]
    ) -> Condition:
        acting = aside.intersection(verdicts)
        recovering = {scope for scope in acting if verdicts[scope].recovering}
        return replace(
            self.common,
            service_unreachable=any(not scope.address for scope in acting),
            unreachable_addresses=frozenset(scope.address for scope in acting if scope.address),
            recovering=self.common.recovering | recovering,
            doubted=self.common.doubted or len(acting) < len(verdicts),
        )

    @property
    def healthy(self) -> bool:
        """Whether no route is affected."""
        return self.common == HEALTHY and not self.services

    def of(self, key: ServiceKey) -> Condition:
        """Return a service's condition as far as probes determine it."""
        return self.services.get(key, self.common)

    @property
    def acts(self) -> bool:
        """Whether anything is set aside, and not merely doubted."""
        conditions = (self.common, *self.services.values())
        return any(replace(one, doubted=False) != HEALTHY for one in conditions)

    def differing(self, other: ProbeResults) -> set[ServiceKey] | None:
        """Return the services that the other results treat differently; None for all."""
        if self.common != other.common:
            return None
        return {key for key in (*self.services, *other.services) if self.of(key) != other.of(key)}


NO_RESULTS = ProbeResults(DataPath())
