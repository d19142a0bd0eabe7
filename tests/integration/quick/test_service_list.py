"""The queries behind the status page's list of services and its timeline."""

import pytest

from replicator.reports.api.queries import Queries
from replicator.reports.views import route_history
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import on_api_servers

NAMES = "fjord", "east", "west"
GLOBAL = {"replicator.dev/global": "true"}


def ask(agents, name, **params):
    return Queries(agents["fjord"].views).answer(name, params.items())


def routes(agents, **params):
    return {row["service"]: row["route"] for row in ask(agents, "services", **params)["items"]}


@in_virtual_time
async def test_a_row_says_where_clients_go_and_the_timeline_agrees_with_history(
    tmp_path, monkeypatch
):
    async with on_api_servers(tmp_path, names=NAMES[:2]) as agents:
        agents.deploy("east")
        agents.deploy("fjord", annotations=GLOBAL)
        await agents.settle(15)
        assert routes(agents)["cart"]["active"] == ["fjord"]
        assert routes(agents, affected="1") == {}

        agents.deploy("fjord", pod="unready", annotations=GLOBAL)
        await agents.clock.sleep(5)
        moved = {"outcome": "failover", "active": ["east"], "fault": False}
        expected = {"cart": moved | {"writer": None, "several_writers": False}}
        assert routes(agents, affected="1") == expected
        assert ask(agents, "services", search="none") == {"items": [], "total": 0, "affected": 1}

        agents.deploy("fjord", annotations=GLOBAL)
        await agents.clock.sleep(30)
        history = ask(agents, "endpoint-history", namespace="shop", service="cart")
        changes = history["routes"]["items"]
        assert [changes[0]["outcome"], changes[-1]["outcome"]] == ["failover", "normal"]
        rows = [change | {"services": ["shop/cart"], "count": 1} for change in changes]
        assert ask(agents, "route-history") == {"items": rows, "truncated": False}
        monkeypatch.setattr(route_history, "MOST_ROWS", 1)
        assert ask(agents, "route-history") == {"items": rows[-1:], "truncated": True}


@pytest.mark.extended
@in_virtual_time
async def test_a_service_with_two_writers_is_affected(tmp_path):
    annotations = GLOBAL | {"replicator.dev/single-writer": "true"}
    async with on_api_servers(tmp_path, names=NAMES) as agents:
        agents.deploy("fjord", pod=None)
        agents.deploy("east", annotations=annotations)
        await agents.settle(15)
        assert routes(agents)["cart"]["writer"] == "east"
        assert routes(agents, affected="1") == {}
        agents.deploy("west", annotations=annotations)
        await agents.clock.sleep(30)
        assert routes(agents, affected="1")["cart"]["several_writers"]


@in_virtual_time
async def test_a_service_is_located_among_those_that_match_the_search(tmp_path):
    async with on_api_servers(tmp_path, names=NAMES[:1]) as agents:
        agents.deploy_everywhere("cart", "mail", "search")
        await agents.settle(1)
        assert ask(agents, "services", most="0", locate="shop/search")["position"] == 2
        assert ask(agents, "services", search="ar", locate="shop/search")["position"] == 1
        for absent in ("shop/mail", "shop/gone", "search", "/"):
            assert "position" not in ask(agents, "services", search="ar", locate=absent)
