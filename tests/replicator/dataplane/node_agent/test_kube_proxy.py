"""States of kube-proxy. tests/e2e/test_node_agent_kube_proxy.py runs the real program."""

import json
from types import SimpleNamespace

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from replicator.dataplane.node_agent import kube_proxy

V4, V6 = '{ip_family="IPv4"}', '{ip_family="IPv6"}'


@pytest.fixture
async def ask(monkeypatch):
    """Return a function that serves these pages at Unix time 50 and reads the state."""
    monkeypatch.setattr(kube_proxy, "time", SimpleNamespace(time=lambda: 50.0))
    pages, app = {}, web.Application()

    async def page(request):
        text = pages[request.match_info["name"]]
        return web.Response(text=text, status=200 if text else 503)

    app.router.add_get("/{name}", page)
    async with TestServer(app) as server, aiohttp.ClientSession() as http:
        proxy = kube_proxy.KubeProxy(
            http, str(server.make_url("/livez")), str(server.make_url("/metrics"))
        )

        async def read(metrics="", livez="{}"):
            pages.update(metrics=metrics, livez=livez)
            return await proxy.sync()

        yield read


def gauges(families, pending=0, durations=()):
    lines = [f"endpoint_changes_pending {pending}"]
    if durations:
        lines.append(f"duration_seconds_sum{V4} {sum(durations)}")
        lines.append(f"duration_seconds_count{V4} {len(durations)}")
    for labels, (queued, written) in families.items():
        lines.append(f"last_queued_timestamp_seconds{labels} {queued:e}")
        lines.append(f"last_timestamp_seconds{labels} {written:e}")
    return "".join(f"\nkubeproxy_sync_proxy_rules_{line}" for line in lines)


@pytest.mark.parametrize(
    ("families", "lag"),
    [
        ({"": (1, 2)}, 0),
        ({"": (46, 45)}, 5),
        ({V4: (46, 45), V6: (1, 2)}, 5),
        ({V4: (46, 45), V6: (48, 49)}, 5),
    ],
)
async def test_only_a_family_with_a_queued_change_lags(ask, families, lag):
    assert (await ask(gauges(families))).lag == lag


async def test_a_change_that_came_during_a_sync_lags_until_the_next_sync_ends(ask):
    assert (await ask(gauges({V4: (39, 40)}, pending=1))).lag == 10
    assert (await ask(gauges({V4: (39, 40)}))).lag == 10
    assert (await ask(gauges({V4: (39, 49)}))).lag == 0


async def test_with_changes_always_pending_only_the_sync_before_the_last_bounds_the_lag(ask):
    lags = [(await ask(gauges({V4: (25, end)}, pending=1))).lag for end in (20, 30, 30, 40)]
    assert lags == [30, 30, 30, 20]


@pytest.mark.parametrize("pending", [0, 1], ids=["next sync runs", "next sync waits"])
async def test_a_slow_sync_does_not_apply_a_change_that_came_after_its_start(ask, pending):
    await ask(gauges({V4: (42, 20)}, 1, [1]))
    for _ in range(2):
        assert (await ask(gauges({V4: (42, 45)}, pending, [1, 5]))).lag == 10
    assert (await ask(gauges({V4: (42, 49)}, 0, [1, 5, 4]))).lag == 0


@pytest.mark.parametrize(("queued", "pending", "lag"), [(42, 0, 0), (49, 1, 3)])
async def test_a_sync_applies_the_changes_that_were_held_back_until_its_start(
    ask, queued, pending, lag
):
    await ask(gauges({V4: (42, 38)}, 1, [1]))
    assert (await ask(gauges({V4: (queued, 48)}, pending, [1, 1]))).lag == lag


async def test_without_metrics_the_end_of_a_sync_is_not_taken_for_its_start(ask):
    for second in (42, 47):
        status = {"IPv4": {"lastUpdated": f"1970-01-01T00:00:{second}Z"}}
        assert (await ask(livez=json.dumps({"status": status}))).lag == 8


@pytest.mark.parametrize(("seconds", "lag"), [([], 11), ([47], 3), ([47, 10], 11)])
async def test_without_metrics_a_long_sync_period_is_assumed(ask, seconds, lag):
    status = {one: {"lastUpdated": f"1970-01-01T00:00:{one}.000000000Z"} for one in seconds}
    livez = json.dumps({"lastUpdated": "1970-01-01T00:00:50Z", "status": status})
    assert (await ask(livez=livez)).lag == lag


@pytest.mark.parametrize("livez", ["", "ok", "[]"])
async def test_an_unhealthy_kube_proxy_or_another_program_has_no_state(ask, livez):
    assert await ask(livez=livez) is None
