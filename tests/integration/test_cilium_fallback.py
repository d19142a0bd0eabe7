"""Cilium counts remote endpoints as local, so a Local traffic policy must get no fallback."""

import pytest

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import SOURCE_CLUSTER, follow, on_api_servers
from tests.support.slow_cases import slow_after_first


def has_fallback(agents, service):
    return any(
        endpoint["conditions"]["serving"] and not endpoint["conditions"]["ready"]
        for manifest in agents.stores["fjord"].list("EndpointSlice")
        if manifest["metadata"]["labels"].get(SOURCE_CLUSTER) == "west"
        and manifest["metadata"]["labels"]["kubernetes.io/service-name"] == service
        for endpoint in manifest["endpoints"]
    )


@pytest.mark.parametrize("fallback", slow_after_first(["auto", True]))
@pytest.mark.parametrize(
    "policy", slow_after_first(["internalTrafficPolicy", "externalTrafficPolicy"])
)
@pytest.mark.parametrize("cilium", ["1.20.6", ""])
@in_virtual_time
async def test_a_local_traffic_policy_gets_a_fallback_only_without_cilium(
    tmp_path, cilium, policy, fallback
):
    async with on_api_servers(tmp_path, names=("fjord", "west")) as agents:
        agents.apis["fjord"].cilium = cilium
        agents.settings = {"target": {"mode": "mcs", "fallback": fallback}}
        for cluster in agents.names:
            agents.deploy(cluster, **{policy: "Local"})
            agents.deploy(cluster, "web")
        seen = follow(agents, lambda: has_fallback(agents, "cart"))
        await agents.settle(15)
        await agents.stop("fjord")
        await agents.settle(15)
        assert has_fallback(agents, "web")
        assert seen == ([False] if cilium else [False, True])


@in_virtual_time
async def test_existing_fallback_endpoints_go_once_cilium_is_found(tmp_path):
    async with on_api_servers(tmp_path, names=("fjord", "west")) as agents:
        agents.settings = {"target": {"mode": "mcs"}}
        for cluster in agents.names:
            agents.deploy(cluster, internalTrafficPolicy="Local")
        await agents.settle(15)
        assert has_fallback(agents, "cart")
        await agents.stop("fjord")
        agents.apis["fjord"].cilium = "1.20.6"
        await agents.settle(15)
        assert not has_fallback(agents, "cart")
