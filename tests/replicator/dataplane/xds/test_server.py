"""The ADS protocol and its limits, over real gRPC connections on loopback."""

import asyncio
import contextlib
import gc
import itertools

import grpc
import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.core.v3.health_check_pb2 import HEALTHY, UNHEALTHY
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from clusters.model import Port
from clusters.policy import GLOBAL_DEFAULT
from replicator.address import TcpAddress
from replicator.config.settings import Xds
from replicator.dataplane.eds import EDS
from replicator.dataplane.xds import cache, repeats, stream, subscription
from replicator.dataplane.xds.resources import CDS, LDS
from replicator.dataplane.xds.server import XdsServer
from replicator.errors import ConfigError, PkiError
from replicator.gossip.transport.pem import certificates_pem, key_pem
from testbed.ads import AdsClient
from testbed.waiting import eventually
from tests.support import certificates
from tests.support.xds_routes import FakeRouteSource, pod

pytestmark = pytest.mark.timeout(60)
CART, PAY = "cart.shop:grpc", "pay.shop:grpc"


class AdsHarness(contextlib.AsyncExitStack):
    def __init__(self):
        super().__init__()
        self.routes = FakeRouteSource()
        self.routes.set("cart", east=[pod("10.1.0.1")])
        self.routes.set("pay", west=[pod("10.2.0.1")])
        self._listeners = itertools.cycle(["cart.shop", "cart.shop:50051"])

    async def start(self, **settings):
        self.server = XdsServer(Xds(**settings))
        serving = self.server.serving(TcpAddress("127.0.0.1", 0), self.routes)
        self.address = await self.enter_async_context(serving)

    async def connect(self, credentials=None):
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.http2.bdp_probe", 0)]
        if credentials is None:
            channel = grpc.aio.insecure_channel(str(self.address), options)
        else:
            channel = grpc.aio.secure_channel(str(self.address), credentials, options)
        return AdsClient(await self.enter_async_context(channel))

    async def client(self, *names, type_url=EDS, credentials=None):
        client = await self.connect(credentials)
        await client.subscribe(type_url, names)
        return client

    async def settle(self, client):
        """Make a round trip, which also proves that no other response was pending."""
        await client.subscribe(LDS, [next(self._listeners)])
        assert (await client.receive()).type_url == LDS

    def codes(self):
        return [one.code for one in self.server.problems()]


@pytest.fixture
async def harness():
    async with AdsHarness() as made:
        yield made


def addresses(response):
    found = [ClusterLoadAssignment.FromString(one.value) for one in response.resources]
    return {
        one.cluster_name: [
            row.endpoint.address.socket_address.address
            for locality in one.endpoints
            for row in locality.lb_endpoints
        ]
        for one in found
    }


def clusters(response):
    assert response.type_url == CDS
    return sorted(Cluster.FromString(one.value).name for one in response.resources)


async def test_nothing_is_sent_before_the_routes_are_current(harness):
    harness.routes.current = False
    await harness.start()
    client = await harness.client(CART)
    await eventually(lambda: harness.server._streams)
    harness.routes.current = True
    harness.routes.set("cart", west=[pod("10.2.0.9")])
    assert addresses(await client.receive()) == {CART: ["10.2.0.9"]}


async def test_before_routes_are_current_a_new_client_is_answered_but_a_reconnecting_one_waits(
    harness, monkeypatch
):
    monkeypatch.setattr(cache, "PATIENCE_SECONDS", 0)
    harness.routes.current = False
    await harness.start()
    running = await harness.connect()
    running._names[EDS] = [CART]
    await running._write(EDS, version_info="7")
    new = await harness.client(CART)
    assert addresses(await new.receive()) == {CART: ["10.1.0.1"]}
    harness.routes.current = True
    harness.routes.set("cart", west=[pod("10.2.0.9")])
    for client in (running, new):
        assert addresses(await client.receive()) == {CART: ["10.2.0.9"]}


async def test_a_name_without_a_namespace_uses_that_of_the_client(harness):
    await harness.start()
    client = await harness.connect()
    client._names[EDS] = ["cart:50051"]
    await client._write(EDS, node={"metadata": {"NAMESPACE": "shop"}})
    assert addresses(await client.receive()) == {"cart:50051": ["10.1.0.1"]}


