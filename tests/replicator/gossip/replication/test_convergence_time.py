"""Properties 18 and 45: upper bounds on the convergence time, in virtual time.

``DELAY`` is a link's one-way delay, and ``WINDOW`` the minimum time between two heads of an origin.
"""

from itertools import combinations, pairwise

import pytest

from clusters.model import ServiceKey
from replicator.gossip.origins.sources import STALL_SECONDS
from replicator.gossip.replication.session import BEAT_BUSY_SECONDS, BEAT_IDLE_SECONDS
from tests.support.replica_mesh import Node, ReplicaMesh

DELAY = 0.08
WINDOW = 0.010
TICK = 0.1
"""The interval of an agent's timer."""
PERIOD = BEAT_IDLE_SECONDS
"""The anti-entropy period: each heartbeat advertises the sender's versions."""
BYPASS_SECONDS = BEAT_BUSY_SECONDS + TICK + DELAY + STALL_SECONDS + TICK + DELAY
"""The time to replace a silent source: another peer's heartbeat, the stall timeout and a Want."""
NAMES = ("a", "b", "c", "d", "e", "f", "g")
PAIRS = {
    "line": list(pairwise(NAMES)),
    "star": [("a", name) for name in NAMES[1:]],
    "ring": [*pairwise(NAMES), ("g", "a")],
    "towards the middle": [*pairwise(NAMES[:4]), *pairwise(reversed(NAMES[3:]))],
    "from the middle": [*pairwise(reversed(NAMES[:4])), *pairwise(NAMES[3:])],
}
"""The (dialer, listener) pairs of each topology. The last two model one-way reachability."""
DIAMETERS = dict.fromkeys(PAIRS, 6) | {"star": 2, "ring": 3}


class Writer:
    """Publishes like an agent: immediately when idle, and one head per window under load."""

    def __init__(self, node: Node) -> None:
        self.node, self.busy = node, False

    def change(self, address: str, service: str = "cart") -> None:
        """Change a service's endpoint."""
        self.node.set_endpoints(address, key=ServiceKey("shop", service))
        if not self.busy:
            self._publish()

    def _publish(self) -> None:
        self.busy = self.node.replica.own.dirty
        if self.busy:
            self.node.publish()
            self.node.mesh.at(WINDOW, self._publish)


def published(*names: str, jitter: float = 0.0) -> ReplicaMesh:
    """Return unlinked nodes that have published their first head."""
    mesh = ReplicaMesh(*names, tick=TICK, jitter=jitter)
    for node in mesh.nodes.values():
        node.publish()
    return mesh


def converged_topology(shape: str) -> ReplicaMesh:
    mesh = published(*NAMES)
    for dialler, listener in PAIRS[shape]:
        mesh.connect(dialler, listener, DELAY)
    mesh.run(10.0)
    assert len(mesh.digests()) == 1
    return mesh


def publish_burst(mesh: ReplicaMesh, changes: int = 20) -> None:
    """Publish several changes per window on every node, ending with a known address."""
    writers = [Writer(node) for node in mesh.nodes.values()]
    for number in range(changes):
        for at, writer in enumerate(writers):
            writer.change(f"10.20.{at}.{number}", service=f"s{number % 3}")
        mesh.run(WINDOW / 3)
    for at, writer in enumerate(writers):
        writer.change(f"10.30.{at}.1")


def assert_converged(mesh: ReplicaMesh) -> None:
    """Check that every node sees the last address of every origin."""
    assert len(mesh.digests()) == 1
    for at, origin in enumerate(mesh.nodes):
        for node in mesh.nodes.values():
            assert node.visible_addresses(origin) == [f"10.30.{at}.1"]


@pytest.mark.extended
@pytest.mark.covers("P18")
@pytest.mark.parametrize("shape", PAIRS)
def test_change_converges_within_one_delay_and_window_per_hop(shape: str) -> None:
    mesh = converged_topology(shape)
    publish_burst(mesh)
    mesh.run(DIAMETERS[shape] * (WINDOW + DELAY))
    assert_converged(mesh)


@pytest.mark.extended
@pytest.mark.covers("P18")
@pytest.mark.parametrize("shape", PAIRS)
def test_healed_partition_adds_at_most_one_heartbeat_period_to_convergence(shape: str) -> None:
    mesh = converged_topology(shape)
    dialler, listener = PAIRS[shape][2]
    mesh.cut(dialler, listener)
    publish_burst(mesh)
    mesh.run(30.0)
    assert (len(mesh.digests()) == 1) is (shape == "ring")
    mesh.connect(dialler, listener, DELAY)
    mesh.run(DIAMETERS[shape] * (WINDOW + DELAY) + PERIOD)
    assert_converged(mesh)


@pytest.mark.covers("P18")
@pytest.mark.parametrize("shape", PAIRS)
def test_first_sync_takes_at_most_a_heartbeat_and_three_delays_per_hop(shape: str) -> None:
    mesh = published(*NAMES)
    publish_burst(mesh)
    mesh.run(1.0)
    for dialler, listener in PAIRS[shape]:
        mesh.connect(dialler, listener, DELAY)
    mesh.run(DIAMETERS[shape] * (BEAT_BUSY_SECONDS + TICK + 3 * DELAY))
    assert_converged(mesh)


def meshed(delays: list[float], jitter: float = 0.0) -> ReplicaMesh:
    """Return a full mesh of five nodes whose links cycle through ``delays``."""
    mesh = published(*NAMES[:5], jitter=jitter)
    for at, (one, other) in enumerate(combinations(NAMES[:5], 2)):
        mesh.connect(one, other, delays[at % len(delays)])
    mesh.run(10.0)
    return mesh


@pytest.mark.extended
@pytest.mark.covers("P45")
@pytest.mark.parametrize("jitter", [0.0, 0.03])
def test_full_mesh_converges_within_one_delay_and_two_windows(
    jitter: float,
) -> None:
    delays = [0.005, 0.035, 0.13, 0.08]
    mesh = meshed(delays, jitter)
    publish_burst(mesh)
    mesh.run(max(delays) + jitter + 2 * WINDOW)
    assert_converged(mesh)


@pytest.mark.extended
@pytest.mark.covers("P18")
@pytest.mark.parametrize("blocked", ["a", "b"])
def test_link_blocked_one_way_is_bypassed_after_the_stall_timeout(
    blocked: str,
) -> None:
    mesh = meshed([DELAY])
    mesh.network.block(("b" if blocked == "a" else "a", blocked), dead=False)
    publish_burst(mesh)
    mesh.run(BYPASS_SECONDS + 2 * (WINDOW + DELAY))
    assert_converged(mesh)


@pytest.mark.extended
@pytest.mark.covers("P18")
def test_blocked_link_in_a_ring_costs_one_stall_timeout_per_hop() -> None:
    mesh = converged_topology("ring")
    mesh.network.block(("a", "b"), dead=False)
    publish_burst(mesh)
    behind = DIAMETERS["ring"]
    mesh.run(behind * (BYPASS_SECONDS + WINDOW + DELAY) + TICK)
    assert_converged(mesh)
