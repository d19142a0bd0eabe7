"""Stock gRPC clients of a headless import, whose endpoints have no hostnames."""

import pytest

from testbed.install import outages
from testbed.install.clusters import RECOVERY
from testbed.install.databases import clients, grpc_servers
from testbed.install.databases.grpc_servers import NAME, NAMESPACE
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


@pytest.fixture(scope="module")
def servers(deployed):
    with grpc_servers.deployed(deployed.values()):
        yield deployed


def wait_for_addresses(cluster, count, within=60):
    command = *clients.in_pod(cluster, NAMESPACE), "sh", "-c", 'getent hosts "$0" || true', NAME
    wait_for(
        lambda: len(cluster.run(*command).splitlines()) == count,
        f"{NAME} to have {count} addresses",
        within,
    )


def test_a_dark_region_leaves_the_name_and_clients_with_keepalives_leave_it(servers, east, north):
    wait_for_addresses(east, 3, RECOVERY)
    with (
        clients.running(east, NAMESPACE, "grpc-keepalive", NAME) as open_channel,
        clients.running(east, NAMESPACE, "grpc-new", NAME) as new_channels,
    ):
        open_channel.settle(by=servers)
        with outages.dark(north):
            wait_for_addresses(east, 2)
            with new_channels.lossless():
                open_channel.settle(by=("east", "west"))
        wait_for_addresses(east, 3, RECOVERY)
