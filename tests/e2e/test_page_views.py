"""Each view of the status page has an address, keeps its place, and knows when its data is old."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from replicator.address import TcpAddress
from replicator.errors import CheckFailedError
from replicator.gossip.origins.decisions import Subject
from tests.e2e.fake_shop import Shop, page_of
from tests.e2e.status_page import (
    IN_CHROMIUM,
    PHONE,
    click,
    element,
    is_on_screen,
    reload,
    row,
    shows,
    text_of,
)
from tests.support.decisions import decision, shown
from tests.support.fake_views import ServedViews

pytestmark = IN_CHROMIUM
SELECTED = "[aria-selected=true]"
GOOD = element("#verdict.good")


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
    query = f"?{key}=<b id=no>x;y&service=<b id=no>/cart"
    async with page_of(Shop(), tmp_path, query) as (tab, _):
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


async def test_a_link_a_reload_and_back_scroll_to_a_service_far_down_the_list(tmp_path):
    names = [f"shop/web-{number:03}" for number in range(260)]
    async with page_of(Shop(*names), tmp_path, f"?service={names[229]}") as (tab, _):
        await shows_selected(tab, names[229])
        await reload(tab)
        await shows_selected(tab, names[229])
        await tab.value("$('services').scrollTop = 0")
        await click(tab, row(names[1]))
        await shows_selected(tab, names[1])
        await tab.value("history.back()")
        await shows_selected(tab, names[229])


async def shows_selected(tab, name):
    await shows(tab, SELECTED, name, 15)
    inner = await tab.value(f"{element(SELECTED)}.getBoundingClientRect().toJSON()")
    outer = await tab.value("$('services').getBoundingClientRect().toJSON()")
    assert outer["top"] - 1 <= inner["top"] < inner["bottom"] <= outer["bottom"] + 1


async def test_an_address_with_a_bare_service_name_asks_for_the_namespace(tmp_path):
    async with page_of(Shop(), tmp_path) as (tab, served):
        for name in ("cart", "shop/", "/cart", "shop/cart/http"):
            await tab.open(f"http://{served.address}/?service={name}&explain=mesa")
            await shows(tab, "#route", f"as NAMESPACE/NAME, not as {name}", 15)
            await shows(tab, "#detail-body", "NAMESPACE/NAME", 15)


async def test_the_filter_is_on_only_if_the_address_turns_it_on(tmp_path):
    async with page_of(Shop(), tmp_path) as (tab, served):
        for setting, is_on in {"0": False, "1": True, "false": False, "true": True}.items():
            await tab.open(f"http://{served.address}/?affected={setting}")
            await shows(tab, "#found", "0 affected services" if is_on else "2 services", 15)
            assert await tab.value("$('affected').checked") == is_on


@pytest.mark.parametrize("latency_ms", [0, 400], ids=["after the result", "before it"])
async def test_enter_without_a_match_opens_nothing(tmp_path, latency_ms):
    async with page_of(Shop(), tmp_path) as (tab, _):
        await tab.send("Network.enable")
        slow = {"latency": latency_ms, "downloadThroughput": -1, "uploadThroughput": -1}
        await tab.send("Network.emulateNetworkConditions", offline=False, **slow)
        await click(tab, "#search")
        await tab.type("carts")
        if not latency_ms:
            await shows(tab, "#found", "0 services found")
        await tab.press("Enter", 13, "\r")
        assert not await tab.value("$('detail').open")
        await shows(tab, "#found", "0 services found")
        assert await tab.value("location.search") == "?search=carts"
        await tab.press("Backspace", 8)
        await shows(tab, SELECTED, "shop/cart")
        assert not await tab.value("$('detail').open")


async def test_commands_are_shown_as_code_and_markup_in_them_stays_text(tmp_path):
    views = Shop()
    views.status_document["problems"] = [
        {"code": "odd", "message": "a `stray mark", "cure": "run `replicator <b id=no>x</b>`"}
    ]
    async with page_of(views, tmp_path, "?cluster=mesa") as (tab, _):
        for place in ("#cure", "#reports"):
            await shows(tab, f"{place} code", "replicator <b id=no>x</b>", 15)
        assert "a `stray mark; run replicator <b" in await text_of(tab, "#reports")
        assert not await tab.value(element("#no"))


async def test_the_data_is_dated_by_the_agents_clock_if_the_browsers_is_wrong(tmp_path):
    three_hours_ahead = "{ const now = Date.now; Date.now = () => now() + 3 * 3600 * 1000; }"
    async with page_of(Shop(), tmp_path, "?service=shop/cart&explain=mesa") as (tab, _):
        await tab.send("Page.addScriptToEvaluateOnNewDocument", source=three_hours_ahead)
        await reload(tab)
        for place in ("#whose", "#detail .age", "#latest"):
            await shows(tab, place, " UTC")
            text = re.search(r"[\d-]+ [\d:]+(?= UTC)", await text_of(tab, place))[0]
            dated = datetime.fromisoformat(f"{text}Z")
            assert abs(dated - datetime.now(UTC)) < timedelta(minutes=5), place
        assert not await tab.value(element(".old"))


@pytest.mark.parametrize("slow", ["status", "history", "explain"])
async def test_all_sections_show_the_end_of_a_drain_together_on_a_busy_agent(tmp_path, slow):
    delay = """{
        const original = fetch;
        window.delayed = 0;
        window.fetch = async (url, options) => {
            if (url.startsWith('/v1/%s')) {
                await new Promise((go) => setTimeout(go, 500));
                window.delayed++;
            }
            return original(url, options);
        };
    }"""
    record = """
        window.seen = new Set();
        window.drained = () => [
            $('sentence').textContent.includes('drained'),
            $('clusters').textContent.includes('drained'),
            $('rows').textContent.includes('To mesa'),
            $('route').textContent.includes('to mesa'),
        ].join();
        setInterval(() => seen.add(drained()), 10)"""
    before, after = "true,true,true,true", "false,false,false,false"
    views = Shop()
    views.decision_rows = [shown(decision("drain", Subject("fjord"), "drained"))]
    views.status_document["routing"] = {"paths": [], "restrictions": views.decision_rows}

    def undrain():
        views.decision_rows = views.status_document["routing"]["restrictions"] = []
        views.active = "fjord"
        views.deploy("shop/cart", "shop/search")

    async with page_of(views, tmp_path) as (tab, served):
        await shows(tab, "#route", "goes to mesa")
        await shows(tab, "#clusters", "drained")
        await tab.value(delay % slow)
        await tab.until("delayed >= 2")  # The page now polls that query less often.
        await tab.value(record)
        await tab.until("seen.size")
        served.when_watched(undrain)  # In the server's thread, so no answer has half of it.
        await tab.until(f"seen.has('{after}')")
        assert await tab.value("[...seen]") == [before, after]


@pytest.mark.parametrize("padding", [0, 55], ids=["long routes", "long names too"])
async def test_a_link_shows_its_service_among_rows_that_wrap(tmp_path, padding):
    names = [f"shop/web-{number:03}{'x' * padding * (number % 2)}" for number in range(260)]
    views = Shop(*names)
    for service in views.service_rows[1::2]:
        service["route"] = {"outcome": "failover", "active": ["eu-central-1", "ap-southeast-2"]}
    async with page_of(views, tmp_path, size=(1280, 800)) as (tab, served):
        for number in (69, 78, 110, 259):
            await tab.open(f"http://{served.address}/?service={names[number]}")
            await tab.until("list.revealed && !$('rows').querySelector('[data-name=\"\"]')")
            await tab.value("render(); render()")
            await shows_selected(tab, names[number])


async def test_the_screen_readers_status_follows_a_problem_that_gets_worse(tmp_path):
    # The diagnosis asks the peers too, so it can know of an outage before any status shows it.
    diagnose_an_outage = """{
        const original = fetch;
        window.fetch = async (url, options) => {
            const response = await original(url, options);
            if (url != '/v1/causes') return response;
            const diagnosis = await response.json();
            Object.assign(diagnosis.items[0], {message: 'pods unreachable', exit_status: 1});
            return Response.json(diagnosis);
        };
    }"""
    views = Shop()
    views.status_document["peers"][0]["last_beat_age_seconds"] = 3.0
    async with page_of(views, tmp_path) as (tab, _):
        await tab.until("$('said').textContent.includes('heartbeats are late')")
        await tab.value(diagnose_an_outage)
        await shows(tab, "#verdict.bad", "pods unreachable")
        await tab.until("$('said').textContent.startsWith($('sentence').textContent)", 5)


async def test_the_header_is_not_green_while_a_cluster_has_not_answered(tmp_path):
    views = Shop()
    views.unlinked = {"tundra"}
    async with page_of(views, tmp_path) as (tab, _):
        await shows(tab, "#partial", "No answer from tundra")
        assert await text_of(tab, "#sentence") == "The clusters that answered report no fault."
        assert not await tab.value("document.title.startsWith('✓')")
        views.unlinked = set()
        await tab.until(GOOD)


@pytest.mark.parametrize(
    ("has_causes", "expected"),
    [
        (True, ["2 services for 1 m 40 s", "shop/pay for 5.0 s", "shop/cart for 10 s"]),
        (False, ["3 services for 1 m 40 s"]),
    ],
    ids=["by cause", "by time, for an agent that names no causes"],
)
async def test_the_timeline_groups_the_routes_of_overlapping_faults(tmp_path, has_causes, expected):
    def route(service, start, end, *causes):
        times = {"at": f"{start}000000000", "until": f"{end}000000000", "first": False}
        change = {"output": "global", "outcome": "failover", "shadow": False}
        about = {"service": f"shop/{service}", "message": "<b id=no>moved</b>"}
        return times | change | about | ({"causes": causes} if has_causes else {})

    routes = [
        route("cart", 100, 130, "fjord"),
        route("cart", 130, 140, "fjord", "tundra"),
        route("cart", 140, 200, "fjord"),
        route("pay", 110, 115, "mesa"),
        route("search", 103, 190, "fjord"),
    ]
    views = Shop()
    record = views.past_routes(0, "") | {"items": routes, "now": "300000000000"}
    views.past_routes = lambda *_: record
    async with page_of(views, tmp_path) as (tab, _):
        await shows(tab, "#events", "<b id=no>moved</b>", 15)
        titles = "[...$('events').querySelectorAll('summary')].map((title) => title.textContent)"
        assert [title.split(":")[0] for title in reversed(await tab.value(titles))] == expected
