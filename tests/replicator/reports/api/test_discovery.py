"""Service discovery for Prometheus and Envoy's REST API."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import cast

import aiohttp
import pytest

from replicator.dataplane.eds import rest_assignment, routed_hosts
from replicator.reports.api.discovery import DiscoveryServer, prometheus
from replicator.reports.api.rows import Rows
from replicator.reports.api.views import Selection
from testbed.virtual.virtual_loop import VirtualLoop, in_virtual_time
from tests.replicator.reports.api.conftest import LOOPBACK
from tests.support.fake_views import FakeViews, Json, item

PORTS = [
    {"name": "http", "port": 8080, "protocol": "TCP", "app_protocol": None},
    {"name": "dns", "port": 53, "protocol": "UDP", "app_protocol": None},
    {"name": "admin", "port": 9000, "protocol": "TCP", "app_protocol": None},
]


@pytest.fixture
async def discovery(views: FakeViews) -> AsyncIterator[DiscoveryServer]:
    server = DiscoveryServer(views, LOOPBACK, "fjord")
    await server.start()
    yield server
    await server.stop()


def test_prometheus_gets_a_target_for_each_tcp_port_with_its_labels() -> None:
    first, second = prometheus([item("fd00::4", ports=PORTS), item(ports=None)])
    assert (first["targets"], second["targets"]) == (["[fd00::4]:8080"], ["[fd00::4]:9000"])
    assert first["labels"]["__meta_replicator_cluster"] == "fjord"
    assert second["labels"]["__meta_replicator_port_name"] == "admin"


def test_envoy_assignment_prefers_the_local_cluster_and_reports_health() -> None:
    items = [
        item("10.20.1.4", ports=PORTS, priority=0),
        item("10.20.1.5", ports=PORTS, ready=False, priority=0),
        item("10.40.1.4", ports=PORTS, cluster="mesa", priority=1, ready=False, terminating=True),
    ]
    document = rest_assignment("shop/cart/admin", routed_hosts(items))
    places = [(one["locality"]["region"], one["priority"]) for one in document["endpoints"]]
    assert places == [("fjord", 0), ("mesa", 1)]
    rows = [row for one in document["endpoints"] for row in one["lb_endpoints"]]
    assert [row["health_status"] for row in rows] == ["HEALTHY", "UNHEALTHY", "DRAINING"]
    ports = {row["endpoint"]["address"]["socket_address"]["port_value"] for row in rows}
    assert ports == {9000}
    elsewhere = rest_assignment("shop/cart", routed_hosts(items[2:]))
    assert elsewhere["endpoints"][0]["priority"] == 0


async def test_an_envoy_poll_returns_304_if_unchanged_and_400_if_invalid(
    discovery: DiscoveryServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.items = [item()]
    url = f"http://{discovery.address}/v3/discovery:endpoints"
    request: dict[str, object] = {"resource_names": ["shop/cart"]}
    async with http.post(url, json=request) as answer:
        document = await answer.json()
    request["version_info"] = document["version_info"]
    async with http.post(url, json=request) as answer:
        assert answer.status == 304
    views.items = []
    async with http.post(url, json=request) as answer:
        assert (await answer.json())["resources"][0]["endpoints"] == []
    for wrong in (b"[]", b'{"resource_names": ["\\ud800"]}', b"x" * (1 << 20)):
        async with http.post(url, data=wrong) as answer:
            assert answer.status == 400


class CountingViews(FakeViews):
    """Generates many endpoints and counts how many were read."""

    taken = 0

    def routed(self, chosen: Selection) -> Iterator[Json]:
        for number in range(3000 if chosen.service is None else 100):
            self.taken += 1
            yield item(f"10.20.{number >> 8}.{number & 255}", priority=0)


@pytest.mark.slow
async def test_large_concurrent_requests_yield_to_the_event_loop(
    http: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One request names 1,000 resources with duplicates; six more list all endpoints."""
    # The test counts work, so a busy machine must not run into the server's deadline.
    monkeypatch.setattr("replicator.reports.api.listeners._REQUEST_SECONDS", 600)
    views, steps = CountingViews(), list[int]()
    server = DiscoveryServer(views, LOOPBACK, "fjord")
    await server.start()

    async def prometheus_asks() -> int:
        async with http.get(f"http://{server.address}/prometheus") as answer:
            return len(await answer.json())

    async def envoy_asks() -> int:
        names = [f"shop/s{number % 100}" for number in range(1000)]
        url = f"http://{server.address}/v3/discovery:endpoints"
        async with http.post(url, json={"resource_names": names}) as answer:
            return len((await answer.json())["resources"])

    request = asyncio.gather(envoy_asks(), *(prometheus_asks() for _ in range(6)))
    while not request.done():
        before = views.taken
        await asyncio.sleep(0)
        steps.append(views.taken - before)
    await server.stop()
    assert request.result() == [100, *[3000] * 6]
    assert views.taken == 100 * 100 + 6 * 3000
    assert max(steps) <= 500


