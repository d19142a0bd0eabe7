"""The example's Envoy avoids pods that answer 503, and harms no other request in doing so.

Requests are sent one at a time, so the limits on failures follow from the example's settings.
"""

import asyncio
import contextlib
import sys
import time
from collections import Counter

import aiohttp
import pytest
import yaml

from testbed.agent_programs import COMMAND
from testbed.envoy import envoy as install_envoy
from testbed.install.sidecar import CONFIGURATIONS
from testbed.waiting import eventually

from .xds_pods import Pods, addresses
from .xds_testbed import EAST, EXAMPLES, WEST, XdsTestbed, get, isolated, output

pytestmark = pytest.mark.e2e
EXAMPLE = EXAMPLES / "envoy-ads.yaml"
PODS = 12
BEFORE_EJECTION = PODS * (5 + 4) // 4
"""A request fails after four errors. A pod is ejected after five, and another thread applies
that, so it may get one more request."""


@pytest.fixture
def envoy():
    return install_envoy()


class Client:
    def __init__(self, session):
        self._session, self.pods = session, set()

    async def send(self, path="/", method="GET"):
        """Return the cluster that answered, or the status of an error."""
        async with self._session.request(method, f"http://127.0.0.1:10000{path}") as response:
            self.pods.update(response.headers.getall("Pod", ()))
            return await response.text() if response.ok else response.status

    async def sample(self, count):
        return Counter([await self.send() for _ in range(count)])

    async def reaches(self, *clusters):
        async def settled():
            return set(await self.sample(60)) == set(clusters)

        await eventually(settled)


@contextlib.asynccontextmanager
async def running(directory, envoy, affinity, *, config=EXAMPLE, east=PODS, west=PODS):
    """Yield the testbed, the pods and a client of Envoy, once Envoy has all endpoints."""
    async with XdsTestbed(directory) as env, aiohttp.ClientSession() as session:
        pods, client = Pods(env), Client(session)
        pods.declare(affinity="none")
        await pods.run(east=east, west=west)
        target = {"mode": "none", "fallback": "auto"}
        await asyncio.gather(env.agent("east", EAST, target=target), env.agent("west", WEST))
        await env.start_envoy(envoy, config, 10000)
        await client.reaches("east", "west")
        if affinity == "local":
            pods.declare(affinity="local")
            await client.reaches("east")
        yield env, pods, client


@pytest.mark.slow
@isolated
async def test_envoy_leaves_a_remote_region_that_answers_503(tmp_path, envoy):
    async with running(tmp_path, envoy, "none") as (_, pods, client):
        pods.failing.update(addresses("west", PODS))
        answers = await client.sample(900)
        sys.stdout.write(f"answers: {answers}\n")
        assert answers["east"] >= 900 - BEFORE_EJECTION, answers
        pods.requests.clear()
        assert await client.sample(100) == {"east": 100}
        assert pods.requests.total() == 100, "the failing pods are no longer tried"


@pytest.mark.slow
@isolated
async def test_envoy_uses_fallback_endpoints_if_the_local_region_answers_503(tmp_path, envoy):
    async with running(tmp_path, envoy, "local") as (_, pods, client):
        pods.failing.update(addresses("east", PODS))
        answers = await client.sample(900)
        sys.stdout.write(f"answers: {answers}\n")
        assert answers["west"] >= 900 - BEFORE_EJECTION, answers


@pytest.mark.slow
@isolated
async def test_envoy_that_ejects_one_of_two_local_pods_sends_a_third_abroad(tmp_path, envoy):
    async with running(tmp_path, envoy, "local", east=2, west=2) as (env, pods, client):
        pods.failing.update(addresses("east", 1))
        answers = await client.sample(1500)
        # Envoy picks at random; 7 points are 6 standard deviations of this sample.
        assert answers["west"] / 15 == pytest.approx(30, abs=7)
        await env.decide(EAST, "drain", "west")
        await client.reaches("east")


@pytest.mark.slow
@isolated
async def test_envoy_obeys_weights_although_one_cluster_has_more_open_requests(tmp_path, envoy):
    """A distant cluster has more open requests than a near one with the same share."""
    async with running(tmp_path, envoy, "none", east=1, west=1) as (env, pods, client):
        await env.decide(EAST, "weight", "west", "30")
        await env.decide(EAST, "weight", "east", "0")
        await client.reaches("west")
        held = [asyncio.create_task(client.send("/hold")) for _ in range(3)]
        await eventually(lambda: pods.held == len(held))
        await env.decide(EAST, "weight", "east", "70")
        await client.reaches("east", "west")
        answers = await client.sample(300)
        pods.release.set()
        await asyncio.gather(*held)
        sys.stdout.write(f"answers: {answers}\n")
        assert answers["west"] / 3 == pytest.approx(30, abs=2)


@pytest.mark.slow
@isolated
async def test_one_request_for_a_page_that_answers_503_does_not_eject_the_only_pod(tmp_path, envoy):
    async with running(tmp_path, envoy, "local", east=1, west=1) as (_, _, client):
        assert await client.send("/status/503") == 503
        assert await client.sample(100) == {"east": 100}


async def failures_after_two_seconds_of_503(pods, client):
    pods.failing.update(addresses("east", PODS), addresses("west", PODS))
    end = time.monotonic() + 2
    while time.monotonic() < end:
        await client.send()
    pods.failing.clear()
    return (await client.sample(300))[503]


