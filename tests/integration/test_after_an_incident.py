"""What the log, the metrics and ``history`` say after an outage, as the runbook reads them."""

import json
import shutil
import subprocess
from collections import defaultdict
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from prometheus_client.parser import text_string_to_metric_families
from structlog.testing import capture_logs

from replicator.reports.views import past_routes, service_states
from replicator.units import moment
from testbed.virtual.api_server_harness import ApiServerHarness
from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.install.guides import shell_blocks

pytestmark = pytest.mark.extended

RUNBOOKS = Path(__file__).parents[2] / "docs/operations/runbooks.md"
FJORD = "fjord-a", "fjord-b"
SCRAPE_SECONDS = 5


def shell_output(script, directory):
    return subprocess.check_output(["/bin/sh", "-c", script], cwd=directory, text=True)


def now(agents):
    return agents.clock.wall_ns() / 1e9


def route_series(agent):
    families = text_string_to_metric_families(agent.views.metrics().decode())
    [gauge] = (family for family in families if family.name == "replicator_service_route")
    return {
        (sample.labels["name"], sample.labels["outcome"]): sample.value for sample in gauge.samples
    }


def route_lines(logs):
    return [
        line for line in logs if line["event"] == "route_changed" and line["cluster"] == "fjord"
    ]


def seconds(line):
    return datetime.fromisoformat(line["at"]).timestamp()


