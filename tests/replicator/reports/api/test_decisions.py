"""Decisions and releases over HTTP: valid requests, validation and cross-site protection."""

import json
from typing import Any

import aiohttp
import pytest

from replicator.errors import (
    CheckFailedError,
    InputError,
    JournalError,
    RefusedError,
    ReplicatorError,
)
from replicator.gossip.origins.decisions import FORGOTTEN, MEMBER, Subject, described
from replicator.reports.api.server import OperatorServer
from tests.support.decisions import decision, shown
from tests.support.fake_views import FakeViews

FORGET = decision(MEMBER, Subject("mesa"), FORGOTTEN)
VALID_BODY = json.dumps(described(FORGET))
JSON = {"Content-Type": "application/json"}


async def post(
    http: aiohttp.ClientSession,
    server: OperatorServer,
    path: str = "decisions",
    data: Any = VALID_BODY,
    headers: dict[str, str] = JSON,
) -> tuple[int, Any]:
    """POST to the API and return the status and the JSON body."""
    url = f"http://{server.address}/v1/{path}"
    async with http.post(url, data=data, headers=headers) as answer:
        assert answer.content_type == "application/json"
        return answer.status, await answer.json()


async def test_a_posted_decision_is_applied_and_returned(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    status, document = await post(http, operator)
    assert (status, document["setting"], document["holds"]) == (200, FORGOTTEN, True)
    assert views.decided == [FORGET]


async def test_get_decisions_lists_the_decisions(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    views.decision_rows = [shown(FORGET)]
    async with http.get(f"http://{operator.address}/v1/decisions") as answer:
        assert await answer.json() == {"items": views.decision_rows}


@pytest.mark.parametrize(
    ("headers", "status", "code"),
    [
        ({"Content-Type": "text/plain"}, 415, "bad_content_type"),
        ({"Content-Type": "application/x-www-form-urlencoded"}, 415, "bad_content_type"),
        ({"Content-Type": "application/json-patch+json"}, 415, "bad_content_type"),
        (JSON | {"Origin": "https://evil.example"}, 403, "cross_site"),
        (JSON | {"Origin": "null"}, 403, "cross_site"),
        (JSON | {"Host": "evil.example"}, 403, "bad_host"),
    ],
)
async def test_a_cross_site_post_is_rejected_and_applies_no_decision(
    operator: OperatorServer,
    http: aiohttp.ClientSession,
    views: FakeViews,
    headers: dict[str, str],
    status: int,
    code: str,
) -> None:
    answered, document = await post(http, operator, headers=headers)
    assert (answered, document["error"]["code"]) == (status, code)
    assert document["error"]["cure"]
    assert views.decided == []


async def _chunked_body() -> Any:
    yield VALID_BODY.encode()


@pytest.mark.parametrize(
    "data",
    [
        "",
        "{",
        "[" * 1000,
        "[]",
        "{}",
        '"mesa"',
        '{"cluster": "mesa"}',
        json.dumps(described(FORGET) | {"cluster": "Not a label"}),
        json.dumps(described(FORGET) | {"setting": "exiled"}),
        json.dumps(described(FORGET) | {"chain": []}),
        json.dumps(described(FORGET) | {"reason": "m" * 9000}),
        b'{"cluster": "\xff"}',
    ],
    ids=lambda data: repr(data)[:30],
)
async def test_an_invalid_decision_body_returns_400(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews, data: Any
) -> None:
    status, document = await post(http, operator, data=data)
    assert (status, document["error"]["code"]) == (400, "bad_body")
    assert views.decided == []


async def test_a_decision_without_content_length_returns_400(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    status, document = await post(http, operator, data=_chunked_body())
    assert (status, document["error"]["code"]) == (400, "bad_body")
    assert views.decided == []


@pytest.mark.parametrize(
    ("failure", "status"),
    [
        (CheckFailedError("lee was first", cure="look", code="overtaken"), 409),
        (RefusedError("no operator", cure="sign it", code="not_an_operator"), 403),
        (InputError("no cluster mesa", cure="look", code="unknown_cluster"), 400),
        (JournalError("disk full", cure="free some space"), 503),
    ],
)
async def test_a_rejected_decision_returns_its_status_code_message_and_fix(
    operator: OperatorServer,
    http: aiohttp.ClientSession,
    views: FakeViews,
    failure: ReplicatorError,
    status: int,
) -> None:
    views.failure = failure
    answered, document = await post(http, operator)
    error = {"code": failure.code, "message": failure.message, "cure": failure.cure}
    assert (answered, document) == (status, {"error": error})


async def test_get_release_returns_405_and_suggests_post(
    operator: OperatorServer, http: aiohttp.ClientSession
) -> None:
    async with http.get(f"http://{operator.address}/v1/release") as answer:
        assert answer.status == 405
        assert (await answer.json())["error"]["cure"] == "use POST"


async def test_a_posted_release_is_applied_and_returned(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews
) -> None:
    body = json.dumps({"cluster": "mesa", "service": None})
    row = {"service": "shop/cart", "cluster": "mesa", "removed": 6, "written": 8}
    assert await post(http, operator, "release", body) == (200, {"released": [row]})
    assert views.releases == [("mesa", None)]


@pytest.mark.parametrize("wrong", [{"cluster": 1, "service": None}, {"cluster": "mesa"}])
async def test_an_invalid_release_body_returns_400(
    operator: OperatorServer, http: aiohttp.ClientSession, views: FakeViews, wrong: dict[str, Any]
) -> None:
    status, document = await post(http, operator, "release", json.dumps(wrong))
    assert (status, document["error"]["code"]) == (400, "bad_body")
    assert views.releases == []
