"""The HTTP API: routes, query validation, errors and cross-site protection."""

import asyncio
from typing import Any

import aiohttp
import pytest
from structlog.testing import capture_logs

from replicator.address import TcpAddress
from replicator.errors import JournalError
from replicator.reports.api.server import OperatorServer
from replicator.reports.api.views import Selection
from replicator.reports.diagnosis.findings import with_findings
from tests.support.fake_views import FakeViews, item


async def get_json(
    http: aiohttp.ClientSession, server: OperatorServer, path: str, **more: Any
) -> tuple[int, Any]:
    """Return the status and the JSON body."""
    async with http.get(f"http://{server.address}{path}", **more) as answer:
        assert answer.content_type == "application/json"
        return answer.status, await answer.json()


async def test_each_route_returns_its_view_unchanged(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.service_rows = [{"namespace": "shop", "service": "cart", "clusters": []}]
    views.snapshot_document = {"format": "replicator.snapshot/1"}
    expected = {
        "/v1/status": with_findings(views.status()),
        "/v1/peers": {"items": views.peers()},
        "/v1/clusters": {"items": views.clusters()},
        "/v1/services": {"items": views.service_rows, "total": 1, "affected": 0},
        "/v1/endpoints": {"items": []},
        "/v1/snapshot": views.snapshot_document,
        "/v1/config": views.config_document,
    }
    for path, document in expected.items():
        assert await get_json(http, operator, path) == (200, document), path


async def test_services_can_be_searched_and_paginated(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.service_rows = [
        {"namespace": "shop", "service": name, "clusters": []} for name in ("cart", "card", "pay")
    ]
    path = "/v1/services?search=shop/car&first=1&most=1"
    expected = {"items": views.service_rows[1:2], "total": 2, "affected": 0}
    assert await get_json(http, operator, path) == (200, expected)


async def test_endpoints_are_filtered_by_the_query(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.items = [item(), item("10.40.1.1", service="pay", tag="mesa:5")]
    path = "/v1/endpoints?namespace=shop&service=cart&cluster=fjord"
    assert await get_json(http, operator, path) == (200, {"items": [item()]})
    assert views.asked == [Selection("shop", "cart", "fjord")]


@pytest.mark.parametrize(
    ("path", "named"),
    [
        ("/v1/endpoints?namespce=shop", "namespce"),
        ("/v1/endpoints?namespace=", "namespace"),
        ("/v1/endpoints?service=a/b", "service"),
        ("/v1/endpoints?cluster=a&cluster=b", "cluster"),
        ("/v1/endpoints?cluster=" + "a" * 300, "cluster"),
        ("/v1/explain?namespace=shop", "service"),
        ("/v1/explain?namespace=shop&service=cart&address=cart", "address"),
        ("/v1/services?first=-1", "first"),
        ("/v1/watch?since=5", "since"),
        ("/v1/status?verbose=1", "verbose"),
    ],
)
async def test_an_invalid_query_returns_400_and_names_the_parameter(
    operator: OperatorServer, http: aiohttp.ClientSession, path: str, named: str
) -> None:
    status, document = await get_json(http, operator, path)
    assert status == 400
    assert document["error"]["code"] == "bad_parameter"
    assert named in document["error"]["message"]
    assert document["error"]["cure"]


async def test_an_unknown_path_returns_a_json_404(
    operator: OperatorServer, http: aiohttp.ClientSession
) -> None:
    status, document = await get_json(http, operator, "/v2/status")
    assert (status, document["error"]["code"]) == (404, "not_found")
    assert "/v2/status" in document["error"]["message"]


async def test_a_post_to_a_read_only_route_returns_a_json_405(
    operator: OperatorServer, http: aiohttp.ClientSession
) -> None:
    async with http.post(f"http://{operator.address}/v1/status", json={}) as answer:
        assert answer.status == 405
        assert answer.headers["Allow"] == "GET, HEAD"
        assert (await answer.json())["error"]["code"] == "method_not_allowed"


@pytest.mark.parametrize("host", ["evil.example", "evil.example:7480", "10.0.0.1"])
async def test_a_foreign_host_header_returns_403(
    operator: OperatorServer, http: aiohttp.ClientSession, host: str
) -> None:
    """This prevents DNS rebinding."""
    for path in ("/v1/status", "/v1/watch", "/nothing"):
        status, document = await get_json(http, operator, path, headers={"Host": host})
        assert (status, document["error"]["code"]) == (403, "bad_host")


@pytest.mark.covers("P58")
@pytest.mark.parametrize("site", ["cross-site", "same-site"])
async def test_a_cross_site_api_request_returns_403(
    operator: OperatorServer, http: aiohttp.ClientSession, site: str
) -> None:
    """The site could not read the response, but building it would still load the agent."""
    for path in ("/v1/snapshot", "/v1/watch", "/v1/at/mesa/status", "/nothing"):
        status, document = await get_json(http, operator, path, headers={"Sec-Fetch-Site": site})
        assert (status, document["error"]["code"]) == (403, "cross_site")
    for path, from_where in (("/", site), ("/page.js", "same-origin"), ("/v1/status", "none")):
        url = f"http://{operator.address}{path}"
        async with http.get(url, headers={"Sec-Fetch-Site": from_where}) as answer:
            assert answer.status == 200


async def test_localhost_is_accepted_as_the_host_header(
    operator: OperatorServer, http: aiohttp.ClientSession
) -> None:
    status, _ = await get_json(http, operator, "/v1/status", headers={"Host": "localhost:7480"})
    assert status == 200


async def test_a_journal_error_returns_503_with_its_fix(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.failure = JournalError("disk full", cure="free some space")
    status, document = await get_json(http, operator, "/v1/status")
    assert status == 503
    assert document == {
        "error": {"code": "journal_failed", "cure": "free some space", "message": "disk full"}
    }


async def test_an_unexpected_exception_returns_500_without_details(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.failure = RuntimeError("secret inner detail")
    with capture_logs() as logs:
        for _ in range(10):
            status, document = await get_json(http, operator, "/v1/status")
            assert (status, document["error"]["code"]) == (500, "internal")
            assert "secret" not in str(document)
    assert [one["event"] for one in logs] == ["request_failed"], "a repeated error is logged once"


async def test_an_undecodable_body_returns_400_and_is_not_logged(
    operator: OperatorServer, http: aiohttp.ClientSession
) -> None:
    head = {"Content-Type": "application/json", "Content-Encoding": "gzip"}
    url = f"http://{operator.address}/v1/decisions"
    with capture_logs() as logs:
        async with http.post(url, data=b"{}", headers=head) as answer:
            assert answer.status == 400
            assert (await answer.json())["error"]["code"] == "bad_body"
    assert logs == []


async def test_a_connection_is_kept_alive_across_requests(operator: OperatorServer) -> None:
    assert isinstance(operator.address, TcpAddress)
    reader, writer = await asyncio.open_connection(operator.address.host, operator.address.port)
    for path, status in (("/v1/peers", b"200"), ("/nothing", b"404"), ("/v1/peers", b"200")):
        writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 " + status)
        await reader.readexactly(int(head.partition(b"Content-Length: ")[2].partition(b"\r")[0]))
    writer.close()
