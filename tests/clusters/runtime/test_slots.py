"""Each rule of the write slots, from both sides. The ceiling is 32."""

import pytest

from clusters.model import Priority
from clusters.runtime.concurrency import Concurrency
from clusters.runtime.slots import Flow, Refusal, Slots

RESTORE, REROUTE, LIVE, BULK = Priority


def slots_with(limit, in_flight, failing):
    concurrency = Concurrency(32)
    concurrency.limit = limit
    slots = Slots(concurrency)
    if failing:
        slots.failed("shop", 0, 0, again=False)
    for priority, cluster, namespace, count in in_flight:
        slots.count(Flow(priority, cluster, namespace), count)
    return slots


# The limit, the priority of a key of shop for west, and the keys in flight that just refuse it.
CASES = {
    Refusal.FLOW_SHARE: (8, LIVE, [(LIVE, "west", "shop", 6)]),
    Refusal.CEILING: (8, RESTORE, [(RESTORE, "west", "a", 16), (RESTORE, "west", "b", 16)]),
    Refusal.HOLDS_TOO_MANY: (8, RESTORE, [(RESTORE, "west", "shop", 18), (RESTORE, "", "a", 8)]),
    Refusal.RESERVED_FOR_FAILOVERS: (32, LIVE, [(LIVE, "", "a", 29), (LIVE, "", "b", 2)]),
    Refusal.RESERVED_FOR_NAMESPACES: (8, RESTORE, [(RESTORE, "east", "shop", 30)]),
    Refusal.NAMESPACE_LIMIT: (8, LIVE, [(LIVE, "east", "shop", 2), (LIVE, "west", "shop", 2)]),
    Refusal.SHARED_LIMIT: (8, LIVE, [(LIVE, "", "a", 4), (LIVE, "", "b", 4)]),
    Refusal.RESERVED_FOR_URGENT: (8, REROUTE, [(LIVE, "", "a", 15), (LIVE, "", "b", 15)]),
    Refusal.BULK_SHARE: (32, BULK, [(BULK, "", "a", 4), (BULK, "", "b", 4)]),
}


@pytest.mark.parametrize("refusal", Refusal)
def test_rule_refuses_a_key_at_its_threshold_and_admits_it_with_one_key_fewer(refusal):
    limit, priority, in_flight = CASES[refusal]
    slots = slots_with(limit, in_flight, failing=refusal is Refusal.NAMESPACE_LIMIT)
    flow = Flow(priority, "west", "shop")
    assert slots.refusal(flow, 0) is refusal
    slots.count(Flow(*in_flight[0][:3]), -1)
    assert slots.refusal(flow, 0) is None
