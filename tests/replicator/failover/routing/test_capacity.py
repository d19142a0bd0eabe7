"""What still answers is set aside only if the rest can take its load."""

from dataclasses import replace

import pytest

from clusters.model import Endpoints, Port
from clusters.policy import Affinity, FailoverOrder, ServicePolicy
from replicator.failover.routing.decide import route
from replicator.failover.routing.describe import describe, why_kept
from replicator.failover.routing.model import (
    HEALTHY,
    Inputs,
    KeptLossy,
    Majority,
    Reason,
    VerdictScope,
)
from tests.support.conditions import condition_with
from tests.support.probing import CART, pods

LOSSY, CONGESTED = condition_with(lossy=True, loss_percent=50), condition_with(congested=True)
DEAD = {
    VerdictScope(): condition_with(unreachable=True),
    VerdictScope(zone="a"): condition_with(unreachable_zones=frozenset("a")),
    VerdictScope(node="n"): condition_with(unreachable_nodes=frozenset("n")),
    VerdictScope(service=CART): condition_with(service_unreachable=True),
}
ADDRESSES = frozenset(f"10.1.0.{host}" for host in range(1, 51))
DEAD_PODS = condition_with(unreachable_addresses=ADDRESSES)
RECOVERING = [
    *(condition_with(dead, recovering=frozenset({scope})) for scope, dead in DEAD.items()),
    condition_with(
        DEAD_PODS, recovering=frozenset(VerdictScope("", CART, address=a) for a in ADDRESSES)
    ),
]


def case(**clusters):
    """Take each cluster's number of pods and its condition. The clients are in east."""
    endpoints = {
        name: Endpoints(pods(size, f"10.{number}.0.", zone="a", node="n"))
        for number, (name, (size, _)) in enumerate(clusters.items())
    }
    conditions = {name: condition for name, (_, condition) in clusters.items()}
    return Inputs(CART, "east", ServicePolicy(Affinity.NONE), endpoints, conditions)


def used(inputs):
    parts = route(inputs).clusters.items()
    return {name: part.endpoints.ready for name, part in parts if part.endpoints.ready}


def in_order(inputs, min_ready=1):
    order = FailoverOrder(("west", "north", "south"))
    return replace(inputs, policy=ServicePolicy(Affinity.LOCAL, min_ready, order))


@pytest.mark.parametrize("answering", [LOSSY, *RECOVERING])
def test_endpoints_at_half_loss_or_in_a_recovery_delay_count_half(answering):
    assert used(case(east=(3, HEALTHY), west=(6, answering))) == {"east": 3}
    assert used(case(east=(3, HEALTHY), west=(7, answering))) == {"east": 3, "west": 7}


@pytest.mark.parametrize(("percent", "most"), [(30, 4), (70, 10), (90, 30)])
def test_lossy_endpoints_count_at_what_they_deliver(percent, most):
    lossy = condition_with(LOSSY, loss_percent=percent)
    assert used(case(east=(3, HEALTHY), west=(most, lossy))) == {"east": 3}
    assert "west" in used(case(east=(3, HEALTHY), west=(most + 1, lossy)))


@pytest.mark.parametrize("answering", [LOSSY, RECOVERING[0]])
def test_further_tier_is_added_only_if_the_backup_is_too_small(answering):
    def routed(north, south):
        tiers = case(west=(12, answering), north=(north, HEALTHY), south=(south, HEALTHY))
        return used(in_order(tiers))

    assert routed(3, 20) == {"north": 3}
    assert routed(2, 20) == {"north": 2, "south": 20}
    assert routed(1, 1) == {"west": 12, "north": 1, "south": 1}


def test_congested_backup_gets_help_from_the_next_tier_or_else_from_the_lossy_cluster():
    def routed(**south):
        return used(in_order(case(west=(2, LOSSY), north=(20, CONGESTED), **south)))

    assert routed(south=(5, HEALTHY)) == {"north": 20, "south": 5}
    assert routed(south=(5, CONGESTED)) == {"west": 2, "north": 20, "south": 5}
    assert routed() == {"west": 2, "north": 20}


@pytest.mark.parametrize(
    "unfit", [condition_with(drained=True), condition_with(doubted=True), *DEAD.values()]
)
def test_drained_unverified_or_dead_tier_is_not_added_for_capacity(unfit):
    inputs = case(west=(12, LOSSY), north=(1, HEALTHY), south=(20, unfit))
    assert used(in_order(inputs)) == {"west": 12, "north": 1}


def test_min_ready_keeps_a_lossy_cluster_beside_a_backup_that_is_below_it():
    inputs = case(west=(12, condition_with(LOSSY, loss_percent=90)), north=(5, HEALTHY))
    assert used(in_order(inputs, min_ready=5)) == {"north": 5}
    assert used(in_order(inputs, min_ready=6)) == {"west": 12, "north": 5}


def test_loss_in_a_cluster_that_is_not_needed_adds_no_tier():
    inputs = case(east=(1, CONGESTED), west=(12, LOSSY), north=(1, HEALTHY))
    assert used(in_order(inputs)) == {"east": 1}
    assert not route(in_order(inputs)).summary.kept_lossy


