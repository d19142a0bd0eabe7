"""The status page of whole agents in virtual time, which passes at the real rate while we read."""

import asyncio
import contextlib
import threading

from testbed.kube.ports import free_ports
from testbed.virtual.api_server_harness import ApiServerHarness
from tests.e2e.status_page import DESKTOP, resize
from tests.support.browser import Tab, browsing


class BrowsedAgents(ApiServerHarness):
    """Agents on modelled API servers, whose operator APIs a browser can reach."""

    def __init__(self, folder, names, capsys=None):
        super().__init__(folder, names, capsys)
        self._operator_ports = dict(zip(names, free_ports(len(names)), strict=True))

    def address(self, name):
        return f"127.0.0.1:{self._operator_ports[name]}"


@contextlib.asynccontextmanager
async def reading(agents, name, query=""):
    """Open an agent's page, and yield ``read``, which runs ``action(tab, *arguments)``.

    The browser's timeouts need real time, so it has an event loop and a thread of its own.
    """
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    browser = contextlib.AsyncExitStack()

    async def run(coroutine):
        return await agents.run_client(asyncio.run_coroutine_threadsafe(coroutine, loop).result)

    async def read(action, *arguments):
        return await run(action(tab, *arguments))

    try:
        tab = await run(browser.enter_async_context(browsing(agents.folder / "browser")))
        await read(resize, *DESKTOP)
        await read(Tab.open, f"http://{agents.address(name)}/{query}")
        yield read
        assert [error for error in tab.errors if "'exception'" in error] == []
    finally:
        await run(browser.aclose())
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
