"""Finds the address families and ports of a service that have no endpoint, now or after a failover.

Each family and port is routed on its own, so a route can look ordinary while some clients fail.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from math import inf

from clusters.model import Endpoints, Remark, ServiceKey
from replicator.controllers.service_view import ServiceView
from replicator.routing.model import Output, Route

UNSERVED, UNPROTECTED = "SomeClientsHaveNoEndpoints", "SomeClientsCannotFailOver"
_SETTLE_SECONDS = 3.0
"""Each family has its own EndpointSlices, so a pod's addresses do not change at the same time."""
_NAMED = 5
_Use = tuple[str, tuple[str, str] | None]
"""An address family and a port's name and protocol. An empty family or no port stands for any."""


class CoverageGaps:
    """Reports the gaps that have lasted."""

    def __init__(self) -> None:
        self._since: dict[ServiceKey, dict[tuple[Output, Remark], float]] = {}
        self._due: dict[ServiceKey, float] = {}

    def due(self, now: float) -> list[ServiceKey]:
        """Return the services that have a gap to report by now."""
        due = [key for key, at in self._due.items() if at <= now]
        for key in due:
            del self._due[key]
        return due

    def warnings(
        self, view: ServiceView, routes: Iterable[tuple[Output, Route]], now: float
    ) -> dict[Output, Remark]:
        """Return the warning of each output that has one."""
        before, lasting = self._since.pop(view.key, {}), dict[Output, Remark]()
        for output, route in routes:
            if (gap := _gap(_uses(view, output), route)) is None:
                continue
            since = before.get((output, gap), now)
            self._since.setdefault(view.key, {})[output, gap] = since
            if now >= (due := since + _SETTLE_SECONDS):
                lasting[output] = gap
            else:
                self._due[view.key] = min(due, self._due.get(view.key, inf))
        return lasting


def _uses(view: ServiceView, output: Output) -> set[_Use]:
    """Return what clients can connect to. The families of a headless service promise nothing."""
    service, imported = view.local.joined, view.imported
    if output is Output.GLOBAL and service is not None:
        families, ports = () if service.headless else service.families, service.ports
    elif output is Output.IMPORT and imported is not None and imported.effective is not None:
        families = () if imported.headless else tuple(imported.spec.get("ipFamilies") or ())
        ports = imported.effective.ports or ()
    else:
        return set()
    names: list[tuple[str, str] | None] = [(port.name, port.protocol) for port in ports]
    return {(family, name) for family in families or [""] for name in names or [None]}


def _served(uses: set[_Use], parts: Iterable[Endpoints]) -> set[_Use]:
    return {
        (family, name)
        for endpoints in parts
        for ports, own_family, ready in endpoints.census
        for family, name in (uses if ready else ())
        if family in {"", own_family}
        and (name is None or ports is None or any((p.name, p.protocol) == name for p in ports))
    }


def _gap(uses: set[_Use], route: Route) -> Remark | None:
    """Compare the uses with each other. If none is served, the route itself shows that."""
    if len(uses) <= 1:
        return None
    served = _served(uses, (part.endpoints for part in route.clusters.values()))
    if served and served != uses:
        return Remark(
            UNSERVED,
            f"Clients of {_named(uses - served, uses)} have no ready endpoint, although the other "
            "clients have one. Start pods that serve them, here or in a cluster that is usable.",
        )
    permitted = (n for n in route.clusters if n != route.local and route.policy.failover.permits(n))
    remote = _served(uses, (route.clusters[name].published for name in permitted))
    if served and remote and remote != uses:
        return Remark(
            UNPROTECTED,
            f"Clients of {_named(uses - remote, uses)} cannot fail over, because no other cluster "
            "has a ready endpoint for them. Use the same address families and port names in every "
            "cluster.",
        )
    return None


def _named(missing: Collection[_Use], uses: Collection[_Use]) -> str:
    """Name whole families and whole ports where possible."""
    served = set(uses).difference(missing)
    families, ports = {family for family, _ in served}, {port for _, port in served}
    names = set()
    for family, port in missing:
        if port is None or family not in families:
            names.add(family)
        else:
            over = f" over {family}" if port in ports else ""
            names.add(f"port {port[0] or '(unnamed)'}{over}")
    return ", ".join(sorted(names)[:_NAMED]) + (" and more" if len(names) > _NAMED else "")
