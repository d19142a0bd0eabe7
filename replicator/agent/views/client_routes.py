"""Decides which of a service's recorded routes have clients."""

from __future__ import annotations

from collections.abc import Container, Mapping

from clusters.model import ServiceKey
from replicator.controllers.service_planner import ServicePlanner
from replicator.routing.model import Output, Summary


def routes_with_clients(
    planner: ServicePlanner, waiting: Container[ServiceKey], key: ServiceKey
) -> Mapping[Output, Summary]:
    """Return the routes of a service that are written, or that a client has requested.

    Nothing is written in shadow mode, or for a service that is ``waiting`` for its namespace.
    The clients of another controller's ServiceImport do not follow our route either.
    """
    routes = planner.router.summaries.get(key, {})
    if planner.renderer.writes(key) and key not in waiting:
        if key in planner.foreign_imports:
            return {output: route for output, route in routes.items() if output != Output.IMPORT}
        return routes
    return {output: route for output, route in routes.items() if output.is_pulled}
