"""Node agents count and close Traefik's connections to the node ports of another cluster."""

import pytest

from testbed.install.stock.scenarios import Site

from .direct_checks import CHECKS

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


@pytest.mark.parametrize("regions", ["shared-cidr-dual"], indirect=True)
@pytest.mark.parametrize("check", CHECKS)
def test_direct_connections_to_node_ports(regions, with_node_agents, measured, check):
    check(Site(with_node_agents, via="ingress"), measured)
