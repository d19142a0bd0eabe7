"""Real Envoy, gRPC and Prometheus clients follow the routes of real agents."""

import asyncio
import json
import sys

import pytest
import yaml

from testbed.agent_programs import COMMAND
from testbed.envoy import envoy as install_envoy
from testbed.install.outages import frozen
from testbed.install.partial_outages import WITH_LEADER
from testbed.kube import prometheus as prometheus_package
from testbed.waiting import eventually

from .xds_testbed import (
    EAST,
    EXAMPLES,
    SUCCESSOR,
    WEST,
    XdsTestbed,
    east_on_kubernetes,
    get,
    isolated,
    output,
    xds_connections,
)

pytestmark = pytest.mark.e2e


@pytest.fixture
def envoy():
    return install_envoy()


@pytest.fixture
def prometheus():
    directory = prometheus_package.programs()
    if directory is None:
        pytest.skip("Debian's Prometheus package cannot be downloaded")
    return directory / "prometheus"


async def has_routes(port):
    status, body = await get(port, "/v1/routed?service=cart")
    return status == 200 and {item["cluster"] for item in body["items"]} == {"east", "west"}


async def reach(clients, *clusters):
    await asyncio.gather(*(client.reaches(*clusters) for client in clients))


@pytest.mark.slow
@isolated
async def test_xds_clients_obey_weights_and_a_drain_across_a_leader_change(
    tmp_path, envoy, programs
):
    async with XdsTestbed(tmp_path) as env:
        settings = await east_on_kubernetes(env, programs)
        leader, *_ = await asyncio.gather(
            env.agent("east", EAST, **settings), env.agent("west", WEST), env.backends()
        )
        clients = [
            await env.envoy(envoy, EXAMPLES / "envoy-ads.yaml", 10000),
            await env.grpc("xds:///cart.shop:grpc"),
            await env.grpc("127.0.0.1:10000"),
        ]
        # Only the leader binds the shared xDS address, which therefore acts like the Service.
        await env.agent("east", SUCCESSOR, listen="127.0.0.1:7445", **settings)
        await reach(clients, "east", "west")

        await env.decide(EAST, "weight", "east", "70")
        await env.decide(EAST, "weight", "west", "30")
        for client in clients[:2]:
            # gRPC picks at random; 5 points are 5.5 standard deviations of this sample.
            share = (await client.sample(2500))["east"] / 25
            sys.stdout.write(f"east received {share}% of the calls\n")
            assert share == pytest.approx(70, abs=5)

        await env.decide(EAST, "drain", "west")
        await reach(clients, "east")
        marks = [len(client.answers) for client in clients]
        assert await leader.stop() == 0
        latecomer = await env.grpc("xds:///cart.shop:50051")
        await reach([*clients, latecomer], "east")
        for client, mark in zip(clients, marks, strict=True):
            assert set(client.answers[mark:]) == {"east"}
        await env.decide(SUCCESSOR, "undrain", "west")
        await reach(clients, "east", "west")

        await env.decide(SUCCESSOR, "weight", "east", "0")
        await reach(clients, "west")
        _, status = await get(SUCCESSOR, "/v1/status")
        assert [one for one in status["findings"] if one["code"].startswith("xds")] == []


@isolated
@pytest.mark.slow
async def test_rest_eds_obeys_a_drain_and_xds_clients_keep_endpoints_across_an_agent_restart(
    tmp_path, envoy
):
    async with XdsTestbed(tmp_path) as env:
        east, west, _ = await asyncio.gather(
            env.agent("east", EAST), env.agent("west", WEST), env.backends()
        )
        await eventually(lambda: has_routes(EAST))
        polling = await env.envoy(envoy, EXAMPLES / "envoy-rest.yaml", 10001)
        await polling.reaches("east")
        await env.decide(EAST, "drain", "east")
        await polling.reaches("west")
        counts = json.loads(await output(sys.executable, EXAMPLES / "client.py"))
        assert set(counts) == {"east", "west"}, "a plain drain leaves local xDS clients alone"

        exported, config = tmp_path / "cart.json", tmp_path / "envoy-file.yaml"
        exported.write_text(await output(*COMMAND, "export", "envoy", "shop/cart/http"))
        document = yaml.safe_load(
            (EXAMPLES / "envoy-rest.yaml").read_text().replace("10001", "10002")
        )
        source = {"path_config_source": {"path": str(exported)}}
        document["static_resources"]["clusters"][1]["eds_cluster_config"]["eds_config"] = source
        config.write_text(yaml.safe_dump(document))
        await (await env.envoy(envoy, config, 10002)).reaches("west")

        (tmp_path / "east" / "source" / "cart-east.yaml").unlink()
        clients = [
            polling,
            await env.envoy(envoy, EXAMPLES / "envoy-ads.yaml", 10000),
            await env.grpc("xds:///cart.shop:grpc"),
        ]
        await reach(clients, "west")
        await asyncio.gather(east.kill(), west.kill())
        await env.agent("east", SUCCESSOR, target={"mode": "none"})
        await asyncio.sleep(3)  # Traffic continues while Envoy polls and reconnects.
        assert (await get(SUCCESSOR, "/v1/routed"))[0] == 503
        assert (await get(18001, "/prometheus"))[0] == 503
        await reach(clients, "west")


@pytest.mark.slow
@isolated
async def test_envoy_keeps_an_idle_stream_and_leaves_a_leader_that_ignores_pings(tmp_path, envoy):
    async with XdsTestbed(tmp_path) as env:
        east, *_ = await asyncio.gather(
            env.agent("east", EAST), env.agent("west", WEST), env.backends()
        )
        client = await env.envoy(envoy, EXAMPLES / "envoy-ads.yaml", 10000)
        await client.reaches("east", "west")
        [first] = await xds_connections()
        await asyncio.sleep(15)  # gRPC closes a connection after three pings that come too soon.
        assert await xds_connections() == {first}

        async def has_left():
            return first not in await xds_connections()

        with frozen(east.pid):
            await eventually(has_left)
        await env.decide(EAST, "drain", "west")
        await client.reaches("east")


