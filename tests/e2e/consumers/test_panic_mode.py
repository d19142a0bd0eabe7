"""A real Envoy gets every listed address with its health, as Envoy Gateway 1.9 passes them on."""

import asyncio
from contextlib import suppress

import pytest
import pytest_asyncio
import yaml

from testbed import envoy
from testbed.agent_programs import ROOT
from testbed.objects import NAMESPACE, SERVICE_LABEL, SLICES, SOURCE_LABEL, readiness
from testbed.waiting import eventually

from .gateway_pods import FJORD, MESA, REQUESTS, answering_pods, answers

pytestmark = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="session")]
PORT = 10001


@pytest_asyncio.fixture(scope="module", loop_scope="session", autouse=True)
async def pods():
    async with answering_pods():
        yield


def hosts_of(slices):
    for manifest in slices:
        for entry in manifest["endpoints"] or ():
            conditions = entry["conditions"]
            is_draining = conditions["terminating"] or not conditions["serving"]
            socket = {"address": entry["addresses"][0], "port_value": manifest["ports"][0]["port"]}
            yield {
                "endpoint": {"address": {"socket_address": socket}},
                "health_status": "DRAINING" if is_draining else "UNKNOWN",
            }


async def is_listening():
    with suppress(OSError):
        _, writer = await asyncio.open_connection("127.0.0.1", PORT)
        writer.close()
        return True
    return False


async def through_envoy(slices, panic_threshold=50):
    """Count the answers of an Envoy whose cluster has the addresses of these slices."""
    bootstrap = yaml.safe_load((ROOT / "examples/xds/envoy-rest.yaml").read_text())
    localities = [{"lb_endpoints": list(hosts_of(slices))}]
    bootstrap["static_resources"]["clusters"] = [
        {
            "name": "cart",
            "load_assignment": {"cluster_name": "cart", "endpoints": localities},
            "common_lb_config": {"healthy_panic_threshold": {"value": panic_threshold}},
        }
    ]
    with envoy.running([], bootstrap, workers=1):
        await eventually(is_listening)
        return await answers(f"http://127.0.0.1:{PORT}")


async def slices_without_ready_endpoints(fjord, name):
    def are_written(slices):
        sources = {manifest["metadata"]["labels"].get(SOURCE_LABEL) for manifest in slices}
        return "mesa" in sources and not any(readiness(slices).values())

    query = {"labelSelector": f"{SERVICE_LABEL}={name}"}
    return await fjord.api.wait_for(SLICES, are_written, what="all are off", query=query)


async def test_no_request_reaches_a_cluster_outside_the_failover_list_when_no_pod_is_left(
    fjord, mesa, name
):
    await fjord.deploy(name, annotations={"replicator.dev/failover": "fjord"})
    await mesa.deploy(name, *MESA)
    slices = await slices_without_ready_endpoints(fjord, name)
    assert await through_envoy(slices) == {503: REQUESTS}


async def test_no_request_reaches_a_cluster_that_is_drained_with_last(fjord, mesa, name):
    await fjord.deploy(name, *FJORD)
    await mesa.deploy(name, *MESA)
    for number, address in enumerate(FJORD):
        await fjord.set_pod(f"{name}-{number}", address, ready=False)
    await fjord.routes(name, *MESA, off=FJORD)
    await fjord.decide(
        "drain", "mesa", f"--service={NAMESPACE}/{name}", "--last", "--wait", exits=1
    )
    slices = await slices_without_ready_endpoints(fjord, name)
    assert await through_envoy(slices) == {"fjord": REQUESTS}, "panic mode uses the unready pods"
    explained = (await fjord._cli("explain", f"{NAMESPACE}/{name}/{MESA[0]}"))[1]
    explained = " ".join(explained.split())
    assert "left out of the endpoints of EndpointSlice" in explained
    assert "because mesa is drained" in explained


@pytest.mark.slow
async def test_a_health_service_without_a_ready_pod_fails_only_with_the_examples_policy(
    fjord, name
):
    policy = yaml.safe_load((ROOT / "examples/ingress/envoy-gateway.yaml").read_text())
    health = f"{name}-health"
    await fjord.deploy(name, FJORD[0], annotations={"replicator.dev/health-service": health})
    await fjord.set_pod(f"{name}-0", FJORD[0], ready=False)
    slices = await fjord.routes(health, off=FJORD[:1])
    assert await through_envoy(slices) == {"fjord": REQUESTS}
    threshold = policy["spec"]["healthCheck"]["panicThreshold"]
    assert await through_envoy(slices, threshold) == {503: REQUESTS}
