"""Both ends of the standby's channel, over real TLS on loopback.

The clock stands still unless a test advances it. No probe leaves for a requested address.
"""

import asyncio
import socket
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock

import aiohttp
import orjson
import pytest
from structlog.testing import capture_logs

from clusters.addresses import AllowLists
from clusters.lease.store import Contact
from replicator.agent.standby_probes.connection import LeaderConnection
from replicator.agent.standby_probes.leader import StandbyDial
from replicator.agent.standby_probes.standby import ProbeResponder
from replicator.errors import ReplicatorError
from replicator.failover.probing.dialer import RemoteDial, dial_tcp, thorough
from replicator.failover.probing.prober import Scope
from replicator.failover.probing.result import Result
from replicator.gossip.transport.admission import own_headers
from replicator.gossip.transport.base import STANDBY_PATH, LinkClosed
from replicator.gossip.transport.certificate_authority import issue, issue_operator
from replicator.gossip.transport.contexts import client_context
from replicator.gossip.transport.dialer import TlsDialer
from testbed.waiting import eventually
from tests.support import certificates
from tests.support.certificates import now
from tests.support.clock import FakeClock
from tests.support.transports import LinkCollector, echo, live_tls, loopback_listener, url_of

POD = "10.2.0.1"
NO_RESULT = Result.LOCAL_ERROR, 0.0
HEARTBEAT = b'{"type": "heartbeat", "node": "other"}'


class Network(RemoteDial):
    """Records probes, and holds their results back while ``answering`` is clear."""

    def __init__(self):
        self.probes, self.result, self.answering = [], Result.ACCEPTED, asyncio.Event()
        self.answering.set()

    async def __call__(self, address, port, seconds, *, thoroughly=False):
        self.probes.append((address, port, seconds, thoroughly))
        await self.answering.wait()
        return self.result, 0.02


class Channel:
    def __init__(self, folder):
        self.folder, self.authority = folder, certificates.authority()
        self.tls = live_tls(folder / "fjord", self.authority, "fjord")
        self.clock, self.standby_clock = FakeClock(), FakeClock()
        self.network, self.scope, self.tasks, self.links = Network(), Scope(), [], []
        self.dial = StandbyDial(self.clock, self.tls, "own", lambda *_: "mesa")
        self.listener, self.collector = loopback_listener(self.tls), LinkCollector()
        self.listener.on_standby = self.dial.serve

    def start_standby(self, dial=None, tls=None):
        tls, clock = tls or self.tls, self.standby_clock
        allowed = AllowLists("fjord", {"mesa": ["10.2.0.0/16"]})
        responder = ProbeResponder(
            clock, dial or self.network, lambda: self.scope, allowed, "other"
        )
        election = SimpleNamespace(
            me="standby",
            holder="leader",
            elector=SimpleNamespace(predecessor=Contact("leader", "127.0.0.1:7481")),
            until=lambda _: asyncio.Event().wait(),
        )
        port, cluster = self.listener.address[1], tls.identity.cluster
        connection = LeaderConnection(
            election, TlsDialer(tls, now), responder, clock, cluster, port
        )
        self.tasks.append(asyncio.create_task(connection.run()))

    async def connect(self, dial=None):
        self.start_standby(dial)
        await eventually(lambda: self.dial.standby_node)

    async def as_leader(self):
        """Return a link to a real standby."""
        self.listener.on_standby = self.collector
        self.start_standby()
        return await self.collector.link()

    async def as_standby(self, frame=HEARTBEAT, tls=None):
        """Return a link to the real leader, on which ``frame`` was sent."""
        dialer = TlsDialer(tls or self.tls, now)
        link = await dialer.dial(url_of(self.listener), "fjord", 10, STANDBY_PATH)
        self.links.append(link)
        await link.send(frame)
        return link

    async def retry_for_minutes(self):
        for _ in range(4):
            await eventually(lambda: self.standby_clock.sleepers)
            self.standby_clock.advance(100)


@pytest.fixture
async def channel(tmp_path):
    made = Channel(tmp_path)
    await made.listener.start(echo)
    yield made
    for task in made.tasks:
        task.cancel()
    await asyncio.gather(*made.tasks, return_exceptions=True)
    made.collector.end()
    await made.listener.stop(1)
    for link in made.links:
        await link.close()


def request(**changes):
    fields = {"number": 1, "cluster": "mesa", "address": POD, "port": 80, "seconds": 1}
    return orjson.dumps({"type": "probe"} | fields | changes)


async def reply(link):
    async with asyncio.timeout(20):
        while (message := orjson.loads(await link.receive()))["type"] == "heartbeat":
            pass
    return message