async def test_envoy_sees_a_host_fail_before_it_is_removed(harness):
    await harness.start()
    client = await harness.connect()
    client._names[EDS] = [CART]
    await client._write(EDS, node={"user_agent_name": "envoy"})
    await client.receive()
    harness.routes.set("cart", west=[pod("10.2.0.9")])
    step = ClusterLoadAssignment.FromString((await client.receive()).resources[0].value)
    health = [(one.priority, one.lb_endpoints[0].health_status) for one in step.endpoints]
    assert health == [(0, HEALTHY), (1, UNHEALTHY)]
    assert addresses(await client.receive()) == {CART: ["10.2.0.9"]}
    await harness.settle(client)


async def test_a_change_is_rendered_once_and_only_changed_resources_are_sent(harness):
    await harness.start()
    clients = [await harness.client(CART, PAY) for _ in range(3)]
    for client in clients:
        assert addresses(await client.receive()) == {CART: ["10.1.0.1"], PAY: ["10.2.0.1"]}
    harness.routes.set("cart", east=[pod("10.1.0.1")])
    harness.routes.set("pay")
    for client in clients:
        assert addresses(await client.receive()) == {PAY: []}
    assert harness.routes.reads == 4


async def test_a_slow_client_skips_to_the_latest_state(harness):
    await harness.start()
    slow, fast = await harness.client(CART), await harness.client(CART)
    first = await slow.call.read()
    await fast.receive()
    for number in range(2, 6):
        harness.routes.set("cart", east=[pod(f"10.1.0.{number}")])
        await fast.receive()
    await slow.reply(first)
    assert addresses(await slow.receive()) == {CART: ["10.1.0.5"]}


async def test_an_update_over_the_size_limit_is_split_into_several_responses(harness, monkeypatch):
    monkeypatch.setattr(subscription, "_BATCH_BYTES", 1)
    await harness.start()
    client = await harness.client(CART, PAY)
    assert [[*addresses(await client.receive())] for _ in range(2)] == [[CART], [PAY]]


async def test_a_rejected_resource_is_isolated_and_reported_until_accepted(harness):
    await harness.start()
    client = await harness.client(CART, PAY)
    await client.receive("bad cart")
    assert [*addresses(await client.receive("bad cart"))] == [CART]
    assert [*addresses(await client.receive())] == [PAY]
    await harness.settle(client)
    assert [one.message for one in harness.server.problems()] == [
        f"xDS client 'test-client' rejected ClusterLoadAssignment {CART}: 'bad cart'"
    ]
    harness.routes.set("cart", east=[pod("10.1.0.2")])
    await client.receive()
    await harness.settle(client)
    assert harness.codes() == []


@pytest.mark.defects
async def test_a_service_that_cannot_be_rendered_does_not_affect_others(harness):
    await harness.start()
    harness.routes.set("cart", east=[pod("10.1.0.1", zone="\ud800")])
    client = await harness.client(CART, PAY)
    assert addresses(await client.receive()) == {PAY: ["10.2.0.1"]}
    assert harness.codes() == ["xds_render_failed"]


async def test_unknown_resources_and_types_are_reported_until_the_client_disconnects(harness):
    await harness.start()
    client = await harness.client("cart", "cart.shop:80", "new.shop:grpc")
    assert addresses(await client.receive()) == {"cart.shop:80": [], "new.shop:grpc": []}
    await client.subscribe("secrets")
    await harness.settle(client)
    assert harness.codes() == [*["xds_unknown_resource"] * 3, "xds_unsupported_type"]
    assert "use cart.shop:50051 (grpc)" in [one.cure for one in harness.server.problems()]
    harness.routes.set("new", west=[pod("10.2.0.7")])
    assert addresses(await client.receive()) == {"new.shop:grpc": ["10.2.0.7"]}
    await client.call.done_writing()
    assert await client.call.code() is grpc.StatusCode.OK
    assert (harness.codes(), harness.server._cache.watches) == ([], 0)