@pytest.mark.covers("P58")
async def test_a_service_is_read_once_however_many_of_its_ports_are_requested(
    http: aiohttp.ClientSession,
) -> None:
    views = CountingViews()
    server = DiscoveryServer(views, LOOPBACK, "fjord")
    await server.start()
    names = ["shop/cart", "shop/pay", *(f"shop/cart/{number}" for number in range(1000))]
    url = f"http://{server.address}/v3/discovery:endpoints"
    async with http.post(url, json={"resource_names": names}) as answer:
        document = (await answer.json())["resources"]
    await server.stop()
    assert [one["cluster_name"] for one in document] == names
    assert [bool(one["endpoints"]) for one in document] == [True, True, *[False] * 1000]
    assert views.taken == 200


@pytest.mark.covers("P58")
@in_virtual_time
async def test_discovery_requests_use_at_most_half_of_the_event_loop_time() -> None:
    loop, rows = cast("VirtualLoop", asyncio.get_running_loop()), Rows(1.0)
    began = loop.time()
    for _ in range(10):
        async with rows.turn():
            loop.jump(0.1)
    assert loop.time() - began == pytest.approx(2.0)


async def test_an_unknown_discovery_path_returns_404_with_the_valid_paths(
    discovery: DiscoveryServer, http: aiohttp.ClientSession
) -> None:
    async with http.get(f"http://{discovery.address}/metrics") as answer:
        assert answer.status == 404
        assert "/prometheus" in (await answer.json())["error"]["cure"]


async def test_envoys_default_port_ignores_a_port_that_only_a_remote_cluster_has(
    discovery, http, views
):
    views.items = [
        item(ports=PORTS[:1]),
        item("10.40.1.4", ports=PORTS, tag="mesa:5", cluster="mesa"),
    ]
    url = f"http://{discovery.address}/v3/discovery:endpoints"
    async with http.post(url, json={"resource_names": ["shop/cart"]}) as answer:
        text = await answer.text()
    assert (text.count('"port_value":8080'), text.count("port_value")) == (2, 2)


async def test_envoy_sees_a_host_fail_for_one_poll_before_it_is_removed(discovery, http, views):
    url = f"http://{discovery.address}/v3/discovery:endpoints"
    request = {"resource_names": ["shop/cart"], "node": {"user_agent_name": "envoy"}}

    async def poll():
        async with http.post(url, json=request) as answer:
            document = await answer.json()
        request["version_info"] = document["version_info"]
        localities = document["resources"][0]["endpoints"]
        return [(one["priority"], one["lb_endpoints"][0]["health_status"]) for one in localities]

    views.items = [item()]
    await poll()
    views.items = [item("10.40.1.4", tag="mesa:5", cluster="mesa")]
    assert await poll() == [(0, "HEALTHY"), (1, "UNHEALTHY")]
    assert await poll() == [(0, "HEALTHY")]
