"""kube-proxy keeps a UDP flow on any serving endpoint, so it never returns from a fallback."""

import pytest

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import SOURCE_CLUSTER, on_api_servers


def serving_in_west(agents):
    """Return the protocols for which kube-proxy could use west."""
    return {
        port["protocol"]
        for manifest in agents.stores["fjord"].list("EndpointSlice")
        if manifest["metadata"]["labels"].get(SOURCE_CLUSTER) == "west"
        if any(endpoint["conditions"]["serving"] for endpoint in manifest["endpoints"])
        for port in manifest["ports"]
    }


@pytest.mark.parametrize(
    ("ports", "has_fallback"),
    [(["stats/UDP"], False), (["http/TCP", "stats/UDP"], True), (["http/TCP"], True)],
)
@in_virtual_time
async def test_remote_pods_stop_serving_udp_once_the_local_pod_is_back(
    tmp_path, ports, has_fallback
):
    async with on_api_servers(tmp_path, names=("fjord", "west")) as agents:
        agents.settings = {"target": {"mode": "mcs"}}
        agents.deploy("west", ports=ports)
        agents.deploy("fjord", ports=ports, pod="unready")
        await agents.settle(15)
        assert serving_in_west(agents) == {port.partition("/")[2] for port in ports}
        agents.deploy("fjord", ports=ports)
        await agents.clock.sleep(15)
        assert serving_in_west(agents) == ({"TCP"} if has_fallback else set())