async def test_the_leader_gets_the_result_of_the_standbys_real_connect(channel):
    await channel.connect(lambda _, port, seconds: dial_tcp("127.0.0.1", port, seconds))
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        port = server.getsockname()[1]
        assert (await channel.dial(POD, port, 4))[0] is Result.REFUSED
        server.listen()
        assert (await channel.dial(POD, port, 4))[0] is Result.ACCEPTED


@pytest.mark.parametrize("full", [False, True])
async def test_the_standby_follows_its_handshake_setting(channel, monkeypatch, full):
    connect = AsyncMock(side_effect=TimeoutError)
    monkeypatch.setattr("replicator.failover.probing.dialer.connect", connect)
    channel.scope = Scope(full_handshake=full)
    await channel.connect(dial_tcp)
    await channel.dial(POD, 80, 1)
    assert connect.call_args.kwargs["full_handshake"] is full


async def test_a_thorough_dial_is_thorough_at_the_standby(channel):
    await channel.connect()
    assert await channel.dial(POD, 80, 1) == (Result.ACCEPTED, 0.02)
    await thorough(channel.dial)(POD, 81, 2)
    assert channel.network.probes == [(POD, 80, 1, False), (POD, 81, 2, True)]


@pytest.mark.parametrize(
    ("changes", "scope", "refusal"),
    [
        ({"address": "10.3.0.1"}, Scope(), "`networks`"),
        ({"address": "127.0.0.1", "cluster": "fjord"}, Scope(), "no endpoint address"),
        ({"address": "::ffff:127.0.0.1", "cluster": "fjord"}, Scope(), "no endpoint address"),
        ({"address": "localhost", "cluster": "tundra"}, Scope(), "no endpoint address"),
        ({"port": 22}, Scope(), "skip port 22"),
        ({}, Scope(exclude=["mesa"]), "probes.exclude"),
        ({}, Scope("probes.enabled is false"), "probes.enabled"),
    ],
)
async def test_a_forbidden_request_is_refused_without_a_connect(channel, changes, scope, refusal):
    link = await channel.as_leader()
    channel.scope = scope
    channel.standby_clock.advance(1)
    await link.send(request(**changes))
    answer = await reply(link)
    assert (answer["result"], channel.network.probes) == ("local_error", [])
    assert refusal in answer["refusal"]


@pytest.mark.parametrize(
    ("frame", "why"),
    [
        (b"\xff", "Invalid JSON"),
        (request(port=0), "port"),
        (request(port=True), "port"),
        (request(seconds=3600), "seconds"),
        pytest.param(request(padding="x" * 5000), "exceed the limit", id="oversized"),
        (HEARTBEAT, "only probe requests"),
    ],
)
async def test_a_malformed_request_closes_the_link_with_its_cause(channel, frame, why):
    link = await channel.as_leader()
    await link.send(frame)
    with pytest.raises(LinkClosed, match=f"1008: malformed.*{why}"):
        await reply(link)
    assert channel.network.probes == []


@pytest.mark.parametrize("frame", [b"[]", request(), b'{"type":"result","number":1,"result":"up"}'])
async def test_a_malformed_reply_closes_the_link(channel, frame):
    with pytest.raises(LinkClosed, match="1008: malformed"):
        await reply(await channel.as_standby(frame))


async def test_requests_above_the_rate_are_refused_and_logged_once(channel):
    channel.scope = Scope(max_rate=2)
    await channel.connect()
    with capture_logs() as logs:
        for allowed in (8, 4):
            results = [(await channel.dial(POD, 80, 1))[0] for _ in range(allowed + 2)]
            assert results == [Result.ACCEPTED] * allowed + [Result.LOCAL_ERROR] * 2
            channel.standby_clock.advance(1)
    assert ["probes.max_rate" in log["why"] for log in logs] == [True]
    assert len(channel.network.probes) == 12


async def test_requests_above_the_socket_limit_are_refused(channel):
    channel.network.answering.clear()
    link = await channel.as_leader()
    await link.send(*(request(number=number) for number in range(513)))
    assert "in flight" in (await reply(link))["refusal"]
    assert len(channel.network.probes) == 512


@pytest.mark.parametrize(("stall", "result"), [(0, Result.TIMEOUT), (0.6, Result.LOCAL_ERROR)])
async def test_a_timeout_counts_only_if_the_standby_kept_running(channel, stall, result):
    await channel.connect()
    channel.network.answering.clear()
    channel.network.result = Result.TIMEOUT
    probe = asyncio.create_task(channel.dial(POD, 80, 1))
    await eventually(lambda: channel.network.probes)
    channel.standby_clock.advance(stall)
    await channel.standby_clock.run_for(1 - stall)
    channel.network.answering.set()
    assert (await probe)[0] is result


