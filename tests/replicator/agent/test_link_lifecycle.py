"""Two agents' links in virtual time: certificates that end, refusals."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest
import structlog
from structlog.typing import EventDict

from replicator.agent.links import MOST_TOLD
from replicator.config import Peer
from replicator.protocol.identity import PeerIdentity
from replicator.transport.base import Refusal
from tests.support.clock import FakeClock
from tests.support.memory_transport import MemoryListener, MemoryNetwork
from tests.support.parties import Party


class Bed:
    """Two parties, a network, and time."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.network = MemoryNetwork()
        self.parties: dict[str, Party] = {}
        self.tasks: list[asyncio.Task[None]] = []
        self.listeners: dict[str, MemoryListener] = {}

    async def start(self, *dials: tuple[str, str]) -> None:
        """Have fjord and mesa up; ``dials`` says who dials whom."""
        names = ("fjord", "mesa")
        for name in names:
            peers = tuple(other for other in names if other != name)
            party = self.parties[name] = Party(self.clock, name, peers)
            identity = PeerIdentity("set", name)
            self.listeners[name] = self.network.listener(identity, party.admit)
            await self.listeners[name].start(party.links.serve)
        for by, to in dials:
            port = self.listeners[to].address[1]
            peer = Peer(to, f"https://memory:{port}")
            dialer = self.network.dialer(PeerIdentity("set", by))
            self.tasks.append(
                asyncio.create_task(self.parties[by].links.keep_dialled(peer, dialer))
            )

    def __getitem__(self, name: str) -> Party:
        return self.parties[name]

    def links(self, name: str) -> dict[int, float]:
        """Age of each open session of a party."""
        now = self.clock.monotonic()
        sessions = self[name].replica.sessions.items()
        return {number: now - session.opened_at for number, session in sessions}

    async def live(
        self, seconds: float, each: Callable[[], None] = lambda: None, step: float = 1.0
    ) -> None:
        """Let time pass; ``each`` is called after every step."""
        for _ in range(round(seconds / step)):
            for party in self.parties.values():
                party.tick()
            await self.clock.settle(12)
            self.clock.advance(step)
            await self.clock.settle(12)
            each()


@pytest.fixture
async def bed() -> AsyncIterator[Bed]:
    made = Bed()
    yield made
    for task in made.tasks:
        task.cancel()
    await asyncio.gather(*made.tasks, return_exceptions=True)
    for listener in made.listeners.values():
        await listener.stop(0.1)


async def test_p39_a_link_ends_within_a_minute_of_its_certificates_end_and_is_dialled_again(
    bed: Bed,
) -> None:
    end = bed.clock.wall_ns() + 1200 * 10**9
    bed.network.expiries["mesa"] = end
    await bed.start(("fjord", "mesa"))
    await bed.live(1190)
    (first,) = bed.links("fjord")
    bed.network.expiries["mesa"] = end + 30 * 86400 * 10**9
    await bed.live(10 + 60 + 2)
    (second,) = bed.links("fjord")
    assert second != first
    bed["mesa"].publish("10.0.0.2")
    await bed.live(2)
    assert bed["fjord"].sees("mesa") == ["10.0.0.2"]
    assert bed["fjord"].notices == bed["mesa"].notices == []


async def test_who_rejects_us_is_dialled_ever_more_seldom(bed: Bed) -> None:
    """A link that comes up and is rejected counts as refused, not as one that was lost."""
    await bed.start(("fjord", "mesa"))
    bed["mesa"].replica.uids["fjord"] = "another"
    await bed.live(1)
    await bed.live(600, step=0.25)
    assert 12 <= bed.network.dials["fjord", "mesa"] <= 80
    bed["mesa"].replica.uids["fjord"] = ""
    await bed.live(70, step=0.25)
    assert bed["fjord"].linked


async def test_a_peer_that_asks_for_time_is_left_alone_for_it(bed: Bed) -> None:
    await bed.start(("fjord", "mesa"))
    await bed.live(3)
    bed["mesa"].refusal = Refusal(429, "busy", "later", retry_after=90.0)
    bed.network.sever("fjord", "mesa")
    await bed.live(5)
    before = bed.network.dials["fjord", "mesa"]
    await bed.live(84)
    assert bed.network.dials["fjord", "mesa"] == before
    bed["mesa"].refusal = None
    await bed.live(100)
    assert bed.network.dials["fjord", "mesa"] == before + 1
    assert bed["fjord"].linked


async def test_c54_a_peer_that_was_cut_off_for_an_hour_is_linked_again_at_once(bed: Bed) -> None:
    await bed.start(("fjord", "mesa"))
    await bed.live(3)
    bed.network.cut("fjord", "mesa")
    await bed.live(3600, step=5.0)
    assert not bed["fjord"].linked
    bed["mesa"].publish("10.0.0.2")
    bed.network.heal("fjord", "mesa")
    await bed.live(5)
    assert bed["fjord"].sees("mesa") == ["10.0.0.2"]


async def test_c51_a_refusal_that_stays_the_same_is_logged_once(bed: Bed) -> None:
    await bed.start(("fjord", "mesa"))
    bed["mesa"].refusal = Refusal(409, "clusterset_mismatch", "another clusterset")
    with structlog.testing.capture_logs() as logs:
        await bed.live(600)
    assert bed.network.dials["fjord", "mesa"] > 10
    assert [one["event"] for one in logs] == ["peer_unreachable"]


async def test_the_last_word_of_the_log_on_a_peer_is_how_it_is(bed: Bed) -> None:
    """Both dial: one of the two links is closed as one too many, which is no news."""

    def last(logs: list[EventDict], peer: str) -> EventDict:
        return [one for one in logs if one["peer"] == peer][-1]

    with structlog.testing.capture_logs() as logs:
        await bed.start(("fjord", "mesa"), ("mesa", "fjord"))
        await bed.live(10)
        for peer in ("fjord", "mesa"):
            told = {"event": "link_opened", "log_level": "info", "dialled_by": "fjord"}
            assert last(logs, peer) == told | {"peer": peer}
        bed.network.cut("fjord", "mesa")
        await bed.live(60)
        for peer in ("fjord", "mesa"):
            assert last(logs, peer)["event"] in {"link_closed", "peer_unreachable"}
        bed.network.heal("fjord", "mesa")
        await bed.live(60)
        for peer in ("fjord", "mesa"):
            assert last(logs, peer)["event"] == "link_opened"


async def test_p61_a_peer_that_comes_and_goes_without_end_does_not_fill_the_log(bed: Bed) -> None:
    with structlog.testing.capture_logs() as logs:
        await bed.start(("fjord", "mesa"))
        for _ in range(2 * MOST_TOLD):
            await bed.live(5)
            bed.network.sever("fjord", "mesa")
        told = [one for one in logs if one["peer"] == "fjord"]
        assert len(told) == MOST_TOLD
        assert "replicator peers" in told[-1]["more"]
        await bed.live(600)
        bed.network.sever("fjord", "mesa")
        await bed.live(5)
        assert [one for one in logs if one["peer"] == "fjord"][-1]["event"] == "link_opened"
