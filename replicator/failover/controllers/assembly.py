"""Connects an inventory, a renderer and a planner, for the agent and for all that imitates it."""

from collections.abc import Callable, Sequence

from clusters.base import Cluster
from clusters.model import Manifest, ServiceKey
from clusters.runtime.clock import Clock
from clusters.runtime.defects import Defects
from clusters.runtime.work_queue import WorkQueue
from replicator.failover.controllers.inventory import Inventory, InventorySettings
from replicator.failover.controllers.own_slices import OwnSlices
from replicator.failover.controllers.remote_view import RemoteView
from replicator.failover.controllers.renderers import ObjectRenderer, Renderer
from replicator.failover.controllers.service_planner import ServicePlanner
from replicator.failover.controllers.shadow import Shadow


def _nothing_owned(key: ServiceKey) -> Sequence[Manifest]:
    """Return our objects in an agent without a target."""
    del key
    return ()


def build_planner(  # noqa: PLR0913 - injected dependencies
    settings: InventorySettings,
    clusters: tuple[Cluster, Cluster | None],
    remote_view: RemoteView,
    clock: Clock,
    *,
    defects: Defects,
    queue: WorkQueue[ServiceKey] | None = None,
    slices: OwnSlices | None = None,
    restored: Callable[[], bool] = lambda: True,
    shadow: Callable[[Renderer], Shadow] | None = None,
    inventory_type: type[Inventory] = Inventory,
) -> ServicePlanner:
    """Return the planner for a source and a target. It has the inventory and the router.

    ``defects`` contains errors in an agent; other callers pass ``Uncontained``, which raises them.
    ``queue`` is the plan writer's. In shadow mode, ``shadow`` wraps the renderer.
    """
    _, target = clusters
    renderer: Renderer = ObjectRenderer(
        settings.namespaces, clock.wall_ns, remote_view.member, files=settings.files
    )
    owned = _nothing_owned if target is None else target.owned
    if shadow is not None:
        renderer = shadow(renderer)
        owned = renderer.owned
    slices = OwnSlices(settings.allowed) if slices is None else slices
    queue = WorkQueue(clock) if queue is None else queue
    inventory = inventory_type(
        settings, clusters, remote_view, clock, slices=slices, owned=owned, defects=defects
    )
    return ServicePlanner(inventory, queue, clock, renderer=renderer, restored=restored)