def test_the_timers_of_the_envoy_example_fit_the_target_for_a_zone_lost_with_its_leader():
    config = yaml.safe_load((EXAMPLES / "envoy-ads.yaml").read_text())
    agent, _ = config["static_resources"]["clusters"]
    [options] = agent["typed_extension_protocol_options"].values()
    keepalive = options["explicit_http_config"]["http2_protocol_options"]["connection_keepalive"]
    [stream] = config["dynamic_resources"]["ads_config"]["grpc_services"]
    backoff = stream["envoy_grpc"]["retry_policy"]["retry_back_off"]["max_interval"]
    waits = keepalive["interval"], keepalive["timeout"], agent["connect_timeout"], backoff
    assert sum(float(wait.rstrip("s")) for wait in waits) < WITH_LEADER


def health_checked(directory, port, name, eds_config):
    """Write an Envoy config whose own cluster has health checks and Envoy's defaults otherwise."""
    document = yaml.safe_load(
        (EXAMPLES / "envoy-rest.yaml").read_text().replace("10001", str(port))
    )
    clusters = document["static_resources"]["clusters"]
    if eds_config is not None:
        ads = yaml.safe_load((EXAMPLES / "envoy-ads.yaml").read_text())
        document["dynamic_resources"] = {"ads_config": ads["dynamic_resources"]["ads_config"]}
        clusters[0] = ads["static_resources"]["clusters"][0]
        clusters[1]["eds_cluster_config"] = {"service_name": name, "eds_config": eds_config}
    del clusters[1]["ignore_health_on_host_removal"]
    thresholds = {"healthy_threshold": 1, "unhealthy_threshold": 3}
    clusters[1]["health_checks"] = [
        {"timeout": "5s", "interval": "1s", "tcp_health_check": {}, **thresholds}
    ]
    path = directory / f"envoy-{port}.yaml"
    path.write_text(yaml.safe_dump(document))
    return path


@isolated
@pytest.mark.slow
async def test_envoy_with_active_health_checks_stops_using_a_drained_cluster(tmp_path, envoy):
    async with XdsTestbed(tmp_path) as env:
        await asyncio.gather(env.agent("east", EAST), env.agent("west", WEST), env.backends())
        await eventually(lambda: has_routes(EAST))
        ads = health_checked(tmp_path, 10002, "cart.shop.svc:http", {"ads": {}})
        streaming = await env.envoy(envoy, ads, 10002)
        polling = await env.envoy(envoy, health_checked(tmp_path, 10003, "", None), 10003)
        short = await env.grpc("xds:///cart:50051")
        await asyncio.gather(reach([streaming, short], "east", "west"), polling.reaches("east"))
        await env.decide(EAST, "drain", "west")
        await reach([streaming, polling, short], "east")
        await env.decide(EAST, "undrain", "west")
        await streaming.reaches("east", "west")
        await env.decide(EAST, "drain", "east")
        await polling.reaches("west")


@pytest.mark.slow
@isolated
async def test_a_new_grpc_client_is_served_while_the_leader_waits_for_a_peer(tmp_path):
    async with XdsTestbed(tmp_path) as env:
        await env.backends()
        await env.agent("east", EAST)
        client = await env.grpc("xds:///cart.shop.svc:50051")
        assert await client.sample(5) == {"east": 5}
        assert (await get(EAST, "/v1/routed"))[0] == 503, "the wait for west has not ended"


@isolated
async def test_draining_hosts_get_no_traffic_even_if_they_are_the_majority(tmp_path, envoy):
    """Envoy Gateway passes endpoints that are not serving to Envoy as DRAINING."""

    def host(address, port, health):
        socket = {"socket_address": {"address": address, "port_value": port}}
        return {"endpoint": {"address": socket}, "health_status": health}

    document = yaml.safe_load((EXAMPLES / "envoy-rest.yaml").read_text())
    off = [host("10.2.0.1", port, "DRAINING") for port in range(8080, 8089)]
    endpoints = [{"lb_endpoints": [host("10.1.0.1", 8080, "HEALTHY"), *off]}]
    assignment = {"cluster_name": "cart", "endpoints": endpoints}
    document["static_resources"]["clusters"] = [{"name": "cart", "load_assignment": assignment}]
    (tmp_path / "envoy.yaml").write_text(yaml.safe_dump(document))
    async with XdsTestbed(tmp_path) as env:
        await env.backends()
        client = await env.envoy(envoy, tmp_path / "envoy.yaml", 10001)
        assert await client.sample(100) == {"east": 100}


@pytest.mark.slow
@isolated
async def test_prometheus_discovers_the_pods_of_both_clusters(tmp_path, prometheus):
    async def discovered():
        _, body = await get(9090, "/api/v1/targets")
        labels = [one["labels"] for one in body["data"]["activeTargets"]] if body else []
        found = sorted((one["cluster"], one["instance"]) for one in labels)
        return found == [("east", "10.1.0.1:8080"), ("west", "10.2.0.1:8080")]

    async with XdsTestbed(tmp_path) as env:
        await asyncio.gather(env.agent("east", EAST), env.agent("west", WEST))
        config, data = EXAMPLES / "prometheus.yaml", tmp_path / "data"
        options = f"--config.file={config}", f"--storage.tsdb.path={data}"
        await env.program("127.0.0.1", 9090, prometheus, *options)
        await eventually(discovered)
