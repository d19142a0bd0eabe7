"""Finds the address families and ports of a service that have no endpoint, now or after a failover.

Each family and port is routed on its own, so a route can look ordinary while some clients fail.
"""

from collections.abc import Iterable
from math import inf

from clusters.model import Remark, ServiceKey
from clusters.multicluster.service_import import import_families
from clusters.runtime.clock import pop_due
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.routing.model import Output, Route
from replicator.failover.routing.uses import ANY_USE, Use, named_uses, served_uses

UNSERVED = "SomeClientsHaveNoEndpoints"
UNPROTECTED = "SomeClientsCannotFailOver"
_SETTLE_SECONDS = 3.0
"""Each family has its own EndpointSlices, so a pod's addresses do not change at the same time."""


class CoverageGaps:
    """Reports the gaps that have lasted."""

    def __init__(self) -> None:
        self._since: dict[ServiceKey, dict[tuple[Output, Remark], float]] = {}
        self._due: dict[ServiceKey, float] = {}

    def due(self, now: float) -> list[ServiceKey]:
        """Return the services that have a gap to report by now."""
        return pop_due(self._due, now)

    def warnings(
        self, view: ServiceView, routes: Iterable[tuple[Output, Route]], now: float
    ) -> dict[Output, Remark]:
        """Return the warning of each output that has one."""
        before = self._since.pop(view.key, {})
        lasting = dict[Output, Remark]()
        for output, route in routes:
            if (gap := _gap(uses_of(view, output), route)) is None:
                continue
            since = before.get((output, gap), now)
            self._since.setdefault(view.key, {})[output, gap] = since
            if now >= (due := since + _SETTLE_SECONDS):
                lasting[output] = gap
            else:
                self._due[view.key] = min(due, self._due.get(view.key, inf))
        return lasting


def uses_of(view: ServiceView, output: Output) -> set[Use]:
    """Return what clients can connect to. The families of a headless service promise nothing."""
    service = view.local.global_service
    imported = view.imported
    if output is Output.GLOBAL and service is not None:
        families = () if service.headless else service.families
        ports = service.ports
    elif output is Output.IMPORT and imported is not None and imported.effective is not None:
        families = () if imported.headless else import_families(imported.spec)
        ports = imported.effective.ports or ()
    else:
        return {ANY_USE}
    names: list[tuple[str, str] | None] = [(port.name, port.protocol) for port in ports]
    return {(family, name) for family in families or [""] for name in names or [None]}


def _gap(uses: set[Use], route: Route) -> Remark | None:
    """Compare the uses with each other. If none is served, the route itself shows that."""
    if len(uses) <= 1:
        return None
    served = served_uses(uses, (part.endpoints for part in route.clusters.values()))
    if served and served != uses:
        return Remark(
            UNSERVED,
            f"Clients of {named_uses(uses - served, uses)} have no ready endpoint, although the "
            "other clients have one. Start pods that serve them, here or in a cluster that is "
            "usable.",
        )
    permitted = (
        cluster
        for cluster in route.clusters
        if cluster != route.local and route.policy.failover.permits(cluster)
    )
    remote = served_uses(uses, (route.clusters[name].published for name in permitted))
    if served and remote and remote != uses:
        return Remark(
            UNPROTECTED,
            f"Clients of {named_uses(uses - remote, uses)} cannot fail over, because no other "
            "cluster has a ready endpoint for them. Use the same address families and port names "
            "in every cluster.",
        )
    return None
