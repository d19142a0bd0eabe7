"""Reads from the route history where connections that nobody has counted may remain."""

from heapq import nlargest

from clusters.model import ServiceKey
from replicator.failover.controllers.router import Router
from replicator.failover.routing.model import Output
from replicator.formats.connections import FormerRoute

_MOST_ROWS = 1000


def former_routes(router: Router, cluster: str, service: str) -> list[FormerRoute]:
    """Return the clusters that services have left, the latest first. An empty name selects all."""
    until: dict[tuple[str, str], int] = {}
    for key, history in router.history.changed().items():
        for (output, name), left_ns in history.left.items():
            is_selected = cluster in {"", name} and service in {"", str(key)}
            if is_selected and _may_have_connections(router, key, output, name):
                until[str(key), name] = max(left_ns, until.get((str(key), name), 0))
    return [
        {"service": name, "cluster": left, "until": str(until[name, left])}
        for name, left in nlargest(_MOST_ROWS, until, key=until.__getitem__)
    ]


def _may_have_connections(router: Router, key: ServiceKey, output: Output, cluster: str) -> bool:
    """UDP flows and xDS clients follow the route, and pods that are gone have no connections."""
    summary = router.summaries.get(key, {}).get(output)
    if summary is None or output is Output.XDS:
        return False
    if cluster in summary.emptied and cluster not in summary.unfit:
        return False
    return {port.protocol for port in router.inventory.read(key).declared_ports.own} != {"UDP"}