async def test_wildcard_cds_drops_removed_services_and_resends_endpoints_of_changed_clusters(
    harness,
):
    await harness.start()
    client = await harness.client(type_url=CDS)
    assert clusters(await client.receive()) == [CART, PAY]
    await client.subscribe(EDS, [CART])
    await client.receive()
    harness.routes.set("pay", west=[pod("10.2.0.2")])
    await harness.settle(client)
    harness.routes.set("pay")
    assert clusters(await client.receive()) == [CART]
    harness.routes.set("cart", east=[pod("10.1.0.1", (Port("grpc", 50051, "TCP", "http"),))])
    assert clusters(await client.receive()) == [CART]
    assert addresses(await client.receive()) == {CART: ["10.1.0.1"]}


async def test_unsubscribing_from_all_names_is_not_a_wildcard(harness):
    await harness.start()
    client = await harness.client(CART, type_url=CDS)
    await client.call.read()
    await client.subscribe(CDS, [])
    await client.subscribe(CDS, [CART])
    assert clusters(await client.receive()) == [CART]


async def test_exceeding_a_stream_or_resource_limit_ends_only_the_offending_stream(
    harness, monkeypatch
):
    monkeypatch.setattr(stream, "MAX_WATCHES", 2)
    await harness.start(max_streams=2, max_resources=2)
    first = await harness.client(CART)
    await first.receive()
    assert "xds.max_resources" in await (await harness.client(CART, PAY, "a.b")).call.details()
    assert "all clients together" in await (await harness.client(CART, PAY)).call.details()
    second = await harness.client(PAY)
    await second.receive()
    assert "xds.max_streams" in await (await harness.connect()).call.details()
    assert harness.codes() == ["xds_limit"] * 3
    harness.routes.set("cart")
    assert addresses(await first.receive()) == {CART: []}


@pytest.mark.parametrize("pods", [0, 1, 5000], ids=["no request", "no ack", "full window"])
async def test_an_unresponsive_client_is_disconnected(harness, monkeypatch, pods):
    monkeypatch.setattr(stream, "REPLY_SECONDS", 0.1)
    harness.routes.set("cart", east=[pod(f"10.1.{n >> 8}.{n & 255}") for n in range(pods)])
    await harness.start()
    client = await harness.connect()
    if pods:
        with contextlib.suppress(grpc.RpcError, asyncio.InvalidStateError):
            await client.subscribe(EDS, [CART])
    await eventually(harness.codes)
    assert (harness.codes(), harness.server._streams) == (["xds_limit"], {})
    while not client.call.done():
        with contextlib.suppress(grpc.RpcError):
            await client.call.read()
    assert await client.call.code() is grpc.StatusCode.RESOURCE_EXHAUSTED


@pytest.mark.slow
async def test_clients_that_leave_during_updates_cause_no_traceback(harness):
    unhandled = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: unhandled.append(context))
    await harness.start()
    for number in range(60):
        client = await harness.client(CART)
        await client.receive()
        await harness.settle(client)
        harness.routes.set("cart", east=[pod(f"10.1.1.{number}")])
        for _ in range(number % 6):  # The client leaves at each step of the update.
            await asyncio.sleep(0)
        client.call.cancel()
        await eventually(lambda: not harness.server._streams)
    gc.collect()
    assert not unhandled


async def test_a_port_in_use_is_a_configuration_error(harness):
    await harness.start()
    with pytest.raises(ConfigError, match="cannot listen"):
        await harness.enter_async_context(XdsServer(Xds()).serving(harness.address, harness.routes))


async def test_mutual_tls_rejects_untrusted_clients_and_reloads_only_valid_certificate_files(
    harness, tmp_path
):
    def credentials(trusted, issuer=None):
        pair = issuer and certificates.pair(issuer)
        own = (key_pem(pair.key), certificates_pem([pair.certificate])) if pair else ()
        return grpc.ssl_channel_credentials(certificates_pem([trusted.certificate]), *own)

    async def is_served(ca):
        return addresses(
            await (await harness.client(CART, credentials=credentials(ca, ca))).receive()
        )

    old, new = certificates.authority(), certificates.authority()
    certificate = certificates.write(tmp_path, certificates.pair(old), [old.certificate])
    tls = {
        "certificate": certificate,
        "key": tmp_path / "tls.key",
        "client_ca": tmp_path / "ca.crt",
    }
    await harness.start(tls=tls)
    for wrong in (None, credentials(old), credentials(old, new)):
        assert await (await harness.connect(wrong)).call.code() is grpc.StatusCode.UNAVAILABLE

    tls["key"].write_bytes(key_pem(certificates.new_key()))
    assert await is_served(old)
    assert harness.codes() == ["xds_tls_reload_failed"]
    with pytest.raises(PkiError, match="is not the key of"):
        XdsServer(Xds(tls=tls))

    certificates.write(tmp_path, certificates.pair(new), [new.certificate])
    assert await is_served(new)
    assert harness.codes() == []


