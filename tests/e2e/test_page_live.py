"""The status page follows real agents through faults, and never shows an old answer as current."""

import asyncio
import json
import re
import signal
import sys

import pytest

from replicator.lab.chaos.folders import replace
from replicator.lab.demo import workload
from replicator.lab.harness.relay import REGIONS
from tests.e2e.status_page import (
    DESKTOP,
    IN_CHROMIUM,
    PHONE,
    click,
    demo_world,
    element,
    is_on_screen,
    reload,
    resize,
    row,
    shows,
    text_of,
)
from tests.support.browser import browsing

pytestmark = IN_CHROMIUM
HOME, OREGON, IRELAND = REGIONS[:3]
WRITER = "replicator.dev/single-writer"


@pytest.fixture
async def demo(tmp_path):
    async with demo_world(tmp_path, REGIONS[:3]) as world:
        yield world


@pytest.fixture
async def tab(demo, tmp_path):
    async with browsing(tmp_path / "browser") as opened:
        await resize(opened, *DESKTOP)
        await opened.open(f"http://{demo.address(HOME)}/")
        await opened.until(element("#verdict.good"))
        yield opened
        assert [error for error in opened.errors if "'exception'" in error] == []


def deploy(demo, services, **annotations):
    """Add global Services, given the regions in which each shares the pods of shop/search."""
    for region in demo.regions:
        pods = [
            pod
            for pod in demo.network.pods.values()
            if (pod.service, pod.region) == (workload.SEARCH, region)
        ]
        items = []
        for name, regions in services.items():
            service = workload.service_of(name, demo.regions, has_pods=region in regions)
            service["metadata"]["annotations"] = {"replicator.dev/global": "true", **annotations}
            items += [service, workload.slice_of(name, pods if region in regions else [])]
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        replace(demo.home(region) / "source" / "more.yaml", text)


async def probed(tab):
    """Wait until probes have reached both remote regions, so that they can find an outage."""
    await tab.until("$('clusters').innerText.match(/\\breachable/g)?.length == 2", 60)


async def run(demo, *words):
    """Run a command line as the operator."""
    command = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", *words),
        env={"REPLICATOR_OPERATOR": str(demo.operator), "REPLICATOR_AGENT": demo.address(HOME)},
    )
    assert await command.wait() == 0


async def test_an_open_cluster_panel_follows_an_outage_and_the_timeline_outlives_it(demo, tab):
    await probed(tab)
    await click(tab, f"#clusters [data-cluster={OREGON}]")
    await shows(tab, "#reports", "No fault in this cluster")
    await shows(tab, "#detail", "Checked 2 of 2 clusters")
    demo.set_cut([OREGON])
    await shows(tab, "#reports", "Data path: unreachable")
    assert "No fault" not in await text_of(tab, "#reports")
    await shows(tab, "#what-if", f"Clients in {HOME}: no traffic would move")
    demo.set_cut([])
    await shows(tab, "#reports", "No fault in this cluster", 90)
    await shows(tab, "#reports", "Data path: reachable")

    await reload(tab)
    await shows(tab, "#detail-title", OREGON)
    await tab.press("Escape", 27)
    await shows(tab, "#events", f"{OREGON} is unreachable")
    await tab.until("!$('events').innerText.includes('so far')", 60)
    await click(tab, "#verdicts summary")
    await shows(tab, "#verdict-list", "is reachable again")
    await click(tab, row("shop/search"))
    await click(tab, "#explain")
    await shows(tab, "#past", "normal (global)")
    history = demo.clients[HOME].endpoint_history("shop", "search", None)
    changes = history["routes"]["items"] + history["verdicts"]["items"]
    assert {"failover", "normal", None} <= {change["outcome"] for change in changes}
    lines = await tab.value("[...$('verdict-list').children].map((line) => line.textContent)")
    lines = [line for line in lines if "shop/search" in line]
    lines += await tab.value("[...$('past').querySelectorAll('tr')].map((row) => row.textContent)")
    for message in {change["message"] for change in changes}:
        recorded = sum(change["message"] == message for change in changes)
        assert sum(line.endswith(f": {message}") for line in lines) == recorded


