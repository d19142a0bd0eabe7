"""Each view of the status page has an address, keeps its place, and knows when its data is old."""

import contextlib

import pytest

from replicator.api.address import TcpAddress
from replicator.errors import CheckFailedError
from replicator.origins.decisions import Subject
from tests.e2e.status_page import (
    DESKTOP,
    IN_CHROMIUM,
    PHONE,
    click,
    element,
    is_on_screen,
    reload,
    resize,
    row,
    shows,
    text_of,
)
from tests.support.browser import browsing
from tests.support.decisions import decision, shown
from tests.support.fake_views import FakeViews, ServedViews

pytestmark = IN_CHROMIUM
SELECTED = "[aria-selected=true]"
GOOD = element("#verdict.good")


class Shop(FakeViews):
    """An agent in mesa whose services all go to ``active``."""

    def __init__(self, *names, active="mesa"):
        super().__init__()
        self.active = active
        self.deploy(*names or ("shop/cart", "shop/search"))

    def deploy(self, *names):
        offer = {"cluster": self.active, "exported": True, "endpoints": 3, "ready": 3}
        route = {"outcome": "normal", "active": [self.active]}
        self.service_rows = [
            {"namespace": namespace, "service": service, "clusters": [offer], "route": route}
            for namespace, service in sorted(name.split("/") for name in names)
        ]

    def explain(self, key, address):
        message = f"{key} goes to {self.active}."
        route = {"output": "global", "title": "Global", "outcome": "normal", "clusters": []}
        return super().explain(key, address) | {"routes": [route | {"message": message}]}


@contextlib.asynccontextmanager
async def page_of(views, folder, query="", size=DESKTOP):
    with ServedViews(views) as served:
        async with browsing(folder) as tab:
            await resize(tab, *size)
            await tab.open(f"http://{served.address}/{query}")
            await tab.until(element("#verdict:not(.waiting)"))
            yield tab, served
            assert [error for error in tab.errors if "'exception'" in error] == []


async def test_back_forward_and_reload_keep_each_view(tmp_path):
    async with page_of(Shop(), tmp_path) as (tab, _):
        await click(tab, row("shop/search"))
        await click(tab, "#explain")
        assert await tab.value("location.search") == "?service=shop/search&explain=mesa"
        await reload(tab)
        await shows(tab, "#detail-body", "shop/search goes to mesa")
        await tab.press("Escape", 27)
        await tab.until("location.search == '?service=shop/search' && !$('detail').open")
        await click(tab, "#clusters [data-cluster=fjord]")
        await reload(tab)
        await shows(tab, "#detail", "What if fjord goes down?")
        await tab.value("history.back()")
        await tab.until("!$('detail').open")
        await tab.value("history.back()")
        await shows(tab, "#detail-title", "shop/search")
        await tab.value("history.go(-2)")
        await shows(tab, SELECTED, "shop/cart")
        await tab.value("history.forward()")
        await shows(tab, "#route", "search goes to mesa")


@pytest.mark.parametrize("key", ["cluster", "explain"])
async def test_an_address_with_an_unknown_cluster_offers_no_command(tmp_path, key):
    async with page_of(Shop(), tmp_path, f"?{key}=<b id=no>x;y&service=<b id=no>") as (tab, _):
        await shows(tab, "#detail-body", "knows no cluster <b id=no>x;y")
        await shows(tab, "#route", "is not a DNS label")
        assert not await tab.value(element("#no, pre"))


@pytest.mark.parametrize("name", ["shop/cart", "shop/search"])
async def test_the_selection_keeps_its_service_when_another_is_deployed(tmp_path, name):
    views = Shop()
    async with page_of(views, tmp_path) as (tab, _):
        await shows(tab, SELECTED, "shop/cart")
        if name != "shop/cart":
            await click(tab, row(name))
        views.deploy("auth/login", "shop/cart", "shop/search")
        await shows(tab, "#found", "3 services")
        assert name in await text_of(tab, SELECTED)


async def test_enter_before_the_results_opens_the_service_that_was_searched_for(tmp_path):
    async with page_of(Shop("my-shop/search", "shop/cart", "shop/search"), tmp_path) as (tab, _):
        await tab.send("Network.enable")
        slow = {"latency": 400, "downloadThroughput": -1, "uploadThroughput": -1}
        await tab.send("Network.emulateNetworkConditions", offline=False, **slow)
        await click(tab, "#search")
        await tab.type("shop/search")
        await tab.press("Enter", 13, "\r")
        await shows(tab, "#detail-body", "goes to")
        assert await text_of(tab, "#detail-title") == "shop/search"


async def test_the_choice_of_a_cluster_keeps_the_focus(tmp_path):
    views = Shop()
    async with page_of(views, tmp_path, "?service=shop/cart&explain=mesa") as (tab, _):
        await tab.value("$('where').focus()")
        await tab.press("ArrowDown", 40)
        await tab.until("location.search.includes('explain=tundra')")
        views.unlinked = {"tundra"}
        await shows(tab, "#detail-body", "Could not query tundra: there is no link")
        assert await tab.value("document.activeElement.id") == "where"


