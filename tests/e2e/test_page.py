"""The agent's status page in a real Chromium."""

import json
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from clusters.runtime.clock import SystemClock
from replicator.gossip.origins.decisions import Subject
from replicator.lab.harness.processes import AGENT, Churn, World
from replicator.lab.harness.relay import REGIONS, one_way_ms
from tests.e2e.status_page import IN_CHROMIUM
from tests.support.browser import browsing
from tests.support.decisions import decision, shown
from tests.support.fake_views import FakeViews, ServedViews, cluster, path, peer

pytestmark = IN_CHROMIUM
GOOD = "document.querySelector('#verdict.good')"
CUT = "document.querySelector('#map line.bad')"


@pytest.fixture
async def five_regions(tmp_path: Path) -> AsyncIterator[World]:
    """Five regions under constant churn."""
    clock = SystemClock()
    found = World(tmp_path, REGIONS, Churn(20, 6, 3.0, 1, 0.0), one_way_ms, clock, AGENT)
    try:
        await found.start(datetime.now(UTC))
        await found.wait_ready(clock.monotonic() + 90, lambda _: None)
        yield found
    finally:
        await found.stop()


async def test_the_status_page_shows_changes_and_a_partition_without_a_reload(
    five_regions: World, tmp_path: Path
) -> None:
    async with browsing(tmp_path / "browser") as tab:
        await tab.open(f"http://{five_regions.address(REGIONS[0])}/")
        await tab.until(GOOD)
        await tab.until("document.querySelectorAll('#map line').length == 10")
        # These agents have no target, so they route only the services that a client requests.
        await tab.value("fetch('/v1/routed').then((response) => response.text())")
        changes = "parseInt(document.getElementById('latest').textContent)"
        before = await tab.value(changes)
        await tab.until(f"{changes} > {before or 0}")

        await tab.value("document.getElementById('search').focus()")
        await tab.type("shop/")
        await tab.until("document.querySelector('[role=option]')?.textContent.startsWith('shop/')")
        await tab.press("ArrowDown", 40)
        await tab.press("Enter", 13, "\r")
        told = "document.querySelector('#detail[open] details p')?.textContent"
        await tab.until(f"{told}?.includes('belongs to')")
        await tab.press("Escape", 27)
        await tab.until("!document.getElementById('detail').open")
        await tab.value("document.getElementById('search').select()")
        await tab.press("Delete", 46)
        await tab.value("document.activeElement.blur()")
        await tab.value("document.querySelector('#clusters button').click()")
        await tab.until("document.querySelectorAll('#what-if summary').length == 4")
        await tab.press("Escape", 27)
        await tab.value("document.activeElement.blur()")
        assert tab.errors == []

        five_regions.relays.cut(REGIONS[-1])
        await tab.until(CUT)
        blamed = f"Cluster {REGIONS[-1]}: its agents are down or disconnected."
        await tab.until(f"document.getElementById('sentence').textContent == '{blamed}'")
        await tab.until("document.querySelectorAll('#map line.bad').length == 4")
        await tab.until(
            "document.getElementById('cure').textContent.includes('for clients in')", 60
        )
        await tab.until("document.getElementById('rows').textContent.includes('silent')")
        five_regions.relays.heal(REGIONS[-1])
        await tab.until(f"{GOOD} && !{CUT}")


async def test_the_page_renders_only_the_visible_rows_of_ten_thousand_services(
    tmp_path: Path,
) -> None:
    names = [f"region-{number:02}" for number in range(20)]
    views = FakeViews()
    views.status_document["agent"]["cluster"] = names[0]
    views.status_document["clusters"] = [cluster(name, self=name == names[0]) for name in names]
    views.status_document["peers"] = [peer(name) for name in names[1:]]
    offer = {"cluster": names[0], "exported": True, "endpoints": 3, "ready": 2}
    views.service_rows = [
        {"namespace": "shop", "service": f"service-{number:05}", "clusters": [offer]}
        for number in range(10_000)
    ]
    rows = "[...document.querySelectorAll('[role=option]')]"
    with ServedViews(views) as served:
        async with browsing(tmp_path) as tab:
            await tab.open(f"http://{served.address}/")
            await tab.until(f"{GOOD} && {rows}.length")
            assert await tab.value("document.querySelectorAll('#map circle').length") == 20
            await tab.value("document.getElementById('services').focus()")
            await tab.press("End", 35)
            await tab.until(f"{rows}.at(-1)?.textContent.startsWith('shop/service-09999')")
            assert await tab.value(f"{rows}.length") < 100
            error = {"code": "odd", "message": "<b id=no>odd</b>", "cure": "look"}
            views.status_document["problems"] = [error]
            await tab.until("document.getElementById('sentence').textContent.includes('<b id=no>')")
            assert await tab.value("document.getElementById('no')") is None
            assert tab.errors == []