async def test_an_open_explanation_follows_the_route_and_an_outage_is_red(demo, tab):
    await click(tab, "#explain")
    await shows(tab, "#detail-body h3", f"go to {HOME}")
    await click(tab, "#endpoints details:nth-of-type(2) summary")
    await demo.set_stopped([HOME])
    await shows(tab, "#detail-body h3", f"go to {OREGON}")
    await shows(tab, row("shop/cart"), f"Failover to {OREGON}")
    await shows(tab, row("shop/cart"), "6 of 9 ready in 2 clusters")
    assert await tab.value(f"{element('#endpoints details:nth-of-type(2)')}.open")
    await demo.set_stopped(list(demo.regions))
    await shows(tab, "#detail-body", "no working endpoint")
    await tab.until(f"{element('#verdict.bad')} && document.title.startsWith('✗')")
    await tab.until("$('map').querySelectorAll('[data-traffic=failing]').length == 3")
    await demo.set_stopped([])
    await shows(tab, "#detail-body h3", f"go to {HOME}")


async def test_a_service_whose_pods_are_all_deleted_is_red(demo, tab):
    deploy(demo, {"orders": demo.regions})
    await shows(tab, row("shop/orders"), "9 of 9 ready")
    deploy(demo, {"orders": []})
    await shows(tab, row("shop/orders") + ".bad", "No endpoint for clients")
    await shows(tab, "#verdict.bad", "shop/orders", 15)


async def test_the_offered_drain_works_and_its_end_is_shown(demo, tab):
    await tab.send("Emulation.setTimezoneOverride", timezoneId="America/Los_Angeles")
    await click(tab, f"#clusters [data-cluster={OREGON}]")
    await shows(tab, "#detail pre", "replicator drain")
    words = (await text_of(tab, "#detail pre")).split()
    await run(demo, *words, "--for", "8s")
    await shows(tab, "#detail", "Drained by admin until")
    text = await tab.value("document.body.innerText")
    assert set(re.findall(r"\d\d:\d\d:\d\d(.{0,4})", text)) == {" UTC"}
    await shows(tab, "#events", f"{OREGON}: the drain decision by admin has expired")
    await shows(tab, "#detail pre", "replicator drain")


async def test_every_view_says_since_when_a_hung_agent_is_silent(demo, tab):
    await resize(tab, *PHONE)
    await click(tab, "#explain")
    await shows(tab, "#detail .age", "Updated")
    agent = demo._processes[HOME]
    agent.send_signal(signal.SIGSTOP)
    try:
        stopped_at = await tab.value("Date.now()")
        await shows(tab, "#detail .age", "has not responded")
        assert await is_on_screen(tab, "#detail .age")
        await shows(tab, "#cure", "No answer came in time")
        claimed, elapsed = await tab.value(
            f"render(), [$('sentence').textContent, (Date.now() - {stopped_at}) / 1000]"
        )
        seconds = float(re.search(r"for ([\d.]+) s", claimed)[1])
        assert seconds == pytest.approx(elapsed, abs=2)  # Both come from the browser's clock.
        for section in ("traffic", "service-list", "happened"):
            await shows(tab, f"#{section} .age", "Outdated: this is the state of")
        await shows(tab, "#clusters", "was fresh")
        assert "signal" not in await tab.value("document.body.innerText")
        # Another panel has no answers of its own, but shows the old status.
        await click(tab, "#close")
        await click(tab, f"#clusters [data-cluster={OREGON}]")
        await shows(tab, "#detail .age", "Outdated")
    finally:
        agent.send_signal(signal.SIGCONT)
    await tab.until("!document.querySelector('.old')")


async def test_the_affected_ones_of_64_services_can_be_listed(demo, tab):
    remote = {f"remote-{number:02}": [OREGON, IRELAND] for number in range(22)}
    local = {f"local-{number:02}": demo.regions for number in range(40)}
    deploy(demo, remote | local, **{"replicator.dev/failover": f"{OREGON},{IRELAND}"})
    await shows(tab, "#found", "64 services")
    await probed(tab)
    await tab.until(
        f"$('rows').innerText.match(/To {OREGON}\\n/g)?.length == 22 && $('list-affected').hidden",
        60,
    )
    demo.set_cut([OREGON])
    await shows(tab, "#list-affected", "List 23 affected services")
    await shows(tab, row("shop/remote-21") + ".bad", f"Failover to {IRELAND}")
    await shows(tab, row("shop/local-00") + ":not(.bad)", f"To {HOME}")
    await click(tab, "#list-affected")
    await reload(tab)
    await shows(tab, "#found", "23 affected services")
    names = await tab.value("[...$('rows').children].map((row) => row.dataset.name)")
    assert names == [f"shop/{name}" for name in (*remote, "search")]
    await shows(tab, "#events", "23 services for ")
    assert await tab.value("$('events').children.length") < 23