async def test_a_hidden_tab_has_a_neutral_title_and_returns_without_its_old_verdict(tmp_path):
    views = Shop()
    set_hidden = """
        Object.defineProperty(document, 'hidden', {value: %s, configurable: true});
        document.dispatchEvent(new Event('visibilitychange'));
        [document.title, $('verdict').className, $('traffic').classList.contains('old')]"""
    async with page_of(views, tmp_path) as (tab, _):
        assert await tab.value("document.title") == "✓ mesa – Replicator"  # noqa: RUF001 - a dash
        assert (await tab.value(set_hidden % "true"))[0].startswith("mesa")
        views.status_document["problems"] = [{"code": "odd", "message": "it broke", "cure": ""}]
        await tab.until("[...answers.values()].every((answer) => !answer.isLoading)")
        assert (await tab.value(set_hidden % "false"))[1:] == ["waiting", True]
        await tab.until("document.title.startsWith('✗') && !document.querySelector('.old')")


async def test_a_panel_outlives_a_dropped_connection_and_a_change_of_leader(tmp_path):
    def refuse(*_, **__):
        raise CheckFailedError("this agent is a standby", cure="query the leader")

    views = Shop()
    views.decision_rows = [shown(decision("weight", Subject("tundra", "shop", "cart"), 25))]
    async with page_of(views, tmp_path, "?service=shop/cart&explain=mesa") as (tab, served):
        await shows(tab, "#detail-body", "goes to mesa")
        await shows(tab, "#events", "weight 25")
        port = int(served.address.rpartition(":")[2])
        served.stop()
        await shows(tab, "#detail .age", "Outdated")
        await shows(tab, "#cure", "The connection to the agent failed")
        assert "fetch" not in await tab.value("document.body.innerText")

        successor = Shop(active="fjord")
        leading = successor.status_document
        agent = leading["agent"] | {"role": "standby", "lease_holder": "77aa"}
        successor.status_document = leading | {"agent": agent, "clusters": [], "peers": []}
        successor.services = successor.explain = refuse
        with ServedViews(successor, TcpAddress("127.0.0.1", port)):
            await shows(tab, "#cure", "Instance 77aa is the leader")
            await shows(tab, "#detail-body", "on standby")
            text = await tab.value("document.body.innerText")
            assert not any(old in text for old in ("goes to", "To mesa", "weight 25", "fresh"))
            assert not await tab.value("document.title.startsWith('✓')")
            del successor.services, successor.explain
            successor.status_document = leading
            await shows(tab, "#detail-body", "goes to fjord")
            await tab.until(f"{GOOD} && !document.querySelector('.old')")


async def test_one_query_that_hangs_outdates_only_its_views(tmp_path):
    hang = """{
        const original = fetch;
        window.fetch = (url, options) => (url.startsWith('/v1/explain')
            ? new Promise(() => {}) : original(url, options));
    }"""
    async with page_of(Shop(), tmp_path, "?service=shop/cart&explain=mesa") as (tab, _):
        await shows(tab, "#detail-body", "goes to mesa")
        await tab.value(hang)
        await shows(tab, "#detail .age", "Outdated")
        await shows(tab, "#traffic .age", "Outdated")
        await tab.until(f"{GOOD} && !document.querySelector('#service-list.old')")


async def test_a_first_load_without_an_answer_says_so_and_recovers(tmp_path):
    views = Shop()
    views.failure = CheckFailedError("it is starting", cure="wait")
    async with page_of(views, tmp_path, "?cluster=fjord") as (tab, _):
        await shows(tab, "#detail .age", "has not responded")
        views.failure = None
        await shows(tab, "#detail", "What if fjord goes down?")


async def test_on_a_phone_a_tap_shows_its_result_and_a_long_name_grows_one_row(tmp_path):
    names = [f"shop/web-{number:02}" for number in range(63)]
    views = Shop(f"{'a' * 63}/{'b' * 63}", *names)
    async with page_of(views, tmp_path, size=PHONE) as (tab, _):
        await click(tab, row(names[-1]))
        await shows(tab, "#route", "web-62 goes to mesa")
        assert await is_on_screen(tab, "#route")
        heights = await tab.value("[...$('rows').children].map((row) => row.offsetHeight)")
        assert max(heights[1:]) < 55 < heights[0]
        buttons = "[...document.querySelectorAll('main button')]"
        assert min(await tab.value(f"{buttons}.map((button) => button.offsetHeight)")) >= 44
        await reload(tab)
        await shows(tab, SELECTED, names[-1])
        await tab.value("$('services').scrollIntoView()")
        assert await is_on_screen(tab, SELECTED)


async def test_scrolling_skips_no_row_of_a_long_list_with_tall_rows(tmp_path):
    views = Shop(*(f"{'a' * 63}/{'b' * 50}-{number:03}" for number in range(130)))
    scroll = """(async () => {
        const box = $('services'), seen = new Set();
        for (let top = 0; top < box.scrollHeight; top += 100) {
            box.scrollTop = top;
            render();
            while ($('rows').querySelector('[data-name=""]')) {
                await new Promise((go) => setTimeout(go, 50));
            }
            const frame = box.getBoundingClientRect();
            for (const row of $('rows').children) {
                const {top, bottom} = row.getBoundingClientRect();
                if (top >= frame.top && bottom <= frame.bottom + 2) seen.add(row.id);
            }
        }
        return seen.size;
    })()"""
    async with page_of(views, tmp_path) as (tab, _):
        await shows(tab, "#found", "130 services")
        assert await tab.value(scroll) == 130
