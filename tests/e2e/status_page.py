"""What the tests of the status page share: demo regions, and a reader's actions in a tab."""

import contextlib
import io
import json

import pytest

from clusters.runtime.clock import SystemClock
from replicator.lab.demo.screen import Screen
from replicator.lab.demo.stage import Plan, Stage
from replicator.lab.demo.world import DemoWorld
from tests.support.browser import PROGRAM

IN_CHROMIUM = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.skipif(not PROGRAM, reason="there is no chromium in PATH"),
]
DESKTOP, PHONE = (1280, 900), (390, 844)


@contextlib.asynccontextmanager
async def demo_world(folder, regions, *, wan=False):
    clock = SystemClock()
    world = DemoWorld(folder, regions, clock, wan=wan)
    plan = Plan(60, len(regions), 1, wan=wan, keep=True)
    try:
        await Stage(plan, clock, Screen(io.StringIO()), world).start()
        yield world
    finally:
        await world.stop()


def element(selector):
    return f"document.querySelector({json.dumps(selector)})"


def row(name):
    return f"[role=option][data-name='{name}']"


async def text_of(tab, selector):
    return await tab.value(f"{element(selector)}.innerText")


async def shows(tab, selector, text, seconds=60):
    """Wait until an element is displayed and has a text."""
    found = element(selector)
    await tab.until(
        f"{found}?.checkVisibility() && {found}.innerText.includes({json.dumps(text)})", seconds
    )


async def resize(tab, width, height):
    size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
    await tab.send("Emulation.setDeviceMetricsOverride", **size)


async def click(tab, selector):
    """Scroll to an element, and click it with the mouse."""
    await tab.until(f"{element(selector)}?.checkVisibility()")
    await tab.value(f"{element(selector)}.scrollIntoView({{block: 'center'}})")
    box = await tab.value(f"{element(selector)}.getBoundingClientRect().toJSON()")
    point = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}
    for kind in ("mousePressed", "mouseReleased"):
        await tab.send("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **point)


async def is_on_screen(tab, selector):
    box = await tab.value(f"{element(selector)}.getBoundingClientRect().toJSON()")
    return box["height"] > 0 and box["top"] >= 0 and box["bottom"] <= await tab.value("innerHeight")


async def reload(tab):
    await tab.value("window.isOldDocument = true")
    await tab.send("Page.reload")
    await tab.until("!window.isOldDocument && document.readyState == 'complete'")
