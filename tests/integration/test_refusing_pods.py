"""Pods that have always refused connections, as with a wrong ``targetPort``."""

import shutil

import pytest

from testbed.virtual.virtual_loop import in_virtual_time
from testbed.world.kubernetes import KubeProxy
from tests.integration.client_view import cluster_at, clusters_in_use, follow, on_api_servers


@pytest.mark.slow
@pytest.mark.parametrize("others", [[], ["web"]], ids=["alone", "beside a working service"])
@in_virtual_time
async def test_clients_use_the_cluster_that_accepts_until_the_port_is_corrected(tmp_path, others):
    async with on_api_servers(tmp_path) as agents:
        agents.deploy_everywhere(*others)
        agents.deploy("fjord", pod=None)
        agents.deploy("west", target=9999)
        agents.deploy("north")
        await agents.settle(30)
        seen = follow(agents, lambda: clusters_in_use(agents))
        await agents.stop("fjord")
        shutil.rmtree(tmp_path / "fjord/state")
        await agents.settle(30)
        assert seen == [{"north"}]
        agents.deploy("west")
        await agents.clock.sleep(30)
        assert clusters_in_use(agents) == {"west", "north"}


@pytest.mark.slow
@in_virtual_time
async def test_doctor_names_the_refusing_cluster(tmp_path, capsys):
    async with on_api_servers(tmp_path, capsys) as agents:
        agents.deploy_everywhere("web")
        agents.deploy("fjord", pod=None)
        agents.deploy("west", target=9999)
        agents.deploy("north")
        await agents.settle(30)
        result = await agents.command("doctor")
        assert result.status == 1
        for text in (result.out, (await agents.command("explain", "shop/cart")).out):
            assert "Check the Service's targetPort in west" in " ".join(text.split())
            assert "cannot fail over alone" not in text


@pytest.mark.slow
@in_virtual_time
async def test_a_policy_that_rejects_probes_in_every_cluster_moves_nothing(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        agents.deploy_everywhere("web")
        agents.deploy("fjord", pod=None)
        agents.deploy("west", target=9999)
        agents.deploy("north", target=9999)
        await agents.settle(3)
        seen = follow(agents, lambda: clusters_in_use(agents))
        await agents.clock.sleep(60)
        assert seen == [{"west", "north"}]


@in_virtual_time
async def test_refusing_pods_remain_a_last_resort(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        agents.deploy("fjord", pod=None)
        agents.deploy("west", target=9999)
        agents.deploy("north")
        await agents.settle(30)
        agents.deploy("north", pod="unready")
        await agents.clock.sleep(3)
        assert clusters_in_use(agents) == {"west"}


@in_virtual_time
async def test_a_refused_side_port_moves_no_clients_of_an_unprobed_port(tmp_path):
    ports = ["statsd/UDP", "metrics/TCP"]
    async with on_api_servers(tmp_path) as agents:
        agents.deploy_everywhere("web")
        agents.deploy("fjord", pod=None, ports=ports)
        agents.deploy("west", ports=ports, target=9999)
        agents.deploy("north", ports=ports)
        await agents.settle(30)
        backends = KubeProxy(agents.stores["fjord"]).backends("cart", "IPv4", "statsd")
        assert {cluster_at(agents, address) for address, _ in backends} == {"west", "north"}


@pytest.mark.slow
@in_virtual_time
async def test_a_refused_side_port_moves_no_clients_of_mysql(tmp_path):
    ports = ["db/TCP", "metrics/TCP"]
    async with on_api_servers(tmp_path) as agents:
        agents.deploy_everywhere("web")
        agents.deploy("fjord", pod=None, ports=ports)
        agents.deploy("west", ports=ports, target=9999)
        agents.deploy("north", ports=ports)
        for cluster in ("west", "north"):
            store = agents.stores[cluster]
            manifest = store.get("EndpointSlice", "shop", "cart-ipv4")
            database, metrics = manifest["ports"]
            store.put(manifest | {"ports": [database | {"port": 3306}, metrics]})
        await agents.settle(30)
        backends = KubeProxy(agents.stores["fjord"]).backends("cart", "IPv4", "db")
        assert {cluster_at(agents, address) for address, _ in backends} == {"west", "north"}