async def test_the_page_on_a_phone_shows_whole_names_and_the_missing_views(tmp_path):
    views = FakeViews()
    views.unlinked = {"tundra"}
    offer = {"cluster": "tundra", "exported": True, "endpoints": 3, "ready": 2}
    views.service_rows = [
        {"namespace": "shop", "service": name, "clusters": [offer]}
        for name in ("cart", "recommendation-engine", "x" * 63, "zebra")
    ]
    rows = "[...document.querySelectorAll('[role=option]')]"
    is_whole = "row.firstChild.scrollWidth <= row.firstChild.clientWidth"
    is_apart = "row.offsetTop + row.offsetHeight <= (row.nextSibling?.offsetTop ?? Infinity) + 1"
    with ServedViews(views) as served:
        async with browsing(tmp_path) as tab:
            await tab.open(f"http://{served.address}/")
            await tab.picture(tmp_path / "phone.png", 390, 844, "light")
            await tab.until(f"{rows}.length == 4")
            await tab.until(f"{rows}.every((row) => {is_whole} && {is_apart})")
            assert await tab.value("document.documentElement.scrollWidth") <= 390
            await tab.until("document.body.innerText.includes('No answer from tundra')")
            views.unlinked = set()
            await tab.until("!document.body.innerText.includes('No answer')")


async def test_the_status_page_names_an_unreachable_zone_as_plain_text_in_map_and_table(
    tmp_path: Path,
) -> None:
    views = FakeViews()
    zones = [{"zone": "<b id=no>a</b>", "since": "1", "refused": False}]
    views.status_document["routing"] = {"paths": [path("fjord", unreachable_zones=zones)]}
    with ServedViews(views) as served:
        async with browsing(tmp_path) as tab:
            await tab.open(f"http://{served.address}/")
            await tab.until("document.querySelector('#map .bad .small')")
            note = await tab.value("document.querySelector('#map .bad .small').textContent")
            assert note == "zone <b id=no>a</b> unreachable"
            row = await tab.value("document.querySelector('#clusters .bad').textContent")
            assert "reachable except <b id=no>a</b>" in row
            assert await tab.value("document.getElementById('no')") is None
            assert tab.errors == []


async def test_the_status_page_shows_a_drain_that_moves_no_traffic_in_headline_and_map(
    tmp_path: Path,
) -> None:
    views = FakeViews()
    views.service_rows = [{"namespace": "shop", "service": "cart", "clusters": []}]
    drain = shown(decision("drain", Subject("fjord"), "drained", reason="<b id=no>x</b>"))
    weight = shown(decision("weight", Subject("tundra", "shop", "cart"), 25))
    marks = "[...document.querySelectorAll('#map .restricted .small')].map((e) => e.textContent)"
    with ServedViews(views) as served:
        async with browsing(tmp_path) as tab:
            views.decision_rows = [drain, weight]
            views.status_document["routing"] = {"paths": [], "restrictions": [drain, weight]}
            await tab.open(f"http://{served.address}/")
            await tab.until("document.querySelector('#verdict.warning')")
            headline = await tab.value("document.getElementById('sentence').textContent")
            assert headline.startswith("fjord is drained by kim since ")
            assert headline.endswith("(<b id=no>x</b>).")
            await tab.until(f"{marks}.join() == '1 service weighted,drained'")
            await tab.until("document.getElementById('found').textContent == '1 service'")
            views.decision_rows = []
            views.status_document["routing"] = {"paths": [], "restrictions": []}
            await tab.until(f"{GOOD} && !{marks}.length")
            assert tab.errors == []


async def test_each_sentence_of_a_diagnosis_is_capitalized_unless_it_starts_with_a_name(tmp_path):
    details = ["its agent is silent too", "fjord: no answer", "shop/cart is not written"]
    cause = {"scope": "cluster", "subject": "x", "impact": "", "cure": "", "details": details}
    with ServedViews(FakeViews()) as served:
        async with browsing(tmp_path) as tab:
            await tab.open(f"http://{served.address}/")
            await tab.until(GOOD)
            text = await tab.value(f"sentences(describeCause({json.dumps(cause)}).rest)")
    assert text == "Its agent is silent too. fjord: no answer. shop/cart is not written."


async def test_the_headline_shows_a_new_fault_while_the_diagnosis_is_still_awaited(tmp_path):
    views = FakeViews()
    delay_the_diagnosis = """{
        const original = fetch;
        const released = new Promise((go) => { window.release = go; });
        window.fetch = async (url, options) => {
            if (url != '/v1/causes') return original(url, options);
            window.delayed = true;
            await released;
            return original(url);
        };
    }"""
    headline = "document.getElementById('sentence').textContent"
    with ServedViews(views) as served:
        async with browsing(tmp_path) as tab:
            await tab.open(f"http://{served.address}/")
            await tab.until(GOOD)
            await tab.value(delay_the_diagnosis)
            await tab.until("window.delayed")
            views.status_document["problems"] = [{"code": "odd", "message": "it broke", "cure": ""}]
            await tab.until("known.status.findings.length")
            assert await tab.value(headline) == "It broke."
            assert await tab.value("document.getElementById('verdict').className") == "bad"
            views.status_document["problems"] = []
            await tab.value("release()")
            await tab.until(GOOD)
            assert tab.errors == []
