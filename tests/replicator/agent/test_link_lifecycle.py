"""The link between two agents in virtual time: certificate expiry, rejections and logging."""

import asyncio
from collections.abc import AsyncIterator

import pytest
import structlog
from structlog.typing import EventDict

from replicator.agent.links import MOST_TOLD
from replicator.config import Peer
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.base import Refusal
from testbed.virtual.memory_transport import MemoryListener, MemoryNetwork
from tests.support.clock import FakeClock
from tests.support.linked_replica import LinkedReplica


class TwoAgents:
    """Two agents on an in-memory network, with a fake clock."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.network = MemoryNetwork()
        self.members: dict[str, LinkedReplica] = {}
        self.tasks: list[asyncio.Task[None]] = []
        self.listeners: dict[str, MemoryListener] = {}

    async def start(self, *dials: tuple[str, str]) -> None:
        """Start fjord and mesa. Each of ``dials`` is a (dialer, listener) pair."""
        names = ("fjord", "mesa")
        for name in names:
            peers = tuple(other for other in names if other != name)
            member = self.members[name] = LinkedReplica(self.clock, name, peers)
            identity = PeerIdentity("set", name)
            self.listeners[name] = self.network.listener(identity, member.admit)
            await self.listeners[name].start(member.links.serve)
        for by, to in dials:
            port = self.listeners[to].address[1]
            peer = Peer(to, f"https://memory:{port}")
            dialer = self.network.dialer(PeerIdentity("set", by))
            self.tasks.append(
                asyncio.create_task(self.members[by].links.keep_dialled(peer, dialer))
            )

    def __getitem__(self, name: str) -> LinkedReplica:
        return self.members[name]

    def links(self, name: str) -> dict[int, float]:
        """Return the age of each open session of an agent."""
        now = self.clock.monotonic()
        sessions = self[name].replica.sessions.items()
        return {number: now - session.opened_at for number, session in sessions}

    async def run_for(self, seconds: float, step: float = 1.0) -> None:
        """Advance the clock, and tick each member at every step."""
        for _ in range(round(seconds / step)):
            for member in self.members.values():
                member.tick()
            await self.clock.settle(12)
            self.clock.advance(step)
            await self.clock.settle(12)


@pytest.fixture
async def agents() -> AsyncIterator[TwoAgents]:
    made = TwoAgents()
    yield made
    for task in made.tasks:
        task.cancel()
    await asyncio.gather(*made.tasks, return_exceptions=True)
    for listener in made.listeners.values():
        await listener.stop(0.1)


@pytest.mark.extended
@pytest.mark.covers("EC50", "P39", "T7")
async def test_a_link_is_reopened_within_a_minute_of_certificate_expiry(
    agents: TwoAgents,
) -> None:
    end = agents.clock.wall_ns() + 1200 * 10**9
    agents.network.expiries["mesa"] = end
    await agents.start(("fjord", "mesa"))
    await agents.run_for(1190)
    (first,) = agents.links("fjord")
    agents.network.expiries["mesa"] = end + 30 * 86400 * 10**9
    await agents.run_for(10 + 60 + 2)
    (second,) = agents.links("fjord")
    assert second != first
    agents["mesa"].publish("10.0.0.2")
    await agents.run_for(2)
    assert agents["fjord"].visible_addresses("mesa") == ["10.0.0.2"]
    assert agents["fjord"].notices == agents["mesa"].notices == []


@pytest.mark.extended
async def test_a_peer_that_rejects_the_hello_is_redialed_with_backoff(agents: TwoAgents) -> None:
    """A link that opens and is then rejected counts as refused, not as lost."""
    await agents.start(("fjord", "mesa"))
    agents["mesa"].replica.uids["fjord"] = "another"
    await agents.run_for(1)
    await agents.run_for(600, step=0.25)
    assert 12 <= agents.network.dials["fjord", "mesa"] <= 80
    agents["mesa"].replica.uids["fjord"] = ""
    await agents.run_for(70, step=0.25)
    assert agents["fjord"].linked


@pytest.mark.covers("P42")
async def test_redialing_honours_the_peers_retry_after(agents: TwoAgents) -> None:
    await agents.start(("fjord", "mesa"))
    await agents.run_for(3)
    agents["mesa"].refusal = Refusal(429, "busy", "later", retry_after=90.0)
    agents.network.sever("fjord", "mesa")
    await agents.run_for(5)
    before = agents.network.dials["fjord", "mesa"]
    await agents.run_for(84)
    assert agents.network.dials["fjord", "mesa"] == before
    agents["mesa"].refusal = None
    await agents.run_for(100)
    assert agents.network.dials["fjord", "mesa"] == before + 1
    assert agents["fjord"].linked


@pytest.mark.extended
@pytest.mark.covers("EC54")
async def test_a_link_recovers_promptly_after_an_hour_long_partition(agents: TwoAgents) -> None:
    await agents.start(("fjord", "mesa"))
    await agents.run_for(3)
    agents.network.cut("fjord", "mesa")
    await agents.run_for(3600, step=5.0)
    assert not agents["fjord"].linked
    agents["mesa"].publish("10.0.0.2")
    agents.network.heal("fjord", "mesa")
    await agents.run_for(5)
    assert agents["fjord"].visible_addresses("mesa") == ["10.0.0.2"]


@pytest.mark.covers("EC51")
async def test_a_repeated_rejection_is_logged_once(agents: TwoAgents) -> None:
    await agents.start(("fjord", "mesa"))
    agents["mesa"].refusal = Refusal(409, "clusterset_mismatch", "another clusterset")
    with structlog.testing.capture_logs() as logs:
        await agents.run_for(600)
    assert agents.network.dials["fjord", "mesa"] > 10
    assert [one["event"] for one in logs] == ["peer_unreachable"]


async def test_the_last_log_line_about_a_peer_matches_its_link_state(agents: TwoAgents) -> None:
    """Both agents dial. Closing the duplicate link is not logged."""

    def last(logs: list[EventDict], peer: str) -> EventDict:
        return [one for one in logs if one["peer"] == peer][-1]

    with structlog.testing.capture_logs() as logs:
        await agents.start(("fjord", "mesa"), ("mesa", "fjord"))
        await agents.run_for(10)
        for peer in ("fjord", "mesa"):
            logged = {"event": "link_opened", "log_level": "info", "dialled_by": "fjord"}
            assert last(logs, peer) == logged | {"peer": peer}
        agents.network.cut("fjord", "mesa")
        await agents.run_for(60)
        for peer in ("fjord", "mesa"):
            assert last(logs, peer)["event"] in {"link_closed", "peer_unreachable"}
        agents.network.heal("fjord", "mesa")
        await agents.run_for(60)
        for peer in ("fjord", "mesa"):
            assert last(logs, peer)["event"] == "link_opened"


@pytest.mark.extended
@pytest.mark.covers("P61")
async def test_log_lines_about_a_flapping_peer_are_rate_limited(agents: TwoAgents) -> None:
    with structlog.testing.capture_logs() as logs:
        await agents.start(("fjord", "mesa"))
        for _ in range(2 * MOST_TOLD):
            await agents.run_for(5)
            agents.network.sever("fjord", "mesa")
        logged = [one for one in logs if one["peer"] == "fjord"]
        assert len(logged) == MOST_TOLD
        assert "replicator peers" in logged[-1]["more"]
        await agents.run_for(600)
        agents.network.sever("fjord", "mesa")
        await agents.run_for(5)
        assert [one for one in logs if one["peer"] == "fjord"][-1]["event"] == "link_opened"