async def test_a_single_writer_is_named_with_its_reason_and_followed(demo, tab):
    deploy(demo, {"orders": [OREGON, IRELAND]}, **{WRITER: OREGON})
    await shows(tab, row("shop/orders"), f"To {OREGON} (writer)")
    await click(tab, row("shop/orders"))
    why = f"It counts as having a single one, because it has the annotation {WRITER}."
    await shows(tab, "#route", f"Its writer is in {OREGON}. {why}")
    for place in ("#clusters", "#map"):
        text = await tab.value(f"{element(place)}.textContent")
        assert "active (writer)" in text
        assert "not the writer" in text
    assert not await tab.value(element("[data-traffic=excluded]")), "a replica is no fault"
    await click(tab, "#explain")
    await shows(tab, "#detail-body", f"{IRELAND} does not have the single writer")
    deploy(demo, {"orders": [OREGON, IRELAND]}, **{WRITER: IRELAND})
    await shows(tab, "#detail-body", f"Its writer is in {IRELAND}")
    await shows(tab, "#detail-body", why)
    await shows(tab, row("shop/orders"), f"To {IRELAND} (writer)")


async def test_an_evacuation_that_leaves_clients_behind_is_shown_as_partial(demo, tab):
    # The agent that serves the page does not know the other cluster's clients.
    await run(demo, "replicator", "drain", OREGON, "--evacuate")
    await shows(tab, "#clusters", "partly evacuated", 20)
    await shows(tab, "#verdict", f"{OREGON} is only partly evacuated")
    await shows(tab, "#verdict", f"clients of shop/cart, shop/search in {OREGON} stay")
    assert "is evacuated" not in await tab.value("$('verdict').textContent")
    await click(tab, f"#clusters [data-cluster={OREGON}]")
    await shows(tab, "#detail", f"clients of shop/cart, shop/search in {OREGON} stay")
    assert "`" not in await tab.value("document.body.innerText")


async def test_a_cluster_panel_shows_stopped_pods_and_how_to_end_each_decision(demo, tab):
    await run(demo, "replicator", "drain", IRELAND, "--service", "shop/search")
    await run(demo, "replicator", "weight", IRELAND, "25")
    await click(tab, f"#clusters [data-cluster={IRELAND}]")
    await shows(tab, "#decisions", "shop/search: drained by admin", 20)
    await shows(tab, "#decisions", "Weight 25%, set by admin")
    await shows(tab, "#reports", "weight 25%, 1 service drained")
    offered = "[...$('decisions').querySelectorAll('pre')].map((line) => line.textContent)"
    for line in await tab.value(offered):
        await run(demo, *line.split())
    await tab.until("!$('decisions') && !$('clusters').querySelector('.restricted')")

    await demo.set_stopped([HOME, IRELAND])
    await shows(tab, "#reports", "Traffic for shop/cart: none ready")  # It was only a standby.
    assert "No fault" not in await text_of(tab, "#reports")
    await click(tab, "#close")
    await click(tab, row("shop/search"))
    await click(tab, f"#clusters [data-cluster={HOME}]")
    await shows(tab, "#reports", f"because {HOME} has no ready endpoints")
    assert "No fault" not in await text_of(tab, "#reports")


async def test_the_pods_of_a_dark_zone_do_not_count_as_ready(demo, tab):
    await probed(tab)
    demo.set_cut([f"{OREGON}b"])
    await shows(tab, row("shop/search"), f"8 ready; zone {OREGON}b unreachable")
    await shows(tab, row("shop/search") + ".bad", f"To {IRELAND}, {HOME}, {OREGON}")
    demo.set_cut([f"{OREGON}b", IRELAND])
    await shows(tab, row("shop/search"), f"5 ready; {IRELAND}, zone {OREGON}b unreachable")
    await shows(tab, row("shop/search"), f"Failover to {HOME}, {OREGON}")


async def test_on_a_phone_no_cell_of_a_table_is_cut_off_during_an_outage(demo, tab):
    cut_off = """[...document.querySelectorAll('td')].filter((cell) => {
        const frame = cell.closest('.wide').getBoundingClientRect();
        return cell.getBoundingClientRect().right > frame.right + 1;
    }).map((cell) => cell.textContent)"""
    await probed(tab)
    demo.set_cut([OREGON])
    await shows(tab, "#clusters .bad", "unreachable")
    for width in (PHONE[0], 320, 660, 980):
        await resize(tab, width, PHONE[1])
        assert await tab.value(cut_off) == [], width
        assert await tab.value("document.documentElement.scrollWidth") <= width
