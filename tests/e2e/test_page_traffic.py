"""The status page's view of a service's traffic, in a real Chromium.

``make pictures`` runs the first test with ``REPLICATOR_E2E_PICTURES=docs``, which saves the
manual's screenshots to that directory.
"""

import json
import os
from pathlib import Path

import pytest

from replicator.errors import RefusedError
from replicator.lab.demo.stage import PATIENCE_SECONDS
from replicator.lab.harness.relay import REGIONS
from tests.e2e.status_page import IN_CHROMIUM, demo_world
from tests.support.browser import browsing
from tests.support.fake_views import FakeViews, ServedViews

pytestmark = IN_CHROMIUM
VIRGINIA, OREGON, IRELAND, SAO_PAULO, TOKYO = REGIONS
MARKUP = "<b id=no>x</b>"


async def map_shows(tab, cluster, label, *zones):
    """Wait until the map has this label beside a cluster, and these states of its zones."""
    node = f"map.nodes.get('{cluster}')"
    first = f"{node}?.querySelector('.traffic tspan')?.firstChild.data"
    states = f"[...{node}.querySelectorAll('.zone')].map((zone) => zone.classList[1]).join()"
    expected = f"{first} == {json.dumps(label)} && {states} == {json.dumps(','.join(zones))}"
    await tab.until(expected, PATIENCE_SECONDS)


async def arrows(tab):
    """Return the numbers of visible arrows to active and to fallback clusters."""
    return await tab.value(
        "['active', 'fallback'].map((state) => [...document.querySelectorAll(`.flow.${state}`)]"
        ".filter((flow) => flow.getBoundingClientRect().width).length)"
    )


@pytest.fixture
async def demo(tmp_path):
    async with demo_world(tmp_path, REGIONS, wan=True) as world:
        yield world


async def test_the_status_page_map_shows_where_traffic_goes_after_each_demo_fault(demo, tmp_path):
    async with browsing(tmp_path / "browser") as tab:
        await tab.open(f"http://{demo.address(VIRGINIA)}/")
        await map_shows(tab, VIRGINIA, "active", *["active"] * 3)
        await map_shows(tab, OREGON, "standby", *["fallback"] * 3)
        await map_shows(tab, IRELAND, "standby", *["standby"] * 3)
        await map_shows(tab, SAO_PAULO, "no endpoints")
        assert await arrows(tab) == [0, 1]
        await tab.until("document.querySelector('#verdict.good')")

        await tab.value("document.getElementById('service-1').click()")
        await map_shows(tab, SAO_PAULO, "active", *["active"] * 3)
        assert await arrows(tab) == [4, 0]
        await tab.value("document.getElementById('service-0').click()")

        await demo.set_stopped([VIRGINIA])
        await map_shows(tab, OREGON, "active", *["active"] * 3)
        demo.set_cut([OREGON])
        await map_shows(tab, OREGON, "excluded", *["excluded"] * 3)
        await map_shows(tab, IRELAND, "active", *["active"] * 3)
        await map_shows(tab, VIRGINIA, "none ready")
        assert await arrows(tab) == [1, 0]
        if folder := os.environ.get("REPLICATOR_E2E_PICTURES"):
            await tab.until("document.querySelectorAll('#map line.bad').length == 4")
            await tab.until("$('rows').textContent.includes('6 ready')")
            await tab.until("$('sentence').textContent.includes('Cluster')")
            await tab.value("$('more').open = false")
            for scheme in ("light", "dark"):
                await tab.picture(Path(folder) / f"page-{scheme}.png", 1280, 900, scheme)

        demo.set_cut([OREGON, f"{IRELAND}b"])
        await map_shows(tab, IRELAND, "active", "active", "excluded", "active")
        table = await tab.value("document.getElementById('clusters').textContent")
        assert f"active; {IRELAND}b excluded" in table
        assert "excluded: unreachable" in table
        await demo.drain(IRELAND)
        await map_shows(tab, IRELAND, "excluded", *["excluded"] * 3)
        await map_shows(tab, TOKYO, "active", *["active"] * 3)
        await tab.value("document.getElementById('explain').click()")
        await tab.until("document.getElementById('detail').textContent.includes('is drained by')")
        # Queries to other agents fail while those are cut off or busy.
        assert [error for error in tab.errors if "/v1/at/" not in error] == []


def route(output, state):
    zones = [{"zone": MARKUP, "state": "excluded"}]
    part = {"cluster": "fjord", "state": state, "reason": "not_needed", "message": MARKUP}
    about = {"output": output, "title": f"{output} {MARKUP}", "message": MARKUP}
    return about | {"outcome": "normal", "clusters": [part | {"fallback": 0, "zones": zones}]}


async def test_the_traffic_view_switches_outputs_escapes_markup_and_shows_query_errors(tmp_path):
    def refuse(*_):
        raise RefusedError(MARKUP, cure="retry")

    views = FakeViews()
    views.service_rows = [{"namespace": "shop", "service": "cart", "clusters": []}]
    views.explain = lambda *_: {"routes": [route("global", "standby"), route("xds", "active")]}
    with ServedViews(views) as served:
        async with browsing(tmp_path) as tab:
            await tab.open(f"http://{served.address}/")
            await map_shows(tab, "fjord", "standby", "excluded")
            await tab.value(
                "$('output').value = 'xds'; $('output').dispatchEvent(new Event('change'))"
            )
            await map_shows(tab, "fjord", "active", "excluded")
            for name in ("route", "map", "clusters", "output"):
                assert MARKUP in await tab.value(f"$('{name}').textContent")
            assert await tab.value("$('no')") is None
            assert tab.errors == []
            views.explain = refuse
            await tab.until(f"$('route').textContent.includes('read the route: {MARKUP}')")
            await tab.until("!document.querySelector('#map [data-traffic=active], #map .zone')")
