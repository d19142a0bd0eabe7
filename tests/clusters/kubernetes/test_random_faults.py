"""The catalog converges on the API server's state after random watch and list faults."""

import asyncio
from random import Random
from typing import Any

import pytest

from clusters.errors import ClusterUnavailableError, NamespaceUnavailableError, WriteError
from clusters.kubernetes import KubernetesSettings, WatchSettings
from clusters.model import Endpoint, Port, ServiceKey
from tests.support.backend_harness import BackendHarness, cart_slice, running_backend
from tests.support.scripted_api import Exchange, eventually
from tests.support.slice_writes import plan
from tests.support.slow_cases import slow_after_first

pytestmark = pytest.mark.extended

STEPS = 120
WRITE_ERRORS = (ClusterUnavailableError, NamespaceUnavailableError, WriteError)
PAY = ServiceKey("shop", "pay")


class FaultInjector:
    """Rejects or drops a share of requests while it is active."""

    def __init__(self, backend: BackendHarness, rng: Random) -> None:
        self.active = True
        self._rng = rng
        self._answer = backend.memory.answer
        backend.api.answerer = self.answer

    def answer(self, exchange: Exchange) -> bool:
        chance = self._rng.random() if self.active else 1.0
        if chance < 0.04:
            exchange.drop()
        elif chance < 0.08:
            exchange.refuse(429, "TooManyRequests", retryAfterSeconds=1)
        elif chance < 0.12:
            exchange.refuse(500, "InternalError", "etcdserver: leader changed")
        elif chance < 0.15:
            exchange.refuse(410, "Expired", "too old")
        elif chance < 0.17:
            exchange.answer_bytes(b'{"kind": "EndpointSliceList", "items": [')
        else:
            return self._answer(exchange)
        return True


def change_something(backend: BackendHarness, rng: Random) -> None:
    """Change a slice, or compact, end or cut the server's watches."""
    memory = backend.memory
    name = f"cart-{rng.randrange(6)}"
    present = ("shop", name) in memory.objects("endpointslices")
    match rng.randrange(12):
        case 0 | 1 | 2 | 3 | 4:
            addresses = {f"10.20.1.{rng.randrange(1, 30)}" for _ in range(rng.randrange(4))}
            memory.put("endpointslices", cart_slice(None, *sorted(addresses), name=name))
        case 5 | 6 if present:
            memory.remove("endpointslices", "shop", name)
        case 7:
            memory.compact()
        case 8:
            memory.end_watches()
        case 9:
            memory.cut_watches()
        case 10:
            memory.bookmark()
        case _:
            pass


def server_addresses(backend: BackendHarness) -> list[str]:
    """Addresses of shop/cart on the server."""
    found: set[str] = set()
    for one in backend.memory.objects("endpointslices").values():
        if one["metadata"]["labels"].get("kubernetes.io/service-name") == "cart":
            found |= {endpoint["addresses"][0] for endpoint in one["endpoints"]}
    return sorted(found)


async def write(backend: BackendHarness, *addresses: str) -> None:
    view = {"mesa": [Endpoint(one, (Port("http", 8080),)) for one in addresses]}
    observed = backend.cluster.owned(PAY)
    for change in plan(PAY, view, observed, deletable=lambda _: True):
        await backend.cluster.apply(change)


def written(backend: BackendHarness) -> list[dict[str, Any]]:
    return [
        one
        for one in backend.memory.objects("endpointslices").values()
        if "pay" in one["metadata"]["labels"].values()
    ]


@pytest.mark.parametrize("seed", slow_after_first(range(8)))
async def test_the_catalog_and_written_slices_converge_after_random_api_faults(seed: int) -> None:
    rng = Random(seed)
    settings = KubernetesSettings(watch=WatchSettings(page_items=2))
    async with running_backend(settings=settings) as backend:
        await backend.cluster.wait_synced()
        injector = FaultInjector(backend, rng)
        wanted = "10.9.0.1"
        writes: list[asyncio.Task[None]] = []
        for _ in range(STEPS):
            change_something(backend, rng)
            if rng.random() < 0.2:
                wanted = f"10.9.0.{rng.randrange(1, 200)}"
                writes.append(asyncio.create_task(write(backend, wanted)))
            await backend.api.time_passes(rng.choice((0.1, 0.3, 2.0)))
        injector.active = False
        await backend.api.time_passes(130)

        for error in await asyncio.gather(*writes, return_exceptions=True):
            assert error is None or isinstance(error, WRITE_ERRORS), error
        await eventually(lambda: sorted(backend.addresses()) == server_addresses(backend))
        await write(backend, wanted)
        (slice_of_ours,) = written(backend)
        assert [one["addresses"] for one in slice_of_ours["endpoints"]] == [[wanted]]
        before = len(backend.memory.writes)
        await backend.api.time_passes(1)
        await write(backend, wanted)
        assert len(backend.memory.writes) == before
        assert backend.cluster.health().synced
        assert backend.counter("watch_task_restarts_total") == 0
