"""A Service port that looks like SSH or MySQL is not probed, whatever its target port is."""

import pytest

from clusters.model import ExportedService
from replicator.failover.controllers.probe_source import ProbeSource
from replicator.failover.probing.ports import probed_numbers, skips_port
from tests.clusters.multicluster.import_store import export
from tests.support.companion_harness import HTTP, running_clusters
from tests.support.replica_mesh import CART
from tests.support.routing_harness import RoutingHarness

PLAIN = {"name": "data", "port": 5000, "targetPort": 6446, "protocol": "TCP"}
CLUSTERS = "client", "server", "third"


def probed_names(router, cluster):
    (ports,) = {one.ports for one in ProbeSource(router).probeable(cluster, CART)}
    names = {one.name for one in ports if one.port in probed_numbers(ports)}
    assert skips_port(ports) == (len(names) < len(ports))
    return names


@pytest.mark.extended
@pytest.mark.parametrize("advertise", ["pods", "nodes"])
@pytest.mark.parametrize("declaring", [*CLUSTERS, None])
@pytest.mark.parametrize("name", ["data", ""])
async def test_a_global_services_port_number_in_any_cluster_skips_only_that_port(
    advertise, declaring, name
):
    others = [HTTP] if name else []
    async with running_clusters(*CLUSTERS) as harness:
        for site in harness.sites.values():
            port = PLAIN | {"name": name, "port": 3306 if site.name == declaring else 5000}
            site.start(advertise=advertise).api.service(spec={"ports": [port, *others]})
        await harness.run(4)
        expected = {one["name"] for one in others} | (set() if declaring else {name})
        for cluster in CLUSTERS:
            assert probed_names(harness.sites["client"].imports.router, cluster) == expected


async def test_a_backends_port_number_skips_the_port_until_it_changes():
    async with running_clusters("client", "server") as harness:
        client, server = (site.start() for site in harness.sites.values())
        client.api.service(spec={"ports": [PLAIN]})
        server.api.service(spec={"ports": [PLAIN], "selector": None}, backend="pods")
        for number, expected in [(22, set()), (23, {"data"})]:
            server.api.service("pods", {"ports": [PLAIN | {"port": number}]}, **{"global": ""})
            await harness.run()
            assert probed_names(client.imports.router, "server") == expected


def test_an_imports_port_number_skips_the_port_also_for_a_new_agent_without_peers():
    east = RoutingHarness()
    east.exports = {"west": export(ports=[HTTP | {"port": 22}])}
    assert probed_names(east.router, "west") == set()
    east.settle()
    east.replace_agent()
    assert probed_names(east.router, "west") == set()


@pytest.mark.parametrize("value", ["http", 3306, [["http"], None], {"http": True}])
def test_malformed_port_properties_of_an_export_skip_nothing(value):
    east = RoutingHarness()
    east.service()
    east.exports = {"west": ExportedService(None, (("ports", value), ("skippedPorts", value)))}
    assert probed_names(east.router, "west") == {"http"}
