"""Finds the services whose clients in this cluster stay on an evacuated cluster.

The result agrees with ``drain --evacuate``, which predicts every service's routes. A status is
polled too often for that, so it reads the recorded routes, and predicts only where those mislead.
"""

from clusters.model import ServiceKey
from clusters.names import derived_name
from clusters.runtime.fairness import names_in_turns
from replicator.agent.import_pipeline import ImportPipeline
from replicator.failover.controllers.client_routes import has_clients
from replicator.failover.routing.model import Output, Summary
from replicator.formats.impact import EVACUATE, WhatIf
from replicator.formats.routing import Restriction, ServiceSample
from replicator.gossip.origins.decisions import DRAIN, DRAINED_LAST, subject_of
from replicator.reports.views.drain_obstacles import is_shadowed
from replicator.reports.views.drains import DrainViews
from replicator.reports.views.routing_report import MAX_NAMES


def staying_services(drains: DrainViews, evacuation: Restriction) -> ServiceSample:
    """Return the services whose clients an evacuation has not moved. Members stay by design."""
    cluster = evacuation["cluster"]
    service = evacuation["service"]
    what = WhatIf(cluster, EVACUATE, service or "", evacuation["setting"] == DRAINED_LAST)
    keys = drains.decisions.services_of(subject_of(DRAIN, cluster, service))
    staying = [key for key in keys if _stays(drains, what, key)]
    return {"count": len(staying), "names": names_in_turns(staying)[:MAX_NAMES]}


def _stays(drains: DrainViews, what: WhatIf, key: ServiceKey) -> bool:
    imports = drains.imports
    routes = imports.router.summaries.get(key, {})
    if any(what.cluster in route.members for route in routes.values()):
        # Members are always in use. Only a prediction shows whether their clients have others.
        return drains.leaves_clients(what, key)
    if any(_uses(imports, key, output, route, what.cluster) for output, route in routes.items()):
        return True
    return _may_bypass_route(imports, key) and drains.leaves_clients(what, key)


def _uses(
    imports: ImportPipeline, key: ServiceKey, output: Output, route: Summary, cluster: str
) -> bool:
    if is_shadowed(imports, key, output):
        # The clients have not followed the route away from the cluster.
        return cluster in route.active or cluster in route.causes
    waiting = imports.writer.waiting if imports.writer else ()
    return cluster in route.active and has_clients(imports.planner, waiting, key, output)


def _may_bypass_route(imports: ImportPipeline, key: ServiceKey) -> bool:
    """Whether clients could be using endpoints that the route has turned off."""
    target = imports.inventory.target
    if target is None:
        return False
    service = imports.inventory.source.local(key).global_service
    if service is not None and service.remarks:
        return True
    if imports.writer is not None and imports.writer.blocked(key):
        return True
    derived = ServiceKey(key.namespace, derived_name(key))
    return bool(target.unmanaged(key) or target.unmanaged(derived))
