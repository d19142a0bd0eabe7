"""Node agents close connections that lead to the node ports of another cluster."""

import pytest

from testbed.install.stock.scenarios import Site

from . import open_connections

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


@pytest.mark.parametrize("regions", ["shared-cidr-dual"], indirect=True)
@pytest.mark.parametrize(
    ("check", "client", "version"),
    [  # East's kube-proxy uses nftables, and west's iptables.
        (open_connections.leave_a_dark_region, "east", 4),
        (open_connections.leave_a_dark_region, "west", 6),
        (open_connections.follow_a_drain_with_a_closing_delay, "west", 4),
        (open_connections.follow_a_failback_while_another_service_stays, "east", 6),
        (open_connections.come_home_by_default, "west", 4),
    ],
)
def test_open_connections_to_node_ports(
    regions, with_node_agents, measured, check, client, version
):
    check(Site(with_node_agents, client, version), measured)
