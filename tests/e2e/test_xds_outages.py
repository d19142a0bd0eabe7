"""Stock gRPC clients and the example's Envoy lose no calls while a healthy pod is available."""

import asyncio
import contextlib
import re
import resource

import aiohttp
import grpc
import pytest
import yaml
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from replicator.dataplane.eds import EDS
from testbed.ads import AdsClient
from testbed.agent_programs import ROOT
from testbed.envoy import envoy as install_envoy
from testbed.install.outages import frozen
from testbed.waiting import eventually

from .xds_pods import Pods, addresses
from .xds_testbed import EAST, EXAMPLES, WEST, Traffic, XdsTestbed, get, isolated, output

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
EXAMPLE = EXAMPLES / "envoy-ads.yaml"
DIRECT, PROXIED = "xds:///cart.shop:50051", "127.0.0.1:10000"
LOCAL, SUCCESSOR = addresses("east", 2)
WITH_FALLBACK = {"mode": "mcs", "path": "target", "fallback": "auto"}


@pytest.fixture
def envoy():
    return install_envoy()


async def has_heard_west():
    status, body = await get(EAST, "/v1/endpoints?service=cart")
    return status == 200 and any(one["cluster"] == "west" for one in body["items"])


@contextlib.asynccontextmanager
async def one_pod_each(directory, affinity="local", **settings):
    """Yield the testbed, the pods and east's agent."""
    async with XdsTestbed(directory) as env:
        pods = Pods(env)
        pods.declare(affinity=affinity)
        await pods.run(east=1, west=1)
        settings = {"target": WITH_FALLBACK, **settings}
        east, _ = await asyncio.gather(env.agent("east", EAST, **settings), env.agent("west", WEST))
        await eventually(has_heard_west)
        yield env, pods, east


async def channel_to(env, target):
    options = [("grpc.use_local_subchannel_pool", 1)]
    return await env.enter_async_context(grpc.aio.insecure_channel(target, options))


async def stock_client(env, target=DIRECT):
    where = (await channel_to(env, target)).unary_unary("/shop.Cart/Where")
    return Traffic(lambda: where(b"", timeout=30))


async def refuse_next_connection(address, port):
    dialed = asyncio.Event()

    def refuse(_reader, writer):
        writer.close()
        dialed.set()

    async with await asyncio.start_server(refuse, address, port):
        await dialed.wait()


@pytest.mark.timeout(500)
@isolated
async def test_grpc_fails_no_call_when_the_only_local_pod_returns_after_100_seconds(tmp_path):
    async with one_pod_each(tmp_path) as (env, pods, _):
        client = await stock_client(env)
        await client.reaches("east")
        pods.publish("east", [])
        await client.reaches("west")
        await pods.stop(LOCAL)
        env.keep_calling(client)
        # gRPC keeps dialing the removed pod. Its next backoff is far longer than the failback hold.
        await asyncio.sleep(90)
        await refuse_next_connection(LOCAL, 50051)
        await pods.run(east=1)
        await eventually(
            lambda: client.failures or client.answers[-50:] == ["east"] * 50, seconds=150
        )
        assert not client.failures


@isolated
async def test_grpc_fails_no_call_if_its_pod_is_replaced_after_the_leader_vanished(tmp_path):
    async with one_pod_each(tmp_path) as (env, pods, east):
        client = await stock_client(env)
        await client.reaches("east")
        with frozen(east.pid):
            await pods.start("east", SUCCESSOR)
            pods.publish("east", [SUCCESSOR])
            await pods.stop(LOCAL)
            assert await client.sample(250) == {"west": 250}


@isolated
async def test_ordinary_rollout_dials_no_fallback_endpoint(tmp_path, envoy):
    async with one_pod_each(tmp_path, probes={"enabled": False}) as (env, pods, _):
        clients = [await env.envoy(envoy, EXAMPLE, 10000)]
        clients += [await env.grpc(DIRECT), await env.grpc(PROXIED)]
        for old, new in zip(addresses("east", 4), addresses("east", 4)[1:], strict=False):
            await pods.start("east", new)
            pods.publish("east", [old, new])
            await eventually(lambda new=new: output("ss", "-Htn", "dst", f"{new}:8080"))
            pods.publish("east", [new])
            await asyncio.sleep(3)  # This stands for the pod's preStop delay.
            await pods.stop(old)
        for client in clients:
            await client.sample(20)
            assert set(client.answers) == {"east"}
        assert await output("ss", "-Htna", "dst", *addresses("west", 1)) == ""


async def open_grpc_stream(channel):
    call = channel.unary_stream("/shop.Cart/Hold")(b"")
    await call.read()
    return call.read