def test_a_client_ca_setting_without_a_server_certificate_is_rejected():
    with pytest.raises(ValueError, match="TLS needs both"):
        Xds(tls={"client_ca": "ca.crt"})


async def envoy_client(harness, *names):
    client = await harness.connect()
    client._names[EDS] = list(names)
    await client._write(EDS, node={"user_agent_name": "envoy"})
    return client


async def test_envoy_that_repeats_every_acknowledgement_is_not_answered_endlessly(
    harness, monkeypatch
):
    monkeypatch.setattr(repeats, "PAUSE_SECONDS", 60)
    await harness.start()
    client = await envoy_client(harness, CART)
    for _ in range(4):
        response = await client.receive()
        assert addresses(response) == {CART: ["10.1.0.1"]}
        await client.reply(response)
    await harness.settle(client)


async def test_envoy_that_repeats_its_request_during_an_update_gets_all_endpoints(harness):
    await harness.start()
    client = await envoy_client(harness, CART, PAY)
    first = await client.receive()
    harness.routes.set("pay", west=[pod("10.2.0.1"), pod("10.2.0.2")])
    update = await client.call.read()
    await client.reply(first)
    harness.routes.set("cart", west=[pod("10.2.0.9")])
    await client.reply(update)
    expected = {CART: ["10.2.0.9", "10.1.0.1"], PAY: ["10.2.0.1", "10.2.0.2"]}
    assert addresses(await client.receive()) == expected, "the removed host is failed first"


async def test_repeated_request_of_a_client_that_cannot_edit_clusters_is_not_answered(harness):
    await harness.start()
    grpc_client, envoy = await harness.client(CART), await envoy_client(harness, CART)
    await envoy.receive()
    envoy._names[CDS] = [CART]
    await envoy._write(CDS)
    await envoy.receive()
    for client in (grpc_client, envoy):
        await client.reply(await client.receive())
        await harness.settle(client)


def set_with_fallback(harness, service, local, remote):
    pods = {"east": [pod(one) for one in local], "west": [pod(remote)]}
    harness.routes.set(service, policy=GLOBAL_DEFAULT, fallback=True, **pods)


async def test_failover_does_not_wait_for_changes_of_fallback_endpoints(harness, monkeypatch):
    monkeypatch.setattr(subscription, "FALLBACK_SECONDS", 3600)
    for service in ("cart", "pay"):
        set_with_fallback(harness, service, ["10.1.0.1"], "10.2.0.1")
    await harness.start()
    client = await harness.client(CART, PAY)
    await client.receive()
    for service in ("cart", "pay"):
        set_with_fallback(harness, service, ["10.1.0.1"], "10.2.0.2")
    await harness.settle(client)
    set_with_fallback(harness, "pay", [], "10.2.0.2")
    assert addresses(await client.receive()) == {PAY: ["10.2.0.2"]}


async def test_every_change_of_fallback_endpoints_arrives_without_another_change(harness):
    set_with_fallback(harness, "cart", ["10.1.0.1"], "10.2.0.1")
    await harness.start()
    client = await envoy_client(harness, CART)
    await client.receive()
    for old, new in (("10.2.0.1", "10.2.0.2"), ("10.2.0.2", "10.2.0.3")):
        set_with_fallback(harness, "cart", ["10.1.0.1"], new)
        assert addresses(await client.receive()) == {CART: ["10.1.0.1", new, old]}
        assert addresses(await client.receive()) == {CART: ["10.1.0.1", new]}
