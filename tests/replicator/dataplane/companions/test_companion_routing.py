"""Node endpoints in the importing cluster's routes, and the cost of exporting them."""

import sys

import pytest

from clusters.model import Port
from replicator.failover.controllers.probe_source import ProbeSource
from replicator.failover.routing.model import Output
from replicator.formats.impact import WhatIf
from replicator.gossip.origins import decisions
from tests.support.companion_harness import COMPANION, CONDITIONS, node, running_clusters
from tests.support.replica_mesh import CART

pytestmark = pytest.mark.asyncio


async def test_probes_xds_impact_and_drains_use_the_node_endpoints():
    async with running_clusters("east", "west") as harness:
        east, west = (site.start(advertise="nodes") for site in harness.sites.values())
        east.api.put_node(node("n1", "172.18.1.1", zone="a"))
        for site in (east, west):
            site.api.service(affinity="none")
        await harness.run(5)
        router, ports = west.imports.router, (Port("http", east.api.node_ports()["http"]),)
        [target] = ProbeSource(router).probeable("east", CART)
        assert (target.address, target.ports, target.zone) == ("172.18.1.1", ports, "a")
        route = router.route(CART, Output.XDS)
        found = {
            name: [one.address for one in part.endpoints] for name, part in route.clusters.items()
        }
        assert found == {"east": ["172.18.1.1"], "west": [west.first_pod]}
        rows = west.views.impact(WhatIf("east"), "")["items"]
        assert {(row["effect"], *row["after"]) for row in rows} == {("moved", "west")}
        west.decide(decisions.DRAIN, east, decisions.DRAINED)
        await harness.run(1)
        [written] = west.api.owned(CART)
        assert not written["endpoints"][0]["conditions"]["ready"]


def put_slices(site, start, first="ready"):
    """Write the Service's and the companion's slice for 100 pods, ten to a node."""
    for service in ("cart", COMPANION):
        entries = [
            {
                "addresses": [f"10.1.{n // 250}.{n % 250 + 1}"],
                "nodeName": f"n{n // 10 if n else 'solo'}",
                "conditions": CONDITIONS[first if n == start else "ready"],
            }
            for n in range(start, start + 100)
        ]
        labels = site.api.get(service)["metadata"].get("labels", {})
        labels = labels | {"kubernetes.io/service-name": service}
        metadata = {"namespace": "shop", "name": f"{service}-{start}", "labels": labels}
        body = {"addressType": "IPv4", "ports": [{"name": "http", "port": 8080}]}
        site.api.put({"kind": "EndpointSlice", "metadata": metadata, "endpoints": entries, **body})


async def calls_to_export_one_changed_pod(pods):
    async with running_clusters("east") as harness:
        east = harness.sites["east"].start(advertise="nodes")
        east.api.controller_runs = False
        for n, name in enumerate(["solo", *range(pods // 10)]):
            east.api.put_node(node(f"n{name}", f"172.19.{n // 250}.{n % 250 + 1}"))
        east.api.service()
        await harness.run(1)
        for start in range(0, pods, 100):
            put_slices(east, start)
        await harness.run(3)
        exporter, calls, former = east.local.exporter, [], sys.getprofile()
        before = exporter.changes
        sys.setprofile(lambda _, event, __: calls.append(event))
        try:
            put_slices(east, 0, "unready")
            exporter.reconcile(CART)
        finally:
            sys.setprofile(former)
        assert exporter.changes == before + 1
        return calls.count("call") + calls.count("c_call")


async def test_exporting_one_changed_pod_of_5000_costs_about_as_much_as_one_of_500():
    small, large = [await calls_to_export_one_changed_pod(pods) for pods in (500, 5000)]
    assert large <= 1.1 * small  # The catalog looks at each slice once.