async def failures_beside_a_broken_page(client):
    answers = Counter()
    for _ in range(20):
        await client.send("/status/500")
        answers += await client.sample(20)
    return answers[503]


async def slow_post(pods, client):
    """Return whether the request succeeded, and how often it ran."""
    answer = await client.send("/slow", "POST")
    return answer in {"east", "west"}, pods.requests["POST", "/slow"]


@pytest.mark.slow
@isolated
async def test_envoy_survives_a_slow_post_a_broken_page_and_503_from_all_pods(tmp_path, envoy):
    async with running(tmp_path, envoy, "none") as (_, pods, client):
        assert await slow_post(pods, client) == (True, 1)
        assert await client.send("/status/503", "POST") == 503
        assert pods.requests["POST", "/status/503"] == 1
        assert await failures_beside_a_broken_page(client) == 0
        assert pods.requests["GET", "/status/500"] == 20
        client.pods.clear()
        await client.sample(1000)
        assert len(client.pods) == 2 * PODS, "no pod was ejected"
        assert await failures_after_two_seconds_of_503(pods, client) == 0


@pytest.mark.slow
@isolated
async def test_tuned_envoy_of_the_comparison_fails_the_same_three_inputs(tmp_path, envoy):
    tuned, config = CONFIGURATIONS["tuned"], yaml.safe_load(EXAMPLE.read_text())
    cluster = config["static_resources"]["clusters"][1]
    cluster.update(tuned.cluster)
    # Envoy would apply ejections once a second, so that a fast client would see fewer failures.
    cluster["common_lb_config"] = {**cluster["common_lb_config"], "update_merge_window": "0s"}
    [chain] = config["static_resources"]["listeners"][0]["filter_chains"]
    [host] = chain["filters"][0]["typed_config"]["route_config"]["virtual_hosts"]
    action = {"cluster": "cart", "retry_policy": dict(tuned.retries)}
    host["routes"] = [{"match": {"prefix": "/"}, "route": action}]
    path = tmp_path / "tuned.yaml"
    path.write_text(yaml.safe_dump(config))
    async with running(tmp_path / "first", envoy, "none", config=path) as (_, pods, client):
        assert await slow_post(pods, client) == (False, 4)
        assert await failures_beside_a_broken_page(client) > 200
    async with running(tmp_path / "second", envoy, "none", config=path) as (_, pods, client):
        assert await failures_after_two_seconds_of_503(pods, client) > 200


@pytest.mark.slow
@isolated
async def test_envoy_repeats_a_post_that_no_pod_has_received(tmp_path, envoy):
    async with running(tmp_path, envoy, "none", east=4, west=4) as (_, pods, client):
        await pods.stop(*addresses("west", 1))
        assert {await client.send("/order", "POST") for _ in range(100)} == {"east", "west"}
        assert pods.requests["POST", "/order"] == 100


@pytest.mark.slow
@isolated
async def test_commands_report_the_fallback_of_an_agent_that_only_serves_xds(tmp_path, envoy):
    async with running(tmp_path, envoy, "local", east=1, west=2):
        agent = f"--agent=127.0.0.1:{EAST}"
        text = " ".join((await output(*COMMAND, "explain", "shop/cart", agent)).split())
        assert "xDS clients get 2 of its endpoints as a fallback" in text
        assert "kube-proxy" not in text
        _, status = await get(EAST, "/v1/status")
        assert status["problems"] == []
        assert "xds_unknown_resource" not in {row["code"] for row in status["warnings"]}


def without_retries(directory):
    """Write the example as a user might change it: no retries, and half of the pods ejected."""
    config = yaml.safe_load(EXAMPLE.read_text())
    resources = config["static_resources"]
    [manager] = resources["listeners"][0]["filter_chains"][0]["filters"]
    for route in manager["typed_config"]["route_config"]["virtual_hosts"][0]["routes"]:
        route["route"].pop("retry_policy", None)
    resources["clusters"][1]["outlier_detection"]["max_ejection_percent"] = 50
    path = directory / "envoy.yaml"
    path.write_text(yaml.safe_dump(config))
    return path


@pytest.mark.slow
@isolated
async def test_envoy_that_ejects_a_local_pod_sends_nothing_to_a_cluster_without_a_route(
    tmp_path, envoy
):
    async def west_has_failed_probes():
        status, body = await get(EAST, "/v1/status")
        return status == 200 and "no current endpoint has accepted a probe" in str(body)

    async def has_ejected_a_pod():
        pods.requests.clear()
        answers = await client.sample(40)
        return answers["east"] == pods.requests.total()

    async with XdsTestbed(tmp_path) as env, aiohttp.ClientSession() as session:
        pods, client = Pods(env), Client(session)
        pods.declare(affinity="local")
        await pods.run(east=2)
        pods.publish("west", [f"10.9.0.{n + 1}" for n in range(PODS)])
        target = {"mode": "none", "fallback": "auto"}
        east = env.agent("east", EAST, target=target, probes={"enabled": True})
        await asyncio.gather(east, env.agent("west", WEST))
        await env.start_envoy(envoy, without_retries(tmp_path), 10000)
        await eventually(west_has_failed_probes)
        await client.reaches("east")
        pods.failing.update(addresses("east", 1))
        await eventually(has_ejected_a_pod)
        await client.reaches("east")  # A change of only the fallback is sent half a second late.
        assert await client.sample(200) == {"east": 200}
