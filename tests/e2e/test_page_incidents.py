"""What the status page says about an incident, during it and afterwards, with whole agents."""

import re

import pytest

from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.e2e.status_page import IN_CHROMIUM, click, element, reload, row, shows, text_of
from tests.e2e.virtual_page import BrowsedAgents, reading
from tests.integration.clustersets import as_operator
from tests.integration.drain_fixtures import NO_DELAY, NODE, Census, with_backend
from tests.support.browser import Tab

pytestmark = IN_CHROMIUM
ENTRIES = "[...$('events').children].map((entry) => entry.lastChild.innerText)"
PATIENCE = 20


async def choose_clients(tab, cluster):
    choose = f"$('clients').value = '{cluster}'; $('clients').dispatchEvent(new Event('change'))"
    await tab.value(choose)


async def stop_pods(agents, cluster, service, seconds):
    agents.deploy(cluster, service, pod="unready")
    await agents.clock.sleep(seconds)
    agents.deploy(cluster, service)
    await agents.clock.sleep(30)


@in_virtual_time
async def test_an_outage_of_half_of_260_services_is_one_entry_that_opens_to_each(tmp_path, capsys):
    names = [f"web-{number:03}" for number in range(260)]
    async with BrowsedAgents(tmp_path, ("fjord", "mesa", "tundra"), capsys) as agents:
        ordered = GLOBAL | {"replicator.dev/failover": "mesa,tundra"}
        for name in names[::2]:
            agents.deploy("fjord", name)
        for name in names[1::2]:
            agents.deploy("fjord", name, pod=None, selector=None, annotations=ordered)
            agents.deploy("mesa", name)
            if name != names[-1]:
                agents.deploy("tundra", name)
        await agents.settle(70)
        agents.dropped.update(agents.addresses("mesa", name)[0] for name in names)
        await agents.clock.sleep(40)
        async with reading(agents, "fjord") as read:
            await read(shows, "#events", "130 services for ", PATIENCE)
            await read(shows, "#events", " so far, 1 of them with last resort (global)")
            agents.dropped.clear()
            await agents.clock.sleep(90)
            await read(Tab.until, "!$('events').innerText.includes('so far')")
            assert (
                sum("mesa is unreachable" in text for text in await read(Tab.value, ENTRIES)) == 1
            )
            await read(click, "#events summary")
            await read(Tab.until, "$('events').querySelectorAll('[data-service]').length == 130")
            await read(click, "[data-service='shop/web-201']")
            await read(shows, "#past", "failover (global): New connections go to tundra")
            wide = " ".join((await agents.command("history", "-o", "wide")).out.split())
            [(day, time, lasted)] = re.findall(
                r"(\S+)T([\d:]+)\S+ fjord shop/web-201 (\d[\d. ms]+) - failover \(global\): "
                r"New connections go to tundra because mesa is unreachable",
                wide,
            )
            shown = re.search(rf"{day} {time} UTC\t(.*)\tfailover", await read(text_of, "#past"))
            assert shown[1].split()[:-2] == lasted.split()[:-2]
            assert abs(float(shown[1].split()[-2]) - float(lasted.split()[-2])) <= 1
            await read(Tab.press, "Escape", 27)
            await read(click, "#verdicts summary")
            await read(shows, "#verdict-list", "mesa is reachable again")


@pytest.mark.parametrize(
    ("overlap", "beginnings"),
    [(False, ["shop/pay for 10 m", "shop/cart for 20 s"]), (True, ["2 services for 10 m"])],
)
@in_virtual_time
async def test_a_lasting_failover_does_not_hide_behind_one_that_has_ended(
    tmp_path, overlap, beginnings
):
    async with BrowsedAgents(tmp_path, ("fjord", "mesa")) as agents:
        agents.deploy_everywhere("cart", "pay")
        await agents.settle(90)
        agents.deploy("fjord", "cart", pod="unready")
        await agents.clock.sleep(10)
        agents.deploy("fjord", "cart")
        await agents.clock.sleep(1 if overlap else 40)
        agents.deploy("fjord", "pay", pod="unready")
        await agents.clock.sleep(610)
        async with reading(agents, "fjord") as read:
            await read(shows, "#events", "so far", PATIENCE)
            entries = await read(Tab.value, ENTRIES)
            assert "shop/pay" in entries[0]
            assert all(map(str.startswith, entries, beginnings, strict=False)), entries


@in_virtual_time
async def test_the_timeline_says_whose_clients_it_covers_and_keeps_a_deleted_service(tmp_path):
    async with BrowsedAgents(tmp_path, ("fjord", "mesa")) as agents:
        agents.deploy_everywhere("cart", "pay")
        await agents.settle(90)
        await stop_pods(agents, "mesa", "cart", 15)
        await stop_pods(agents, "mesa", "cart", 125)
        async with reading(agents, "fjord") as read:
            await read(shows, "#extent", "covers only the clients in fjord", PATIENCE)
            assert "mesa has no ready" not in await read(text_of, "#events")
            await read(choose_clients, "mesa")
            await read(shows, "#events", "shop/cart for 2 m 1")
            for store in agents.stores.values():
                store.remove("Service", "shop", "cart")
                store.remove("EndpointSlice", "shop", "cart-ipv4")
            await agents.clock.sleep(120)
            await read(reload)
            await read(shows, "#extent", "covers only the clients in mesa")
            await read(shows, "#found", "1 service")
            entries = await read(Tab.value, ENTRIES)
            assert sum(text.startswith("shop/cart for 25 s: failover") for text in entries) == 1
            await read(click, "#events summary")
            await read(click, "#events [data-service]")
            await read(shows, "#past", "because mesa has no ready endpoints")
            await read(Tab.press, "Escape", 27)
            await agents.kill("mesa")
            await read(shows, "#extent", "Could not list the routes of mesa")


