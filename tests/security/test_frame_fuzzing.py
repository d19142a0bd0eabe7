"""Any frame, valid or corrupted, is either accepted or closes only its own link.

The test counts calls and retained bytes, which do not depend on the load of the machine.
"""

import sys
import tracemalloc
from collections.abc import Callable
from itertools import count
from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdt import Version
from replicator.errors import ProtocolError
from replicator.gossip.origins.decisions import DRAIN, DRAINED, Subject
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode, encode
from replicator.gossip.replication.effects import Close
from tests.support.decisions import decision
from tests.support.protocol_strategies import messages
from tests.support.replica_mesh import ReplicaMesh
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

CALLS, CALLS_PER_BYTE = 3000, 8
HELD, HELD_PER_BYTE = 1 << 18, 60
UNKNOWN_ORIGINS = 300
"""The number of nonexistent origins that one frame advertises."""
DEEP: list[Any] = []
for _ in range(500):
    DEEP = [DEEP]
ODD_VALUES: list[Any] = [
    *(None, True, 0, 1, -1, 2**31, 2**63 - 1, 2**63, 2**64 - 1, 1.5, float("nan")),
    *("", "mesa", "fjord", "delta", "x" * 5000, b"", b"\xc0", b"x" * 300, b"x" * 70_000),
    *(
        [],
        [[]] * 3000,
        [0] * 2048,
        {},
        {"a": 1},
        DEEP,
        msgpack.Timestamp(1),
        msgpack.ExtType(5, b"x"),
    ),
]
"""Values of every type and size, to substitute for any field."""
MALFORMED_BYTES = [
    *(b"\xdd\xff\xff\xff\xff", b"\xdc\xff\xff", b"\x9f", b"\x90", b"\xdf\xff\xff\xff\xff", b"\x8f"),
    *(b"\xc6\xff\xff\xff\xff", b"\xdb\xff\xff\xff\xff", b"\xc9\xff\xff\xff\xff\x05", b"\xc1"),
    *(b"\x82\x01\x01\x01\x01", b"\xcf" + b"\xff" * 8, b"\xd3\x80" + bytes(7), b"\xa2\xff\xff", b""),
]
"""Wrong lengths, duplicate keys, oversized numbers and invalid bytes."""


def places(value: Any) -> list[tuple[list[Any], int]]:
    """Return the position of every item in a nested list."""
    found = []
    if isinstance(value, list):
        for at, item in enumerate(value):
            found += [(value, at), *places(item)]
    return found


Damage = Callable[[bytes], bytes]


def with_items(frame: bytes, change: Callable[[list[tuple[list[Any], int]]], None]) -> bytes:
    """Return the frame after applying ``change`` to its decoded fields."""
    try:
        fields = msgpack.unpackb(frame[1:], strict_map_key=False)
    except ValueError, TypeError:
        return frame
    found = places(fields)
    if found:
        change(found)
    return frame[:1] + bytes(msgpack.packb(fields))


def swapped(one: int, other: int) -> Damage:
    def change(found: list[tuple[list[Any], int]]) -> None:
        (a, i), (b, j) = found[one % len(found)], found[other % len(found)]
        if not isinstance(a[i], list) and not isinstance(b[j], list):
            a[i], b[j] = b[j], a[i]

    return lambda frame: with_items(frame, change)


def replaced(where: int, value: Any) -> Damage:
    def change(found: list[tuple[list[Any], int]]) -> None:
        items, at = found[where % len(found)]
        items[at] = value

    return lambda frame: with_items(frame, change)


def repeated(where: int, times: int) -> Damage:
    def change(found: list[tuple[list[Any], int]]) -> None:
        items, at = found[where % len(found)]
        items[at:at] = [items[at]] * times

    return lambda frame: with_items(frame, change)


def spliced(where: int, raw: bytes, gone: int) -> Damage:
    def splice(frame: bytes) -> bytes:
        at = 1 + where % max(1, len(frame) - 1)
        return frame[:at] + raw + frame[at + gone :]

    return splice


def cut(where: int) -> Damage:
    return lambda frame: frame[: where % (len(frame) + 1)]


anywhere = st.integers(0, 400)
damages = st.one_of(
    st.builds(swapped, anywhere, anywhere),
    st.builds(replaced, anywhere, st.sampled_from(ODD_VALUES)),
    st.builds(repeated, anywhere, st.sampled_from([1, 50, 2040])),
    st.builds(spliced, anywhere, st.sampled_from(MALFORMED_BYTES), st.integers(0, 9)),
    st.builds(cut, anywhere),
)


