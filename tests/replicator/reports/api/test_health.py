"""The health listener: ``/healthz``, ``/readyz`` and ``/metrics``."""

import aiohttp
import pytest

from replicator.reports.api.listeners import HealthServer
from tests.support.fake_views import FakeViews


async def test_a_healthy_agent_returns_200_on_healthz_and_readyz(
    health: HealthServer, http: aiohttp.ClientSession
) -> None:
    for path in ("/healthz", "/readyz"):
        async with http.get(f"http://{health.address}{path}") as answer:
            assert (answer.status, await answer.text()) == (200, "ok\n")


async def test_readyz_returns_503_with_every_reason(
    health: HealthServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.reasons_not_ready = ["endpointslices: not listed yet", "peer fjord: never connected"]
    async with http.get(f"http://{health.address}/readyz") as answer:
        assert answer.status == 503
        assert (await answer.text()).splitlines() == views.reasons_not_ready
    async with http.get(f"http://{health.address}/healthz") as answer:
        assert answer.status == 200


async def test_healthz_returns_500_with_the_failed_task(
    health: HealthServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.reasons_not_healthy = ["task watch-endpointslices died 3 times in 5 min"]
    async with http.get(f"http://{health.address}/healthz") as answer:
        assert answer.status == 500
        assert "watch-endpointslices" in await answer.text()


async def test_metrics_use_the_prometheus_text_format(
    health: HealthServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.numbers.digest_mismatch.inc()
    async with http.get(f"http://{health.address}/metrics") as answer:
        assert answer.headers["Content-Type"].startswith("text/plain; version=0.0.4")
        assert "replicator_digest_mismatch_total 1.0" in await answer.text()


@pytest.mark.parametrize("method", ["POST", "PUT", "DELETE", "PATCH", "OPTIONS"])
@pytest.mark.parametrize("path", ["/healthz", "/metrics", "/v1/status"])
async def test_the_health_listener_returns_405_except_for_get_and_head(
    health: HealthServer, http: aiohttp.ClientSession, method: str, path: str
) -> None:
    async with http.request(method, f"http://{health.address}{path}") as answer:
        assert answer.status == 405
        assert answer.headers["Allow"] == "GET,HEAD"


async def test_the_health_listener_does_not_serve_the_operator_api(
    health: HealthServer, http: aiohttp.ClientSession
) -> None:
    async with http.get(f"http://{health.address}/v1/status") as answer:
        assert answer.status == 404
    async with http.head(f"http://{health.address}/readyz") as answer:
        assert answer.status == 200
