"""The example in the HTTP API reference works against real agents."""

import asyncio
import contextlib
import re
from pathlib import Path

from replicator.address import TcpAddress
from replicator.reports.api.server import OperatorServer

PAGE = Path(__file__).parents[2] / "docs/reference/http-api.md"


async def test_the_example_prints_only_the_preferred_endpoints(agents, capsys):
    (example,) = re.findall(r"```python\n(.*?)```", PAGE.read_text("utf-8"), re.DOTALL)
    agents.export("fjord", "10.20.1.4")
    agents.export("mesa", "10.30.1.4")
    async with contextlib.AsyncExitStack() as stack:
        await agents.start_all()
        await agents.wait_replicated("fjord", "10.20.1.4")
        await agents.wait_replicated("mesa", "10.30.1.4")
        server = OperatorServer(agents["mesa"].views, TcpAddress("127.0.0.1", 0))
        await server.start()
        stack.push_async_callback(server.stop)
        assert "127.0.0.1:7480" in example
        await asyncio.to_thread(exec, example.replace("127.0.0.1:7480", str(server.address)), {})
    assert re.findall(r"^\w+ [\d.]+$", capsys.readouterr().out, re.MULTILINE) == ["mesa 10.30.1.4"]