def refusal(frame: bytes) -> str | None:
    """Return the code of the error that decoding the frame raises, or None."""
    try:
        decode(frame)
    except ProtocolError as error:
        return error.code
    return None


class FuzzedAgent:
    """The agent fjord, linked to an honest tundra and to mesa, which sends arbitrary frames."""

    def __init__(self) -> None:
        self.mesh = ReplicaMesh("fjord", "tundra")
        self.mesh.connect("fjord", "tundra")
        self.node = self.mesh["fjord"]
        self.node.publish("10.20.1.4")
        self.mesh["tundra"].publish("10.60.1.4")
        self.mesh.run(0.5)
        self.author = ScriptedOrigin(self.mesh, "mesa")
        self.author.publish("10.40.1.4", "10.40.1.5")
        self.peer = self.link()
        self.named = 0

    def link(self) -> ScriptedPeer:
        peer = ScriptedPeer(self.node, "mesa")
        peer.hello()
        return peer

    def valid_messages(self) -> list[m.Message]:
        """Return a valid message of every type, and adverts for many unknown origins."""
        author, drained = self.author, decision(DRAIN, Subject("mesa"), DRAINED)
        invented = range(self.named, self.named + UNKNOWN_ORIGINS)
        return [
            m.Heads((author.advert, m.Advert("delta", Version(1, 5), 0, b"12345678"))),
            author.record,
            author.transfer(),
            m.Want("fjord", Version(0, 0)),
            m.Stop("fjord"),
            m.Beat(author.wall_ns, 0, 0, b"12345678"),
            m.Decided(drained.element("mesa"), drained.value),
            m.Question(7, "status"),
            m.Answer(7, 200, b"{}"),
            m.Reject("code", "detail"),
            m.Question(1, "status"),
            m.Answer(1, 200, b"{}"),
            self.node.replica.me.hello(),
            m.Heads(tuple(m.Advert(f"a{n}", Version(1, 5), 0, b"") for n in invented)),
        ]

    def send(self, frame: bytes) -> None:
        """Deliver a frame, and check its cost and that a protocol error closes only this link."""
        replica, peer = self.node.replica, self.peer
        self.named += UNKNOWN_ORIGINS
        calls = count()

        def profile(_: object, event: str, __: object) -> None:
            if event in {"call", "c_call"}:
                next(calls)

        former = sys.getprofile()
        sys.setprofile(profile)
        try:
            effects = replica.receive(peer.number, frame, self.mesh.now, self.node.wall_ns)
        finally:
            sys.setprofile(former)
        assert next(calls) < CALLS + CALLS_PER_BYTE * len(frame)
        self.node.perform(effects)
        closes = [effect for effect in effects if isinstance(effect, Close)]
        assert bool(closes) == replica.sessions[peer.number].closing
        wrong = refusal(frame)
        assert wrong is None or [(one.code, one.reason) for one in closes] == [(1008, wrong)]
        if closes:
            assert {close.number for close in closes} == {peer.number}
            peer.disconnect()
            self.peer = self.link()


steps = st.tuples(st.integers(0, 14), messages, st.lists(damages, max_size=3))


@pytest.mark.covers("P58", "T5")
@given(st.lists(steps, max_size=8))
def test_corrupted_frame_has_bounded_cost_and_closes_only_its_own_link(
    script: list[tuple[int, m.Message, list[Damage]]],
) -> None:
    target, said = FuzzedAgent(), 0
    tracemalloc.start()
    try:
        before, _ = tracemalloc.get_traced_memory()
        for turn, drawn, damaged in script:
            message = [*target.valid_messages(), drawn, drawn, drawn][turn]
            frame = encode(message)
            for damage in damaged:
                frame = damage(frame)
            target.send(frame)
            said += len(frame)
        after, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert after - before < HELD + HELD_PER_BYTE * said
    target.mesh["tundra"].publish("10.60.1.9")
    target.node.publish("10.20.1.9")
    target.mesh.run(0.5)
    assert target.node.visible_addresses("tundra") == ["10.60.1.9"]
    assert target.mesh["tundra"].visible_addresses("fjord") == ["10.20.1.9"]