@in_virtual_time
async def test_an_evacuation_is_one_request_and_unconfirmed_while_an_agent_is_silent(
    tmp_path, capsys, monkeypatch
):
    async with BrowsedAgents(tmp_path, ("fjord", "mesa"), capsys) as agents:
        with_backend(agents)
        await agents.settle(40)
        as_operator(agents, monkeypatch)
        await agents.command("drain", "mesa", "--evacuate", "--reason", "<b id=no>x</b>")
        async with reading(agents, "fjord", "?cluster=mesa") as read:
            await read(shows, "#verdict", "mesa is evacuated by oncall")
            await read(shows, "#reports", "State: fresh, evacuated.")
            agents.freeze("mesa")
            await read(shows, "#reports", "it is unknown whether clients in mesa moved", PATIENCE)
            await read(shows, "#clusters", "evacuation unconfirmed")
            await read(shows, "#reports", "Its own agent has not answered")
            assert "is evacuated" not in await read(Tab.value, "document.body.innerText")
            decided = [text for text in await read(Tab.value, ENTRIES) if "oncall" in text]
            assert decided == ["mesa: evacuation requested by oncall (<b id=no>x</b>)"]
            agents.thaw("mesa")
            await read(shows, "#verdict", "mesa is evacuated by oncall")


@in_virtual_time
async def test_the_header_names_stopped_local_pods_beside_their_lost_backup(tmp_path):
    async with BrowsedAgents(tmp_path, ("fjord", "mesa")) as agents:
        agents.deploy_everywhere("cart")
        await agents.settle(40)
        agents.deploy("fjord", "cart", pod="unready")
        agents.dropped.update(agents.addresses("mesa", "cart"))
        await agents.clock.sleep(40)
        async with reading(agents, "fjord") as read:
            await read(shows, "#sentence", "mesa")
            await read(shows, "#cure", "fjord has no ready endpoints for shop/cart", PATIENCE)


@in_virtual_time
async def test_a_prediction_names_the_connections_that_a_failover_may_have_left(tmp_path):
    async with BrowsedAgents(tmp_path, ("fjord", "mesa")) as agents:
        agents.deploy_everywhere("cart")
        await agents.settle(40)
        await stop_pods(agents, "fjord", "cart", 20)
        async with reading(agents, "fjord", "?cluster=mesa") as read:
            remaining = "Clients of shop/cart in fjord may still have open connections to mesa"
            await read(shows, "#what-if", remaining, PATIENCE)


@in_virtual_time
async def test_a_standbys_page_claims_nothing_and_fills_when_it_takes_over(tmp_path):
    async with BrowsedAgents(tmp_path, ("fjord-a", "fjord-b", "mesa-a")) as agents:
        for cluster in ("fjord", "mesa"):
            agents.deploy(cluster, "cart")
        leader, standby = await agents.start_with_standby()
        await agents.clock.sleep(30)
        async with reading(agents, standby) as read:
            await read(shows, "#sentence", "This agent is on standby")
            await read(shows, "#found", "Only the leader knows the services")
            await read(shows, "#extent", "Only the leader has a timeline", PATIENCE)
            assert await read(Tab.value, "document.title.startsWith('fjord')")
            assert not await read(Tab.value, "$('clients').checkVisibility()")
            await agents.stop(leader)
            await read(shows, row("shop/cart"), "To fjord")
            await read(shows, "#extent", "covers only the clients in fjord")


@in_virtual_time
async def test_an_imports_panel_has_its_route_its_history_and_the_node_agents_count(tmp_path):
    async with BrowsedAgents(tmp_path, ("fjord", "mesa", "tundra")) as agents:
        for cluster in ("mesa", "tundra"):
            agents.deploy(cluster, "cart", annotations={}, export=True)
        await agents.settle(40)
        agents.dropped.update(agents.addresses("mesa", "cart"))
        await agents.clock.sleep(40)
        async with reading(agents, "fjord", "?service=shop/cart&explain=fjord") as read:
            await read(shows, "#detail-body h3", "ServiceImport")
            await read(shows, "#connections", "this cluster has no node agents")
            census = Census(6, stay=NO_DELAY, uncounted=[NODE])
            object.__setattr__(agents["fjord"].views, "census", census)
            await read(shows, "#connections", f"Open connections: 6 to fjord ({NO_DELAY})")
            await read(shows, "#connections", "on 1 node (n1) are unknown: it is IPVS")
            census.numbers = [0]
            await read(Tab.until, "!$('connections').innerText.includes('6 to')")
            assert "none" not in await read(text_of, "#connections")
            census.uncounted = []
            await read(shows, "#connections", "Open connections: none.")
            await read(shows, "#past", " so far\tfailover (import): New connections go", PATIENCE)
            assert await read(Tab.value, element(row("shop/cart") + ".bad") + " !== null")
