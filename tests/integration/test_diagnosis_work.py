"""No view or periodic check holds the event loop for long, in a large namespace full of mistakes.

A step of over a second restarts the timers of outages. Work is counted in function calls.
"""

import asyncio
import sys
from contextlib import contextmanager

import pytest

from replicator.address import parse_address
from replicator.reports.api.client import AgentClient
from replicator.reports.api.queries import QUERIES
from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import cart_in_mesa

FIXED_CALLS, CALLS_PER_SERVICE = 150_000, 100
"""With 4,000 services, that is a few tenths of a second."""
KINDS = (
    {"annotations": {}},
    {"annotations": {"replicator.dev/globl": "true"}},
    {"annotations": GLOBAL | {"replicator.dev/afinity": "none", "replicator.dev/failover": "msea"}},
    {"annotations": GLOBAL, "addresses": ["127.0.0.1"], "ports": ["other/TCP"]},
)


def name_of(number):
    return f"payments-gateway-{number:04}-internal"


def deploy_mistakes(agents, size):
    for number in range(size):
        name = name_of(number)
        agents.deploy("fjord", name, **KINDS[number % len(KINDS)])
        agents.deploy("mesa", name)
        if number % 20 == 0:
            metadata = {"namespace": "shop", "name": name.replace("gate", "gaet")}
            agents.stores["fjord"].put({"kind": "ServiceExport", "metadata": metadata})


@contextmanager
def counted_steps(monkeypatch):
    """Yield a list that gets the number of calls in each step of the event loop."""
    steps, run = [], asyncio.Handle._run

    def count(_frame, event, _argument):
        if event in {"call", "c_call"}:
            steps[-1] += 1

    def counted(handle):
        steps.append(0)
        sys.setprofile(count)
        try:
            run(handle)
        finally:
            sys.setprofile(None)

    with monkeypatch.context() as patch:
        patch.setattr(asyncio.Handle, "_run", counted)
        yield steps


def paths():
    given = {"namespace": "shop", "service": name_of(0), "cluster": "mesa", "after": 0, "order": 1}
    for name, query in QUERIES.items():
        needed = (f"{one.name}={given[one.name]}" for one in query.parameters if one.needed)
        yield f"{name}?{'&'.join(needed)}"
    yield "causes"


@pytest.mark.slow
@pytest.mark.parametrize("size", [200, 4000])
@pytest.mark.timeout(1800)
@in_virtual_time
async def test_views_and_checks_take_short_steps_and_hints_name_the_meant_service(
    tmp_path_factory, capsys, monkeypatch, size
):
    async with cart_in_mesa(tmp_path_factory.mktemp("w"), capsys) as agents:
        deploy_mistakes(agents, size)
        await agents.settle(10)
        await agents.decide("fjord", "drain", "mesa", "drained")
        await agents.settle(2)
        with counted_steps(monkeypatch) as steps:
            await agents.settle(6)
            await asyncio.create_task(agents["fjord"].views.scrape())
        longest = {"periodic checks and metrics": max(steps)}
        client = AgentClient(parse_address(agents.address("fjord")), patience=900)
        for path in paths():
            with counted_steps(monkeypatch) as steps:
                await agents.run_client(client._get, path)
            longest[path] = max(steps)
        warnings = (await agents.query("fjord", "status"))["warnings"]
    limit = FIXED_CALLS + CALLS_PER_SERVICE * size
    assert {name: calls for name, calls in longest.items() if calls > limit} == {}
    assert f"did you mean shop/{name_of(20)}?" in str(warnings)
