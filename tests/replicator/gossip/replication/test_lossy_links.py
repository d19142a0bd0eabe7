"""Property 17: replicas stay safe when a link loses, duplicates or reorders messages.

TCP does none of this, but the core must not depend on that. The simulator's monitor checks every
event. A link that lost a message can be stuck without its ends knowing, so the test reconnects all
links before it checks convergence.
"""

import random

import pytest

from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode
from replicator.lab.simulation.network import Pipe
from replicator.lab.simulation.process import Process
from tests.support.replica_mesh import Node, ReplicaMesh

NAMES = ("fjord", "mesa", "steppe", "tundra")


class LossyNetwork(ReplicaMesh):
    """Links that lose, duplicate and reorder every message except Hello."""

    def __init__(self, share: float, seed: int) -> None:
        """Each fault affects each message independently with probability ``share``."""
        self.share = share
        self.lost = self.repeated = self.swapped = 0
        self.dice = random.Random(seed)
        super().__init__(*NAMES, chunk_bytes=150)

    def post(self, process: Process, across: Pipe, frame: bytes) -> None:
        dice = self.dice
        if isinstance(decode(frame), m.Hello):
            super().post(process, across, frame)
            return
        if dice.random() < self.share:
            self.lost += 1
            return
        super().post(process, across, frame)
        if dice.random() < self.share:
            self.repeated += 1
            super().post(process, across, frame)
        queue = across.queue
        if len(queue) > 1 and dice.random() < self.share:
            other = dice.randrange(len(queue) - 1)
            late, early = queue[-1], queue[other]
            if not any(x[1] is None or isinstance(decode(x[1]), m.Hello) for x in (late, early)):
                self.swapped += 1
                queue[-1], queue[other] = (late[0], early[1]), (early[0], late[1])

    def heal(self) -> None:
        """Stop the faults and reconnect every link."""
        self.share = 0.0
        for name in NAMES:
            self.cut(name)
        self.connect_all()


def churn(mesh: ReplicaMesh, node: Node) -> None:
    """Publish a random set of endpoints."""
    numbers = mesh.dice.sample(range(1, 9), mesh.dice.randrange(9))
    node.publish(*(f"10.20.1.{number}" for number in sorted(numbers)))


def commits(mesh: ReplicaMesh) -> int:
    """Count the remote states that all nodes have committed."""
    return sum(len(node.changed) for node in mesh.nodes.values())


@pytest.mark.extended
@pytest.mark.covers("P17")
@pytest.mark.parametrize("share", [0.05, 0.5])
@pytest.mark.parametrize("seed", range(4))
def test_replicas_converge_after_lost_duplicated_and_reordered_messages(
    seed: int, share: float
) -> None:
    mesh = LossyNetwork(0.0, seed)
    for node in mesh.nodes.values():
        node.publish(*(f"10.20.1.{number}" for number in range(1, 9)))
    mesh.connect_all()
    mesh.run(2.0)
    mesh.share = share
    before = commits(mesh)
    for _ in range(40):
        churn(mesh, mesh[mesh.dice.choice(NAMES)])
        mesh.run(mesh.dice.uniform(0.0, 0.6))
        for one, other in (("fjord", "mesa"), ("steppe", "tundra")):
            if not mesh.between(one, other):
                mesh.connect(one, other)
    assert mesh.lost > 20
    assert mesh.repeated > 10
    assert mesh.swapped > 0
    assert commits(mesh) >= before + 3, "some commits must succeed despite the faults"
    mesh.heal()
    mesh.run(15.0)
    assert len(mesh.digests()) == 1
    for name in NAMES:
        shown = {tuple(node.visible_addresses(name)) for node in mesh.nodes.values()}
        assert len(shown) == 1
