"""Detection of peers that lag or hold a different state, also under churn."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode, encode
from replicator.gossip.replication.agreement import LATE_SECONDS, Agreement
from replicator.gossip.replication.session import Session
from replicator.lab.simulation.network import Pipe
from replicator.lab.simulation.process import Process
from tests.support.replica_mesh import Node, ReplicaMesh

NAMES = ("fjord", "mesa", "tundra")
FJORD = "fjord"


def start_churn(mesh: ReplicaMesh) -> None:
    """Make every node publish ten changes per second."""
    for turn, name in enumerate(NAMES):

        def change(node: Node = mesh[name], number: int = turn) -> None:
            node.publish(f"10.0.{number % 250}.1")
            mesh.at(0.1, lambda: change(node, number + 1))

        mesh.at(0.03 * turn, change)


def agreement_of(node: Node) -> Agreement:
    """Build the tracker that the node's agent would use."""
    replica = node.replica
    digest = replica.announcements.digest
    return Agreement(replica.own, replica.remotes, replica.sessions, digest)


def poll(mesh: ReplicaMesh, node: Node, times: int, check: Callable[[Agreement], None]) -> None:
    """Update the node's tracker every 0.3 s, and pass it to ``check``."""
    agreement = agreement_of(node)
    for _ in range(times):
        mesh.run(0.3)
        agreement.look(mesh.now)
        check(agreement)


class TransferDroppingNetwork(ReplicaMesh):
    """Drops the transfers of the cluster ``mute`` but delivers its heartbeats."""

    mute = ""

    def post(self, process: Process, across: Pipe, frame: bytes) -> None:
        lost = process.cluster == self.mute and isinstance(decode(frame), m.Transfer)
        if not lost:
            super().post(process, across, frame)


def busy_world() -> TransferDroppingNetwork:
    """Return three fully linked clusters under churn."""
    mesh = TransferDroppingNetwork(*NAMES)
    for one, other in (("fjord", "mesa"), ("fjord", "tundra"), ("mesa", "tundra")):
        mesh.connect(one, other, delay=0.1)
    start_churn(mesh)
    mesh.run(5)
    return mesh


def session_with(node: Node, cluster: str) -> Session:
    return node.replica.sessions[node.session(cluster)]


@pytest.mark.slow
@pytest.mark.covers("P63")
def test_healthy_peers_under_churn_are_never_reported_as_differing_or_late() -> None:
    mesh = busy_world()
    moving = []

    def check(agreement: Agreement) -> None:
        for session in mesh["mesa"].replica.sessions.values():
            assert agreement.differing(session) == []
            found = agreement.in_transit(session, mesh.now)
            if found is not None:
                assert found.seconds < 2
                assert not found.late
                moving.append(found)

    poll(mesh, mesh["mesa"], 100, check)
    assert moving, "no change was ever in transit"


def test_idle_converged_peers_have_nothing_in_transit() -> None:
    mesh = ReplicaMesh(*NAMES)
    mesh.connect_all()
    for name in NAMES:
        mesh[name].publish("10.0.0.1")
    mesh.run(5)
    agreement = agreement_of(mesh["mesa"])
    agreement.look(mesh.now)
    for session in mesh["mesa"].replica.sessions.values():
        assert agreement.differing(session) == []
        assert agreement.in_transit(session, mesh.now) is None


@pytest.mark.slow
def test_peer_that_receives_no_transfers_is_late_after_five_seconds() -> None:
    mesh = busy_world()
    fjord = mesh["fjord"]
    mesh.mute = FJORD
    began, late = mesh.now, []

    def check(agreement: Agreement) -> None:
        found = agreement.in_transit(session_with(fjord, "mesa"), mesh.now)
        late.append(found is not None and found.late and found.origin == FJORD)

    poll(mesh, fjord, 60, check)
    assert mesh.now > began + 3 * LATE_SECONDS
    first = late.index(True)
    assert LATE_SECONDS <= first * 0.3 <= LATE_SECONDS + 2
    assert all(late[first:])


def test_different_state_at_the_same_version_is_reported_immediately() -> None:
    mesh = ReplicaMesh("fjord", "mesa")
    mesh.connect_all()
    mesh["fjord"].publish("10.0.0.1")
    mesh.run(5)
    mesa = mesh["mesa"]
    session = session_with(mesa, "fjord")
    agreement = agreement_of(mesa)
    agreement.look(mesh.now)
    assert agreement.differing(session) == []
    other = replace(session.adverts[FJORD], mark=b"\xff" * len(session.adverts[FJORD].mark))
    mesh.hand(mesa.process, session.number, encode(m.Heads((other,))))
    mesh.hand(mesa.process, session.number, encode(m.Beat(mesa.wall_ns, 0, 0, b"another!")))
    agreement.look(mesh.now)
    assert agreement.differing(session) == [FJORD]


def test_agreement_with_a_peer_is_unknown_before_its_first_message() -> None:
    mesh = ReplicaMesh("fjord", "mesa")
    mesh.connect_all()
    agreement = agreement_of(mesh["mesa"])
    agreement.look(mesh.now)
    session = session_with(mesh["mesa"], "fjord")
    assert agreement.differing(session) is None
    assert agreement.in_transit(session, mesh.now) is None