async def scrape_for(agents, duration, scraped):
    """Note the times at which fjord's leader, if it has one, exposes each series."""
    for _ in range(duration // SCRAPE_SECONDS):
        await agents.clock.sleep(SCRAPE_SECONDS)
        for leader in set(agents.leaders()) & set(FJORD):
            for series in route_series(agents[leader]):
                scraped[series].append(now(agents))


async def replace_leader(agents, end, scraped):
    [leader] = set(agents.leaders()) & set(FJORD)
    await end(leader)
    await scrape_for(agents, 30, scraped)
    await agents.start(leader)
    await scrape_for(agents, 10, scraped)
    assert set(agents.leaders()) & set(FJORD) == set(FJORD) - {leader}


@pytest.mark.slow
@in_virtual_time
async def test_log_and_metrics_name_the_victims_across_leaders_and_restarts(tmp_path):
    scraped = defaultdict(list)
    with capture_logs() as logs:
        async with ApiServerHarness(tmp_path, (*FJORD, "mesa", "tundra")) as agents:
            ordered = GLOBAL | {"replicator.dev/failover": "mesa,tundra"}
            for service in ("cart", "pay"):
                agents.deploy("fjord", service, pod=None, annotations=ordered, selector=None)
                agents.deploy("mesa", service, annotations=GLOBAL)
            agents.deploy("tundra", "cart", annotations=GLOBAL)
            agents.deploy("fjord", "mail", annotations=GLOBAL)
            await agents.settle(60)
            await scrape_for(agents, 10, scraped)
            assert not scraped
            logs.clear()

            began = now(agents)
            agents.dropped.update(agents.addresses("mesa", "cart"))
            agents.deploy("mesa", "pay", pod="unready", annotations=GLOBAL)
            await scrape_for(agents, 30, scraped)
            await replace_leader(agents, agents.kill, scraped)
            await replace_leader(agents, agents.stop, scraped)
            await agents.stop(*FJORD)
            for pod in FJORD:
                shutil.rmtree(tmp_path / pod / "state")
                await agents.start(pod)
            await scrape_for(agents, 60, scraped)

            repaired = now(agents)
            agents.dropped.clear()
            agents.deploy("mesa", "pay", annotations=GLOBAL)
            await scrape_for(agents, 300, scraped)

    lines = route_lines(logs)
    victims = {"shop/cart": "failover", "shop/pay": "no_endpoints"}
    assert {line["service"] for line in lines} == victims.keys()
    assert {name for name, _ in scraped} == victims.keys()
    for service, outcome in victims.items():
        first, *between, last = (line for line in lines if line["service"] == service)
        assert (first["outcome"], first["before"]) == (outcome, ["mesa"])
        assert first["after"] == (["tundra"] if outcome == "failover" else [])
        assert first["no_endpoints"] == (outcome == "no_endpoints")
        assert "mesa" in first["reason"]
        assert began - 0.01 <= seconds(first) < began + 15
        found_by_new_leaders = [line["outcome"] for line in between if line["before"] is None]
        assert found_by_new_leaders == [outcome] * 3
        assert all(line["outcome"] != "normal" for line in between if seconds(line) < repaired)
        assert (last["outcome"], last["after"]) == ("normal", ["mesa"])
        assert repaired - 0.01 <= seconds(last) < repaired + 120
        times = scraped[service, outcome]
        assert times[0] == pytest.approx(seconds(first), abs=SCRAPE_SECONDS + 0.1)
        assert times[-1] == pytest.approx(seconds(last), abs=SCRAPE_SECONDS + 0.1)


async def start_services(agents, *services):
    for service in services:
        agents.deploy("fjord", service, annotations=GLOBAL)
        agents.deploy("mesa", service, annotations=GLOBAL)
    await agents.settle(40)


async def break_local_pods(agents, services, duration):
    for service in services:
        agents.deploy("fjord", service, pod="unready", annotations=GLOBAL)
    await agents.clock.sleep(duration)
    for service in services:
        agents.deploy("fjord", service, annotations=GLOBAL)
    await agents.clock.sleep(30)


async def history(agents, *options, at="fjord"):
    done = await agents.command("history", *options, at=at)
    assert done.status == 0, done.err
    return " ".join((done.out + done.err).split())


@pytest.mark.slow
@in_virtual_time
async def test_history_keeps_an_outage_beside_decisions_despite_restarts(
    tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr(past_routes, "PAGE_SERVICES", 1)
    async with ApiServerHarness(tmp_path, ("fjord", "mesa"), capsys) as agents:
        await start_services(agents, "cart", "pay", "mail")
        during = moment(agents.clock.wall_ns() + 60 * 10**9)
        await break_local_pods(agents, ("cart", "pay"), 125.5)
        await agents.decide("fjord", "weight", "mesa", 50)
        afterwards = moment(agents.clock.wall_ns() + 10**9)
        await agents.clock.sleep(2)
        for _ in range(15):
            await break_local_pods(agents, ("cart",), 3)

        outage = "shop/cart, shop/pay 2 m 5 s - failover (global): New connections go to mesa"
        text = await history(agents)
        assert text.index(outage) < text.index("weight of mesa: 50")
        assert "shop/mail" not in text
        assert "when each agent became the leader" in text
        assert "Of the earlier changes of shop/cart, only the gravest are kept" in text
        assert outage in await history(agents, "--at", "fjord", at="mesa")
        assert outage in await history(agents, "--since", during)
        assert "shop/pay 2 m 5 s" in await history(agents, "-o", "wide")
        later = await history(agents, "--since", afterwards)
        assert ("shop/cart" in later, "shop/pay" in later, "weight of mesa: 50" in later) == (
            True,
            False,
            False,
        )
        assert "failover" not in await history(agents, "shop/pay", "--since", afterwards)

        agents.deploy("fjord", "mail", pod="unready", annotations=GLOBAL)
        await agents.clock.sleep(90.5)
        now_ns = agents.clock.wall_ns()
        monkeypatch.setattr("replicator.cli.history.time", SimpleNamespace(time_ns=lambda: now_ns))
        last_minute = await history(agents, "--since", "1m")
        assert "shop/mail 1 m 30 s so far" in last_minute
        routes = (await agents.document("history", "--since", "1m"))["routes"]["items"]
        assert [(route["service"], route["until"]) for route in routes] == [("shop/mail", None)]


@in_virtual_time
async def test_series_are_bounded_and_a_deleted_service_ends_in_the_log(tmp_path, monkeypatch):
    monkeypatch.setattr(service_states, "MAX_NAMED", 1)
    with capture_logs() as logs:
        async with ApiServerHarness(tmp_path, ("fjord", "mesa")) as agents:
            await start_services(agents, "cart", "mail", "pay")
            for service in ("cart", "mail", "pay"):
                agents.deploy("fjord", service, pod="unready", annotations=GLOBAL)
            await agents.clock.sleep(5)
            expected = {("shop/cart", "failover"): 1, ("others", "failover"): 2}
            assert route_series(agents["fjord"]) == expected
            agents.stores["fjord"].remove("Service", "shop", "pay")
            await agents.clock.sleep(5)
    outcomes = [line["outcome"] for line in route_lines(logs) if line["service"] == "shop/pay"]
    assert outcomes[-2:] == ["failover", "removed"]


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("jq"), reason="the runbook needs jq")
@in_virtual_time
async def test_the_runbooks_filter_prints_the_changes_of_a_log_with_other_lines(tmp_path):
    with capture_logs() as logs:
        async with ApiServerHarness(tmp_path, ("fjord", "mesa")) as agents:
            await start_services(agents, "cart")
            logs.clear()
            await break_local_pods(agents, ("cart",), 20)
    collected = ["a library's warning", *(json.dumps(line, default=str) for line in logs)]
    (tmp_path / "agents.log").write_text("\n".join(collected) + "\n")
    [script] = (block for block in shell_blocks(RUNBOOKS.read_text()) if "route_changed" in block)
    printed = shell_output(script, tmp_path)
    rows = [line.split("\t") for line in printed.splitlines() if "\tfjord\t" in line]
    assert [row[2:4] for row in (rows[0], rows[-1])] == [
        ["shop/cart", "failover"],
        ["shop/cart", "normal"],
    ]
    assert rows[0][4] == "New connections go to mesa because fjord has no ready endpoints."


@pytest.mark.slow
@in_virtual_time
async def test_history_covers_each_cluster_that_answers_and_names_the_others(tmp_path, capsys):
    async with ApiServerHarness(tmp_path, ("fjord", "mesa", "tundra"), capsys) as agents:
        await start_services(agents, "cart")
        await break_local_pods(agents, ("cart",), 125.5)
        await agents.kill("tundra")
        text = await history(agents, at="mesa")
        assert "fjord shop/cart 2 m 5 s - failover (global): New connections go to mesa" in text
        assert "the routes of clients in tundra are missing: " in text
        assert "The record holds routes, not errors" in text
        only_mesa = await history(agents, "--at", "mesa")
        assert ("2 m 5 s" in only_mesa, "covers the clients in mesa since" in only_mesa) == (
            False,
            True,
        )
        assert (await agents.command("history", "--at", "tundra")).status == 3

        document = await agents.document("history", at="mesa")
        assert (
            document["routes"]["items"]
            == (await agents.query("mesa", "past_routes", 0, ""))["items"]
        )
        assert "failover" in {row["outcome"] for row in document["other_routes"]["fjord"]["items"]}
        assert (document["cluster"], document["complete"]) == ("mesa", False)
        assert [gap["cluster"] for gap in document["unchecked"]] == ["tundra"]


@pytest.mark.slow
@in_virtual_time
async def test_a_deleted_service_keeps_its_failovers(tmp_path, capsys):
    async with ApiServerHarness(tmp_path, ("fjord", "mesa"), capsys) as agents:
        await start_services(agents, "cart", "pay")
        await break_local_pods(agents, ("cart",), 125.5)
        for store in agents.stores.values():
            store.remove("Service", "shop", "cart")
            store.remove("EndpointSlice", "shop", "cart-ipv4")
        await agents.clock.sleep(120)
        text = await history(agents)
        assert ("shop/cart 2 m 5 s - failover" in text, "so far" in text) == (True, False)
        assert "because fjord has no ready endpoints" in await history(agents, "shop/cart")