async def test_a_hung_standby_gets_no_requests_until_its_next_heartbeat(channel):
    assert await channel.dial(POD, 80, 4) == NO_RESULT
    link = await channel.as_standby()
    await eventually(lambda: channel.dial.standby_node)
    probes = [asyncio.create_task(channel.dial(POD, 80, 4)) for _ in range(600)]
    await channel.clock.settle()
    assert sum(not probe.done() for probe in probes) == 512
    await channel.clock.run_for(0.75)
    assert {probe.result() for probe in probes} == {NO_RESULT}
    assert await channel.dial(POD, 80, 4) == NO_RESULT
    await link.send(b'{"type":"result","number":0,"result":"timeout"}', HEARTBEAT)
    await eventually(lambda: channel.dial.standby_node)


async def test_a_standby_that_stays_silent_is_disconnected(channel):
    link = await channel.as_standby()
    await eventually(lambda: channel.dial.standby_node)
    await channel.clock.run_for(30)
    with pytest.raises(LinkClosed, match="silent"):
        await reply(link)


async def test_a_standby_on_another_node_is_preferred_while_it_is_connected(channel):
    await channel.as_standby(b'{"type": "heartbeat", "node": "own"}')
    await eventually(lambda: channel.dial.standby_node == "own")
    other = await channel.as_standby()
    await eventually(lambda: channel.dial.standby_node == "other")
    probe = asyncio.create_task(channel.dial(POD, 80, 1))
    assert (await reply(other))["address"] == POD
    await other.close()
    assert (await probe, channel.dial.standby_node) == (NO_RESULT, "own")


async def test_another_member_cannot_be_the_standby(channel):
    with pytest.raises(ReplicatorError, match="no standby of fjord"):
        await channel.as_standby(tls=live_tls(channel.folder / "mesa", channel.authority, "mesa"))


async def test_an_operator_cannot_be_the_standby(channel):
    pair, roots = issue_operator(channel.authority, "fjord", now()), channel.tls.credentials.roots
    context = client_context(SimpleNamespace(chain=[pair.certificate], key=pair.key, roots=roots))
    async with aiohttp.ClientSession(headers=own_headers("prod", "fjord")) as session:
        with pytest.raises(aiohttp.ClientError):
            await session.ws_connect(
                url_of(channel.listener) + STANDBY_PATH, ssl=context, protocols=["replicator.1"]
            )
    assert channel.listener.refused + channel.listener.handshake_errors == 1


async def test_a_replaced_key_cannot_be_the_standby(channel):
    old = issue(channel.authority, "fjord", ["127.0.0.1"], now() - timedelta(minutes=1), 1)
    tls = live_tls(channel.folder / "old", channel.authority, "fjord", issued=old)
    with pytest.raises(LinkClosed, match="newer key"):
        await reply(await channel.as_standby(tls=tls))
    assert channel.dial.standby_node is None


@pytest.mark.parametrize("role", [Channel.as_leader, Channel.as_standby])
async def test_each_end_closes_the_link_when_the_other_certificate_has_expired(channel, role):
    for clock in (channel.clock, channel.standby_clock):
        clock.set_wall_ns(int((now() + timedelta(days=11)).timestamp()) * 10**9)
    with pytest.raises(LinkClosed, match="certificate_expired"):
        await reply(await role(channel))


async def test_a_standby_sends_no_probe_for_another_member_and_warns_once(channel, monkeypatch):
    monkeypatch.setattr("replicator.gossip.transport.listener.admit_standby", lambda *_: None)

    async def ask(link):
        await link.send(request())
        await reply(link)

    channel.listener.on_standby = ask
    with capture_logs() as logs:
        channel.start_standby(tls=live_tls(channel.folder / "mesa", channel.authority, "mesa"))
        await channel.retry_for_minutes()
    assert channel.network.probes == []
    assert ["identifies fjord" in log["why"] for log in logs] == [True]


async def test_a_leader_without_the_path_causes_no_log_entry_on_either_side(channel):
    channel.listener.on_standby = None
    with capture_logs() as logs:
        channel.start_standby()
        await channel.retry_for_minutes()
    assert (logs, channel.listener.turned_away) == ([], 0)


async def test_a_standby_leaves_a_frozen_leader_without_a_closing_handshake(channel):
    link = await channel.as_leader()
    await link.receive()
    channel.tasks[0].cancel()
    await channel.clock.settle(100)
    assert channel.tasks[0].cancelled()
