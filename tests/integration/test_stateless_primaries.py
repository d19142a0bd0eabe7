"""A Service that selects ``role: primary`` fails over if several of its pods serve together."""

import pytest

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import clusters_in_use, on_api_servers
from tests.support.slow_cases import slow_except_every

NAMES = "fjord", "west"


def scale(agents, cluster, pods):
    agents.deploy(cluster, selector={"app": "cart", "role": "primary"})
    store = agents.stores[cluster]
    subnet = f"10.{NAMES.index(cluster) + 1}.0"
    endpoints = [
        {"addresses": [f"{subnet}.{host + 1}"], "conditions": {"ready": True}}
        for host in range(pods)
    ]
    store.put(store.get("EndpointSlice", "shop", "cart-ipv4") | {"endpoints": endpoints})


@pytest.mark.parametrize(
    ("steps", "fails_over"),
    slow_except_every(
        3,
        [
            pytest.param([(2, 2, 5), (1, 2, 5)], True, id="evicted one by one"),
            pytest.param([(3, 1, 5), (2, 1, 5), (1, 1, 5)], True, id="beside one pod"),
            pytest.param([(1, 2, 5)], True, id="more pods elsewhere"),
            pytest.param([(1, 1, 5), (1, 2, 305)], True, id="scaled up"),
            pytest.param([(1, 1, 5), (2, 1, 20), (1, 1, 5)], False, id="a local switchover"),
            pytest.param([(2, 2, 5), (1, 1, 305)], False, id="one primary each again"),
        ],
    ),
)
@in_virtual_time
async def test_losing_the_last_local_pod_fails_over_if_pods_are_interchangeable(
    tmp_path, steps, fails_over
):
    async with on_api_servers(tmp_path, names=NAMES) as agents:
        for local_pods, remote_pods, seconds in steps:
            scale(agents, "fjord", local_pods)
            scale(agents, "west", remote_pods)
            await agents.settle(seconds)
        scale(agents, "fjord", 0)
        await agents.clock.sleep(2)
        assert clusters_in_use(agents) == ({"west"} if fails_over else set())
