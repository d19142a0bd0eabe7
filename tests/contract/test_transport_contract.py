"""The contract of the in-memory and mutual TLS transports."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from replicator.errors import RefusedError, TransportError
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.base import (
    HIGH_WATER,
    Admit,
    Link,
    LinkClosed,
    Listener,
    OnLink,
    PeerRefusedError,
    Refusal,
)
from replicator.gossip.transport.overload.link_limiter import Bounds
from testbed.virtual.memory_transport import admit_all
from testbed.virtual.virtual_loop import in_virtual_time
from testbed.waiting import eventually
from tests.support.transports import (
    DIAL_SECONDS,
    FRAME_LIMIT,
    LinkCollector,
    MemoryTransport,
    TlsTransport,
    Transport,
    closed,
    echo,
    identity,
    url_of,
)


class TransportHarness:
    """Opens listeners and links on one transport, and closes them afterwards."""

    def __init__(self, transport: Transport, stack: AsyncExitStack) -> None:
        self.transport = transport
        self._stack = stack

    async def listen(
        self,
        on_link: OnLink,
        cluster: str = "mesa",
        admit: Admit = admit_all,
        bounds: Bounds | None = None,
    ) -> Listener:
        listener = self.transport.listener(cluster, admit, bounds)
        await listener.start(on_link)
        self._stack.push_async_callback(listener.stop, 1.0)
        return listener

    async def dial(self, listener: Listener, *, by: str = "fjord", expecting: str = "mesa") -> Link:
        link = await self.transport.dialer(by).dial(url_of(listener), expecting, DIAL_SECONDS)
        self._stack.push_async_callback(link.close)
        return link

    async def ends(self) -> tuple[Link, Link]:
        """The dialling and the listening end of a link."""
        meeting = LinkCollector()
        listener = await self.listen(meeting)
        ours = await self.dial(listener)
        self._stack.callback(meeting.end)
        return ours, await meeting.link()


@pytest.fixture(params=["memory", "tls"])
async def harness(
    request: pytest.FixtureRequest, tmp_path: Path
) -> AsyncIterator[TransportHarness]:
    transport: Transport = (
        MemoryTransport() if request.param == "memory" else TlsTransport(tmp_path)
    )
    async with AsyncExitStack() as stack:
        yield TransportHarness(transport, stack)


async def test_both_ends_know_the_peer_identity_and_who_dialled(harness: TransportHarness) -> None:
    ours, theirs = await harness.ends()
    assert (ours.identity, ours.dialled) == (identity("mesa"), True)
    assert (theirs.identity, theirs.dialled) == (identity("fjord"), False)


@pytest.mark.parametrize("size", [0, 1, 125, 126, 65_535, 65_536, FRAME_LIMIT])
async def test_frames_arrive_whole_and_unchanged_up_to_the_limit(
    harness: TransportHarness, size: int
) -> None:
    ours, theirs = await harness.ends()
    frame = bytes(range(256)) * (size // 256) + b"x" * (size % 256)
    for sender, receiver in ((ours, theirs), (theirs, ours)):
        async with asyncio.TaskGroup() as group:
            group.create_task(sender.send(frame))
            received = await receiver.receive()
        assert received == frame


async def test_frames_keep_their_order_both_ways_at_once(harness: TransportHarness) -> None:
    listener = await harness.listen(echo)
    link = await harness.dial(listener)
    frames = [b"%d" % number for number in range(200)]

    async def send() -> None:
        for frame in frames:
            await link.send(frame)

    async with asyncio.TaskGroup() as group:
        group.create_task(send())
        assert [await link.receive() for _ in frames] == frames


async def test_a_frame_above_the_limit_is_not_sent(harness: TransportHarness) -> None:
    ours, theirs = await harness.ends()
    with pytest.raises(ValueError, match="above the limit"):
        await ours.send(b"x" * (FRAME_LIMIT + 1))
    await ours.send(b"next")
    assert await theirs.receive() == b"next"


@pytest.mark.extended
async def test_a_sender_blocks_while_the_receiver_does_not_read(harness: TransportHarness) -> None:
    """Backpressure bounds the memory used for each peer."""
    ours, theirs = await harness.ends()
    frame = random.Random(1).randbytes(HIGH_WATER)
    sent = 0

    async def send() -> None:
        nonlocal sent
        while sent < 400:
            await ours.send(frame)
            sent += 1

    async with asyncio.TaskGroup() as group:
        sending = group.create_task(send())
        before = -1
        while before != sent:
            before = sent
            await asyncio.wait({sending}, timeout=0.2)
        assert sent < 400
        for _ in range(400):
            await theirs.receive()
    assert sent == 400


async def test_a_close_delivers_its_code_and_reason_after_pending_frames(
    harness: TransportHarness,
) -> None:
    ours, theirs = await harness.ends()
    await ours.send(b"last")
    async with asyncio.TaskGroup() as group:
        group.create_task(ours.close(1008, "bad frame"))
        assert await theirs.receive() == b"last"
        end = await closed(theirs)
    assert (end.close_code, end.reason) == (1008, "bad frame")
    assert end.code == "link_closed"


async def test_a_closed_link_refuses_to_send_and_to_receive_on_both_ends(
    harness: TransportHarness,
) -> None:
    ours, theirs = await harness.ends()
    async with asyncio.TaskGroup() as group:
        group.create_task(theirs.close(1001, "away"))
        await closed(ours)
    for link in (ours, theirs):
        for _ in range(10):
            assert (await closed(link)).close_code == 1001
        with pytest.raises(LinkClosed):
            await link.send(b"late")


async def test_a_second_close_does_not_change_the_reason(harness: TransportHarness) -> None:
    ours, theirs = await harness.ends()
    async with asyncio.TaskGroup() as group:
        group.create_task(ours.close(1008, "first"))
        assert (await closed(theirs)).reason == "first"
    await ours.close(1000, "second")
    assert (await closed(ours)).reason == "first"


async def test_a_close_interrupts_a_pending_receive_on_the_same_end(
    harness: TransportHarness,
) -> None:
    ours, theirs = await harness.ends()
    async with asyncio.TaskGroup() as group:
        waiting = group.create_task(closed(ours))
        group.create_task(closed(theirs))
        await asyncio.sleep(0)
        await ours.close(1000, "done")
    assert waiting.result().close_code == 1000


async def test_the_link_is_closed_when_its_handler_returns(harness: TransportHarness) -> None:
    async def take_one(link: Link) -> None:
        await link.receive()

    ours = await harness.dial(await harness.listen(take_one))
    await ours.send(b"that is all")
    assert (await closed(ours)).close_code == 1000


@pytest.mark.covers("P43")
async def test_a_handler_that_fails_ends_its_own_link_only(harness: TransportHarness) -> None:
    async def fail_on_demand(link: Link) -> None:
        while await link.receive() != b"fail":
            await link.send(b"fine")
        raise RuntimeError

    listener = await harness.listen(fail_on_demand)
    one, other = await harness.dial(listener), await harness.dial(listener, by="tundra")
    await one.send(b"fail")
    assert (await closed(one)).close_code == 1011
    await other.send(b"hello")
    assert await other.receive() == b"fine"


@pytest.mark.covers("EC56")
async def test_stopping_closes_links_with_1001_and_ends_their_handlers(
    harness: TransportHarness,
) -> None:
    listener = await harness.listen(echo)
    links = [await harness.dial(listener, by=name) for name in ("fjord", "tundra")]
    async with asyncio.TaskGroup() as group:
        ends = [group.create_task(closed(link)) for link in links]
        await listener.stop(5.0)
    assert [end.result().close_code for end in ends] == [1001, 1001]
    with pytest.raises(TransportError):
        await harness.dial(listener)


@pytest.mark.covers("EC56")
@pytest.mark.parametrize("kind", ["memory", "tls"])
@in_virtual_time
async def test_stopping_takes_no_longer_than_the_grace_period(kind: str, tmp_path: Path) -> None:
    """Neither a peer that never reads nor a handler that never ends delays it."""
    loop, meeting = asyncio.get_running_loop(), LinkCollector()
    async with AsyncExitStack() as stack:
        harness = TransportHarness(
            MemoryTransport() if kind == "memory" else TlsTransport(tmp_path), stack
        )
        with loop.paused():
            listener = await harness.listen(meeting)
            await harness.dial(listener)
            await meeting.link()
        began = loop.time()
        await listener.stop(0.5)
        assert loop.time() - began <= 0.5
        await eventually(lambda: meeting.ended == 1)


async def test_a_draining_listener_rejects_new_links_and_keeps_existing_ones(
    harness: TransportHarness,
) -> None:
    listener = await harness.listen(echo)
    link = await harness.dial(listener)
    listener.drain()
    with pytest.raises(PeerRefusedError, match="shutting down") as caught:
        await harness.dial(listener, by="tundra")
    assert (caught.value.status, caught.value.code) == (503, "draining")
    assert caught.value.retry_after == 1.0
    await link.send(b"still here")
    assert await link.receive() == b"still here"


async def test_links_beyond_the_per_peer_limit_are_rejected_with_429(
    harness: TransportHarness,
) -> None:
    listener = await harness.listen(echo, bounds=Bounds(links_per_peer=2))
    first, second = await harness.dial(listener), await harness.dial(listener)
    with pytest.raises(PeerRefusedError, match="fjord already has 2 links") as caught:
        await harness.dial(listener)
    assert (caught.value.status, caught.value.code) == (429, "busy")
    assert caught.value.retry_after == 10.0
    await harness.dial(listener, by="tundra")
    for link in (first, second):
        await link.send(b"still here")
        assert await link.receive() == b"still here"
    await first.close()
    await dialled_again(harness, listener, by="fjord")


async def test_a_full_listener_rejects_new_peers_but_lets_linked_peers_redial(
    harness: TransportHarness,
) -> None:
    listener = await harness.listen(echo, bounds=Bounds(links=1))
    link = await harness.dial(listener)
    with pytest.raises(PeerRefusedError, match=r"limits\.links is 1") as caught:
        await harness.dial(listener, by="tundra")
    assert (caught.value.status, caught.value.code) == (503, "shedding")
    assert caught.value.retry_after == 30.0
    assert caught.value.cure == "raise limits.links"
    renewed = await harness.dial(listener)
    await link.close()
    await renewed.close()
    await dialled_again(harness, listener, by="tundra")


async def dialled_again(harness: TransportHarness, listener: Listener, *, by: str) -> None:
    """Dial until the listener has noticed that an earlier link closed."""
    async with asyncio.timeout(DIAL_SECONDS):
        while True:
            try:
                await harness.dial(listener, by=by)
            except PeerRefusedError:
                await asyncio.sleep(0.01)
            else:
                return


async def test_dialling_a_stopped_listener_raises_unreachable(harness: TransportHarness) -> None:
    listener = await harness.listen(echo)
    await listener.stop(1.0)
    with pytest.raises(TransportError, match="mesa") as caught:
        await harness.dial(listener)
    assert caught.value.code == "unreachable"
    assert caught.value.cure


async def test_a_peer_with_an_unexpected_identity_is_rejected(harness: TransportHarness) -> None:
    listener = await harness.listen(echo)
    with pytest.raises(RefusedError, match=r"expected tundra .* identifies mesa") as caught:
        await harness.dial(listener, expecting="tundra")
    assert caught.value.code == "identity_mismatch"
    assert caught.value.cure


async def test_the_admit_callback_can_reject_a_peer(harness: TransportHarness) -> None:
    asked: list[PeerIdentity] = []

    def admit(peer: PeerIdentity) -> Refusal | None:
        asked.append(peer)
        if peer.cluster == "fjord":
            return Refusal(403, "cluster_forgotten", "fjord was forgotten", "admit it again")
        return None

    listener = await harness.listen(echo, admit=admit)
    with pytest.raises(PeerRefusedError) as caught:
        await harness.dial(listener)
    error = caught.value
    assert (error.status, error.code, error.cure) == (403, "cluster_forgotten", "admit it again")
    assert "fjord was forgotten" in error.message
    await harness.dial(listener, by="tundra")
    assert asked == [identity("fjord"), identity("tundra")]


async def test_frames_sent_together_arrive_separately_and_in_order(
    harness: TransportHarness,
) -> None:
    ours, theirs = await harness.ends()
    await ours.send(b"heads", b"beat")
    await ours.send(b"delta")
    assert [await theirs.receive() for _ in range(3)] == [b"heads", b"beat", b"delta"]
