"""The comparison with Envoy counts what its HTTP client saw."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from bench.outage_comparison_report import WITH_NODE_AGENTS, cells, summarize
from testbed.install import http_load
from testbed.install.traffic import Traffic


def parsed(*lines):
    traffic = Traffic()
    traffic.read([*lines, "9 end -"])
    return traffic.between(0, 9)


def test_a_request_is_affected_once_if_it_failed_or_took_longer_than_the_limit():
    requests = parsed(
        "1 tuned west/c2 0.45",
        "2 tuned west/c2 0.46",
        "3 tuned - 0.01",
        "4 tuned - 15",
        "5 defaults north/c3 0.01",
    )
    assert summarize(requests) == {
        "tuned": {"requests": 4, "failed": 2, "affected": 3, "slowest": 0.46},
        "defaults": {"requests": 1, "failed": 0, "affected": 0, "slowest": 0.01},
    }


def test_the_tables_give_the_range_of_the_runs_and_omit_paths_without_runs():
    def failing(count):
        return summarize(parsed("0 kube-proxy west 0.01", *["1 kube-proxy - 15"] * count))

    runs = [{"dark": failing(0), "503": failing(count)} for count in (5, 2, 3)]
    found = [one[:3] for one in cells({WITH_NODE_AGENTS: runs}) if one.column == "Failed"]
    assert found == [
        ("comparison-dark", "Replicator with node agents", "0"),
        ("comparison-503", "Replicator with node agents", "2 to 5"),
    ]


@pytest.mark.parametrize(
    ("status", "deadline", "reply"), [(200, 60, "west"), (503, 60, "-"), (None, 0.05, "-")]
)
async def test_the_client_fails_on_an_error_status_and_at_its_deadline(status, deadline, reply):
    async def respond(_request):
        if status is None:
            await asyncio.Event().wait()
        return web.Response(status=status, text="west 40000")

    async with RawTestServer(respond) as server:
        line = await http_load.request(deadline, f"web=127.0.0.1:{server.port}", 0)
    assert line.split()[1:3] == ["web", reply]
