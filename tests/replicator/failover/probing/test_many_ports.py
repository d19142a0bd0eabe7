"""Several slices can list one address, as for a port range."""

import pytest

from clusters.model import Endpoint, Port
from tests.support.probing import CART, SimulatedPath


@pytest.mark.parametrize(("ports", "fully_probed"), [(32, True), (33, False), (800, False)])
def test_an_address_is_probed_on_at_most_32_ports_of_all_its_slices(ports, fully_probed):
    listed = [Port(f"p{n}", 10000 + n) for n in range(ports)]
    endpoints = [Endpoint("10.1.0.1", tuple(listed[n : n + 8])) for n in range(0, ports, 8)]
    table = SimulatedPath({CART: endpoints}, probe_services=True).run(1).monitor.table
    assert (table.cluster.size, table.publications[CART].fully_probed) == (32, fully_probed)
