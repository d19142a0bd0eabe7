"""Fault injection in the in-memory transport: partitions, firewalls and connection resets."""

import asyncio

import pytest

from replicator.errors import RefusedError, TransportError
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.base import HIGH_WATER, Link, LinkClosed
from testbed.virtual.memory_transport import MemoryNetwork
from tests.support.transports import LinkCollector, identity


async def open_link(network: MemoryNetwork) -> tuple[Link, Link]:
    collector = LinkCollector()
    listener = network.listener(identity("mesa"))
    await listener.start(collector)
    url = f"https://memory:{listener.address[1]}"
    ours = await network.dialer(identity("fjord")).dial(url, "mesa", 1.0)
    return ours, await collector.link()


async def settle() -> None:
    for _ in range(20):
        await asyncio.sleep(0)


async def test_partition_buffers_frames_and_delivers_them_in_order_after_healing() -> None:
    network = MemoryNetwork()
    ours, theirs = await open_link(network)
    await ours.send(b"0")
    assert await theirs.receive() == b"0"
    network.cut("fjord", "mesa")
    for frame in (b"1", b"2"):
        await ours.send(frame)
    receiving = asyncio.create_task(theirs.receive())
    await settle()
    assert not receiving.done()
    network.heal("mesa", "fjord")
    assert await receiving == b"1"
    assert await theirs.receive() == b"2"


async def test_one_way_partition_does_not_block_the_reverse_direction() -> None:
    network = MemoryNetwork()
    ours, theirs = await open_link(network)
    network.cut("fjord", "mesa", one_way=True)
    await ours.send(b"held")
    await theirs.send(b"passes")
    assert await ours.receive() == b"passes"
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await theirs.receive()
    network.heal("fjord", "mesa")
    assert await theirs.receive() == b"held"


async def test_close_reaches_the_peer_only_after_the_partition_heals() -> None:
    network = MemoryNetwork()
    ours, theirs = await open_link(network)
    network.cut("fjord", "mesa")
    await theirs.close(1000, "bye")
    receiving = asyncio.create_task(ours.receive())
    await settle()
    assert not receiving.done()
    await ours.send(b"not known to be in vain")
    network.heal("fjord", "mesa")
    with pytest.raises(LinkClosed, match="bye"):
        await receiving
    with pytest.raises(LinkClosed, match="bye"):
        await ours.send(b"late")


async def test_dial_fails_during_a_partition_in_either_direction() -> None:
    network = MemoryNetwork()
    await open_link(network)
    for one, other in (("fjord", "mesa"), ("mesa", "fjord")):
        network.cut(one, other, one_way=True)
        with pytest.raises(TransportError):
            await network.dialer(identity("fjord")).dial("https://memory:1", "mesa", 1.0)
        network.heal(one, other)
    await network.dialer(identity("fjord")).dial("https://memory:1", "mesa", 1.0)


@pytest.mark.covers("P18")
async def test_firewall_blocks_dials_from_one_cluster_and_keeps_existing_links() -> None:
    network = MemoryNetwork()
    ours, theirs = await open_link(network)
    network.firewall("fjord", "mesa")
    with pytest.raises(TransportError):
        await network.dialer(identity("fjord")).dial("https://memory:1", "mesa", 1.0)
    await network.dialer(identity("tundra")).dial("https://memory:1", "mesa", 1.0)
    await ours.send(b"goes on")
    assert await theirs.receive() == b"goes on"
    network.firewall("fjord", "mesa", up=False)
    await network.dialer(identity("fjord")).dial("https://memory:1", "mesa", 1.0)


async def test_severed_link_drops_frames_in_flight_and_closes_both_ends() -> None:
    network = MemoryNetwork()
    ours, theirs = await open_link(network)
    await ours.send(b"lost")
    network.sever("fjord", "tundra")
    network.sever("mesa", "fjord")
    for link in (ours, theirs):
        with pytest.raises(LinkClosed) as caught:
            await link.receive()
        assert caught.value.close_code is None


async def test_send_blocked_by_a_partition_raises_when_the_link_is_severed() -> None:
    network = MemoryNetwork()
    ours, _ = await open_link(network)
    network.cut("fjord", "mesa")
    sending = asyncio.create_task(ours.send(b"x" * (HIGH_WATER + 1)))
    await settle()
    assert not sending.done()
    network.sever("fjord", "mesa")
    with pytest.raises(LinkClosed):
        await sending


async def test_a_frame_above_the_receivers_limit_closes_with_1009() -> None:
    network = MemoryNetwork(max_frame=10)
    ours, theirs = await open_link(network)
    ours._max_frame = 100  # type: ignore[attr-defined]
    await ours.send(b"x" * 11)
    with pytest.raises(LinkClosed) as caught:
        await theirs.receive()
    assert caught.value.close_code == 1009
    with pytest.raises(LinkClosed) as caught:
        await ours.receive()
    assert caught.value.close_code == 1009


async def test_dial_from_another_clusterset_is_rejected() -> None:
    network = MemoryNetwork()
    await open_link(network)
    dialer = network.dialer(PeerIdentity("staging", "fjord"))
    with pytest.raises(RefusedError) as caught:
        await dialer.dial("https://memory:1", "mesa", 1.0)
    assert caught.value.code == "clusterset_mismatch"