def test_backup_stays_beside_a_cluster_for_as_long_as_its_delay_is_waived():
    inputs = in_order(case(west=(12, RECOVERING[0]), north=(1, HEALTHY)))
    summary = route(inputs).summary
    for now in (20, 40):
        assert (summary := route(inputs, summary, now).summary).active == ("north", "west")


def test_route_records_why_it_keeps_a_lossy_cluster():
    few = route(case(east=(2, HEALTHY), west=(12, LOSSY))).summary
    assert (few.kept_lossy, few.causes) == ({"west": KeptLossy(2, 14)}, {})
    busy = route(in_order(case(west=(2, LOSSY), north=(20, CONGESTED)))).summary
    assert busy.kept_lossy == {"west": KeptLossy(20, 22, ("north",))}
    assert busy.causes["west"] is Reason.PACKET_LOSS
    assert describe(busy).endswith("west has heavy packet loss but is still needed.")
    assert not route(case(east=(6, HEALTHY), west=(12, LOSSY))).summary.kept_lossy


@pytest.mark.parametrize(
    ("kept", "ending"),
    [
        (KeptLossy(4, 16), "the others have 4 of 16 endpoints"),
        (KeptLossy(3, 5), "the others have 3 of 5 endpoints, and min-ready is 4"),
        (KeptLossy(0, 5), "no other cluster can serve its clients"),
        (KeptLossy(9, 12, ("north",)), "the pods in north timed out too in the last two minutes"),
    ],
)
def test_each_reason_to_keep_a_lossy_cluster_has_its_own_explanation(kept, ending):
    assert why_kept("west", kept, min_ready=4) == f"west loses packets but stays in use: {ending}"


def test_route_records_a_remote_cluster_whose_drain_would_leave_under_half_of_the_endpoints():
    def majority(inputs):
        return route(inputs).summary.majority

    assert majority(case(east=(3, HEALTHY), west=(4, HEALTHY))) == Majority("west", 3, 7)
    assert majority(case(east=(4, HEALTHY), west=(4, HEALTHY))) is None
    assert majority(case(east=(9, HEALTHY), west=(1, HEALTHY))) is None
    tiers = {"west": (12, HEALTHY), "south": (20, HEALTHY)}
    assert majority(in_order(case(north=(5, HEALTHY), **tiers))) == Majority("west", 5, 12)
    assert majority(in_order(case(north=(6, HEALTHY), **tiers))) is None


@pytest.mark.parametrize("answering", [LOSSY, *RECOVERING])
def test_answering_cluster_keeps_its_traffic_if_the_other_is_congested(answering):
    assert used(case(east=(9, CONGESTED), west=(2, answering))) == {"east": 9, "west": 2}


@pytest.mark.parametrize("dead", [*DEAD.values(), DEAD_PODS])
def test_dead_endpoints_are_set_aside_however_few_and_busy_the_others_are(dead):
    assert used(case(east=(1, CONGESTED), west=(50, dead))) == {"east": 1}


def test_congestion_in_a_cluster_that_would_get_no_traffic_does_not_prevent_a_move():
    inputs = case(west=(3, LOSSY), north=(3, HEALTHY), south=(3, CONGESTED))
    assert used(in_order(inputs)) == {"north": 3}


def test_loss_on_the_local_uplink_moves_traffic_to_the_local_pods():
    both = condition_with(LOSSY, congested=True)
    assert used(case(east=(4, HEALTHY), west=(2, both), north=(2, both))) == {"east": 4}


@pytest.mark.parametrize("recovering", RECOVERING)
def test_recovering_scope_stays_off_until_its_parts_are_checked(recovering):
    unchecked = condition_with(recovering, unchecked=recovering.probed.recovering)
    assert used(case(east=(1, CONGESTED), west=(9, unchecked))) == {"east": 1}


def test_waived_delay_keeps_the_dead_parts_of_a_cluster_off():
    west = condition_with(RECOVERING[0], unreachable_addresses=frozenset({"10.1.0.1"}))
    assert used(case(east=(1, HEALTHY), west=(9, west))) == {"east": 1, "west": 8}


def test_waived_delay_stays_waived_until_the_scope_fails_again():
    waived = route(case(east=(1, HEALTHY), west=(5, RECOVERING[0]))).summary
    enough = case(east=(4, HEALTHY), west=(4, RECOVERING[0]))
    assert route(enough, waived).active == ("east", "west")
    failed = route(case(east=(4, HEALTHY), west=(4, DEAD[VerdictScope()])), waived).summary
    assert route(enough, failed).active == ("east",)


def test_recovery_delay_is_waived_before_packet_loss():
    inputs = case(east=(1, HEALTHY), west=(5, RECOVERING[0]), north=(4, LOSSY))
    assert used(inputs) == {"east": 1, "west": 5}


def test_waiver_does_not_override_a_drain():
    assert used(case(east=(1, CONGESTED), west=(9, condition_with(LOSSY, drained=True)))) == {
        "east": 1
    }


def test_endpoints_of_another_port_do_not_count_as_capacity():
    inputs = case(east=(1, HEALTHY), west=(3, LOSSY))
    admin = Endpoints(replace(pod, ports=(Port("admin", 9),)) for pod in pods(9, "10.9.0."))
    assert "west" in used(replace(inputs, endpoints={**inputs.endpoints, "north": admin}))
