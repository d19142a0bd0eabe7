"""Decides which of a service's recorded routes have clients."""

from collections.abc import Container, Mapping

from clusters.model import ServiceKey
from replicator.failover.controllers.service_planner import ServicePlanner
from replicator.failover.routing.model import Output, Summary


def has_clients(
    planner: ServicePlanner, waiting: Container[ServiceKey], key: ServiceKey, output: Output
) -> bool:
    """Whether a route is written, or a client has requested it.

    Nothing is written in shadow mode, or for a service that is ``waiting`` for its namespace.
    The clients of another controller's ServiceImport do not follow our route either.
    """
    if output.is_pulled:
        return True
    is_foreign = output is Output.IMPORT and key in planner.foreign_imports
    return planner.renderer.writes(key) and key not in waiting and not is_foreign


def routes_with_clients(
    planner: ServicePlanner, waiting: Container[ServiceKey], key: ServiceKey
) -> Mapping[Output, Summary]:
    """Return the recorded routes of a service for which :func:`has_clients` holds."""
    routes = planner.router.summaries.get(key, {})
    return {
        output: route
        for output, route in routes.items()
        if has_clients(planner, waiting, key, output)
    }