async def open_http_stream(session):
    response = await session.get(f"http://{PROXIED}/hold", raise_for_status=True)
    await response.content.readexactly(len("east"))
    return response.read


@isolated
async def test_clients_keep_1200_concurrent_streams_for_longer_than_15_seconds(tmp_path, envoy):
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    async with one_pod_each(tmp_path) as (env, pods, _):
        await env.start_envoy(envoy, EXAMPLE, 10000)
        unlimited = aiohttp.TCPConnector(limit=0)
        session = await env.enter_async_context(aiohttp.ClientSession(connector=unlimited))
        direct = await channel_to(env, DIRECT)
        # Envoy accepts 1,024 streams on one connection, and the client would queue the rest.
        proxied = [await channel_to(env, PROXIED) for _ in range(2)]
        streams = []
        for number in range(1200):
            streams.append(await open_grpc_stream(direct))
            streams.append(await open_grpc_stream(proxied[number % 2]))
            streams.append(await open_http_stream(session))
        await asyncio.sleep(16)
        assert pods.held == 3600
        pods.release.set()
        assert [await rest() for rest in streams] == [b"east"] * 3600


@isolated
async def test_restart_beside_a_dual_stack_pod_gives_ipv4_clients_no_ipv6_address(tmp_path, envoy):
    async with one_pod_each(tmp_path, "none") as (env, pods, east):
        pods.publish("west", ["fd00:2::1"], "IPv6")
        written = tmp_path / "east" / "target"
        await eventually(lambda: any("fd00:2::1" in f.read_text() for f in written.rglob("*.yaml")))
        await env.start_envoy(envoy, EXAMPLE, 10000)
        client = await env.grpc(PROXIED)  # This route has no retries that could hide the address.
        await client.reaches("east", "west")
        await east.kill()
        await env.agent("east", EAST, target=WITH_FALLBACK)
        pods.publish("east", [])
        await client.reaches("west")


@isolated
async def test_first_client_in_directory_mode_sends_no_call_abroad(tmp_path):
    async with one_pod_each(tmp_path, target={"mode": "directory", "path": "target"}) as (env, *_):
        await eventually(lambda: any((tmp_path / "east" / "target").rglob("*.yaml")))
        assert await (await stock_client(env)).sample(200) == {"east": 200}


@isolated
async def test_envoy_applies_edits_of_its_own_cluster_without_waiting_for_a_change(tmp_path, envoy):
    config, clusters = yaml.safe_load(EXAMPLE.read_text()), tmp_path / "clusters.yaml"
    cart = config["static_resources"]["clusters"].pop()
    config["dynamic_resources"]["cds_config"] = {"path_config_source": {"path": str(clusters)}}
    config["admin"] = {"address": {"socket_address": {"address": "127.0.0.1", "port_value": 9901}}}
    (tmp_path / "envoy.yaml").write_text(yaml.safe_dump(config))
    # The example's cluster has no initial_fetch_timeout, so only the agent can end its warming.
    cart["@type"] = "type.googleapis.com/envoy.config.cluster.v3.Cluster"
    source = cart["eds_cluster_config"] | {"service_name": "cart.shop:grpc"}
    other = cart | {"name": "other", "eds_cluster_config": source}

    def write(timeout, *further):
        resources = [cart | {"connect_timeout": timeout}, *further]
        (tmp_path / "next.yaml").write_text(yaml.safe_dump({"resources": resources}))
        (tmp_path / "next.yaml").rename(clusters)

    async def is_active(value):
        _, body = await get(9901, "/config_dump?resource=dynamic_active_clusters")
        return value in {one["cluster"]["connect_timeout"] for one in body["configs"]}

    write("2s")
    async with one_pod_each(tmp_path) as (env, *_):
        client = await env.envoy(envoy, tmp_path / "envoy.yaml", 10000)
        for timeout, *further in (["3s"], ["4s"], ["5s", other]):
            write(timeout, *further)
            await eventually(lambda timeout=timeout: is_active(timeout))
        await client.reaches("east")


@isolated
async def test_settings_of_the_guide_serve_fallback_endpoints_over_both_ip_families(tmp_path):
    guide = (ROOT / "docs/guides/xds.md").read_text()
    settings = yaml.safe_load(re.search(r"```yaml\n(.*?)```", guide, re.DOTALL)[1])["config"]
    async with one_pod_each(tmp_path, **settings) as (env, *_):
        for server in ("127.0.0.1:18000", "[::1]:18000"):
            client = AdsClient(await channel_to(env, server))
            await client.subscribe(EDS, ["cart.shop:http"])
            [assignment] = (await client.receive()).resources
            localities = ClusterLoadAssignment.FromString(assignment.value).endpoints
            priorities = {one.locality.region: one.priority for one in localities}
            assert priorities == {"east": 0, "west": 1}
