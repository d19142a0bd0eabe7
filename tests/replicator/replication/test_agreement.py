"""Whether peers hold the same while everything changes, and what is named when they do not."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from replicator.lab.simulation.network import Pipe
from replicator.lab.simulation.process import Process
from replicator.protocol import messages as m
from replicator.protocol.codec import decode, encode
from replicator.replication.agreement import LATE_SECONDS, Agreement
from replicator.replication.session import Session
from tests.support.replicas import Node, World

NAMES = ("fjord", "mesa", "tundra")
FJORD = "fjord"


def churning(world: World) -> None:
    """Every node changes ten times a second, for ever."""
    for turn, name in enumerate(NAMES):

        def change(node: Node = world[name], number: int = turn) -> None:
            node.publish(f"10.0.{number % 250}.1")
            world.at(0.1, lambda: change(node, number + 1))

        world.at(0.03 * turn, change)


def agreement_of(node: Node) -> Agreement:
    """What the node's agent would keep."""
    replica = node.replica
    digest = replica.announcements.digest
    return Agreement(replica.own, replica.remotes, replica.sessions, digest)


def looks(world: World, node: Node, times: int, judge: Callable[[Agreement], None]) -> None:
    """Look at a node every 0.3 s, as its agent does and somebody who asks ``status``."""
    agreement = agreement_of(node)
    for _ in range(times):
        world.run(0.3)
        agreement.look(world.now)
        judge(agreement)


class Deaf(World):
    """One node's transfers may be lost, while its beats arrive."""

    mute = ""

    def post(self, process: Process, across: Pipe, frame: bytes) -> None:
        lost = process.cluster == self.mute and isinstance(decode(frame), m.Transfer)
        if not lost:
            super().post(process, across, frame)


def busy_world() -> Deaf:
    """Three linked clusters under churn, all known to all."""
    world = Deaf(*NAMES)
    for one, other in (("fjord", "mesa"), ("fjord", "tundra"), ("mesa", "tundra")):
        world.connect(one, other, delay=0.1)
    churning(world)
    world.run(5)
    return world


def session_with(node: Node, cluster: str) -> Session:
    """The node's session with a cluster."""
    return node.replica.sessions[node.session(cluster)]


def test_under_churn_every_look_finds_all_equal_and_nothing_late() -> None:
    world = busy_world()
    moving = []

    def judge(agreement: Agreement) -> None:
        for session in world["mesa"].replica.sessions.values():
            assert agreement.differing(session) == []
            found = agreement.in_transit(session, world.now)
            if found is not None:
                assert found.seconds < 2
                assert not found.late
                moving.append(found)

    looks(world, world["mesa"], 100, judge)
    assert moving, "there was something to be told"


def test_once_all_is_still_nothing_is_in_transit() -> None:
    world = World(*NAMES)
    world.mesh()
    for name in NAMES:
        world[name].publish("10.0.0.1")
    world.run(5)
    agreement = agreement_of(world["mesa"])
    agreement.look(world.now)
    for session in world["mesa"].replica.sessions.values():
        assert agreement.differing(session) == []
        assert agreement.in_transit(session, world.now) is None


def test_a_peer_that_gets_nothing_any_more_is_late_after_five_seconds_and_stays_so() -> None:
    world = busy_world()
    fjord = world["fjord"]
    world.mute = FJORD
    began, late = world.now, []

    def judge(agreement: Agreement) -> None:
        found = agreement.in_transit(session_with(fjord, "mesa"), world.now)
        late.append(found is not None and found.late and found.origin == FJORD)

    looks(world, fjord, 60, judge)
    assert world.now > began + 3 * LATE_SECONDS
    first = late.index(True)
    assert LATE_SECONDS <= first * 0.3 <= LATE_SECONDS + 2
    assert all(late[first:])


def test_another_state_at_the_same_version_is_named_at_once() -> None:
    world = World("fjord", "mesa")
    world.mesh()
    world["fjord"].publish("10.0.0.1")
    world.run(5)
    mesa = world["mesa"]
    session = session_with(mesa, "fjord")
    agreement = agreement_of(mesa)
    agreement.look(world.now)
    assert agreement.differing(session) == []
    other = replace(session.adverts[FJORD], mark=b"\xff" * len(session.adverts[FJORD].mark))
    world.hand(mesa.process, session.number, encode(m.Heads((other,))))
    world.hand(mesa.process, session.number, encode(m.Beat(mesa.wall_ns, 0, 0, b"another!")))
    agreement.look(world.now)
    assert agreement.differing(session) == [FJORD]


def test_of_a_peer_that_said_nothing_yet_nothing_is_claimed() -> None:
    world = World("fjord", "mesa")
    world.mesh()
    agreement = agreement_of(world["mesa"])
    agreement.look(world.now)
    session = session_with(world["mesa"], "fjord")
    assert agreement.differing(session) is None
    assert agreement.in_transit(session, world.now) is None
