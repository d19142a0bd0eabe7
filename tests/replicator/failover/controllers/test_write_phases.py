"""One write for each phase, and its place and priority among the others."""

from random import Random

import pytest

from clusters.model import Priority
from replicator.failover.controllers.write_order import Phase, ordered
from replicator.failover.routing.model import Reason, State
from tests.replicator.failover.controllers.slice_writes import Write, part, plan

CLUSTERS = {
    "active": part(State.ACTIVE, Reason.FAILOVER),
    "standby": part(State.STANDBY, Reason.NOT_NEEDED),
    "dead": part(State.EXCLUDED, Reason.UNREACHABLE),
    "drained": part(State.EXCLUDED, Reason.DRAINED),
}
SERVED = [
    (Write("TURN_ON", "active", "A", "AB"), Priority.REROUTE),
    (Write("LEAVE_DEAD", "dead", "A", ""), Priority.REROUTE),
    (Write("ROLL_OUT", "active", "CD", "DE"), Priority.LIVE),
    (Write("LEAVE_WORKING", "drained", "A", ""), Priority.REROUTE),
    (Write("ADD_FALLBACK", "standby", None, "a"), Priority.LIVE),
    (Write("OTHER", "active", "FG", "F"), Priority.LIVE),
    (Write("deletion", "dead", "B", None), Priority.REROUTE),
]
UNSERVED = [
    (Write("TURN_ON", "active", "", "A"), Priority.RESTORE),
    (Write("RESTORE_FALLBACK", "standby", "", "a"), Priority.REROUTE),
    (Write("LEAVE_DEAD", "dead", "A", ""), Priority.REROUTE),
]


def test_each_phase_has_a_row():
    assert {write.name for write, _ in SERVED + UNSERVED} > Phase.__members__.keys()


@pytest.mark.parametrize("rows", [SERVED, UNSERVED], ids=["served", "unserved"])
def test_writes_in_any_order_are_sorted_by_phase_and_get_its_priority(rows):
    writes, rng = [write for write, _ in rows], Random(0)
    for _ in range(50):
        rng.shuffle(writes)
        changes = ordered(*plan(writes, CLUSTERS), writes_local=True)
        assert [(one.name, one.priority) for one in changes] == [(w.name, p) for w, p in rows]


@pytest.mark.parametrize(
    ("reason", "first"), [(Reason.NOT_NEEDED, "rollout"), (Reason.ZONE_UNREACHABLE, "leave")]
)
def test_cluster_with_a_dead_zone_is_left_after_a_rollout_if_it_is_merely_not_needed(reason, first):
    clusters = CLUSTERS | {"west": part(State.STANDBY, reason, unreachable_zones=("a",))}
    writes = [Write("leave", "west", "ABC", ""), Write("rollout", "active", "AB", "BC")]
    assert ordered(*plan(writes, clusters), writes_local=True)[0].name == first
