"""Sets up a routed region, and reads its closings and findings."""

from types import SimpleNamespace

from replicator.failover.routing.closing import usable_backends, verdicts
from replicator.failover.routing.decide import route
from replicator.failover.routing.model import (
    Output,
)
from replicator.reports.diagnosis.findings import assess
from replicator.reports.views.routing_report import RoutingReport
from tests.clusters.makers import CART, object_of
from tests.support.writer_harness import WriterHarness

WEST, NORTH = {"10.2.0.1", "10.2.0.2"}, {"10.3.0.1", "10.3.0.2"}
DELAY = {"close_connections_after": "0s"}


def proxied(region, seconds=0.0):
    region.settle(seconds)
    return region.proxied()


def report_of(region):
    region.settle()
    return RoutingReport(region.planner, SimpleNamespace(holding={}), region.clock)


def findings(region):
    return {one.code: one for one in assess({"routing": report_of(region).status()})}


def closings(region, cluster, output=Output.GLOBAL):
    inputs, _ = region.router.inputs.of(region.router.read(CART), output)
    result = route(inputs)
    found = verdicts(inputs, result, usable_backends(inputs, result))
    return {backend.address: one for backend, one in found[cluster].items()}


def with_backend(region, zones, **values):
    spec = {"selector": {"app": "cart"}, "ports": [{"name": "http", "port": 80}]}
    region.store.put(object_of("Service", "cart-pods", spec=spec))
    region.service({"selector": None}, backend="cart-pods", **values)
    region.pods(len(zones), "cart-pods", zones=zones)


async def restarted(harness: WriterHarness) -> WriterHarness:
    """Return a restarted agent that has fjord in its journal but no heartbeat from it."""
    successor = WriterHarness(cluster=harness.cluster, stored=("fjord",))
    successor.known.clear()
    successor.fresh_at = {"fjord": None}
    return successor
