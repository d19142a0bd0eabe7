"""Properties of the routing function, over arbitrary clusters, faults and policies."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.model import Endpoint, Endpoints, Fallback, ServiceKey
from clusters.policy import Affinity, ServicePolicy
from replicator.failover.routing.decide import route
from replicator.failover.routing.describe import describe
from replicator.failover.routing.evaluation import FAILBACK_SECONDS
from replicator.failover.routing.model import Inputs, RouteOutcome, State, VerdictScope
from replicator.failover.routing.ranks import rank_of
from tests.replicator.failover.routing.strategies import (
    HTTP,
    NAMES,
    inputs,
    zoned,
)
from tests.support.conditions import condition_with


def permitted(case, name):
    one, order = case.conditions[name], case.policy.failover.order
    listed = name == case.local or name in order or "*" in order
    return listed and not one.drain_last and not (one.stale and one.withdraw and one.withdraw_last)


def has_ready(endpoints, family):
    return any(one.ready and one.family == family for one in endpoints)


def serving(result, family):
    return {name for name, one in result.clusters.items() if has_ready(one.endpoints, family)}


@pytest.mark.extended
@given(inputs(), inputs())
def test_an_unreachable_cluster_is_used_only_if_no_reachable_one_has_a_ready_endpoint(
    earlier, case
):
    result = route(case, route(earlier).summary, 1.0)
    for family in ("IPv4", "IPv6"):
        usable = {n for n in NAMES if permitted(case, n) and has_ready(case.endpoints[n], family)}
        reachable = {name for name in usable if not case.conditions[name].probed.unreachable}
        assert bool(serving(result, family)) == bool(usable)
        assert serving(result, family) <= (reachable or usable)


@pytest.mark.extended
@given(inputs())
def test_probes_alone_never_leave_a_service_without_endpoints(case):
    unprobed = {
        name: condition_with(one, unreachable=False) for name, one in case.conditions.items()
    }
    without = route(replace(case, conditions=unprobed))
    for family in ("IPv4", "IPv6"):
        assert bool(serving(route(case), family)) == bool(serving(without, family))


@pytest.mark.extended
@given(inputs())
def test_a_cluster_is_active_exactly_if_it_has_a_ready_routed_endpoint_in_both_weight_modes(case):
    result = route(case)
    assert result.active == result.summary.active == route(replace(case, true_weights=True)).active
    assert (result.summary.outcome is RouteOutcome.NO_ENDPOINTS) == (not result.active)
    assert all(name in describe(result.summary) for name in result.active)
    for name, part in result.clusters.items():
        assert (part.state is State.ACTIVE) == any(one.ready for one in part.endpoints)
        for routed, published in zip(part.endpoints, case.endpoints[name], strict=True):
            assert routed.identity == published.identity
            assert routed is published or not (routed.ready or routed.serving)
            assert permitted(case, name) or not routed.serving


@pytest.mark.extended
@given(inputs(), inputs())
def test_stable_inputs_settle_on_one_route_whatever_came_before(earlier, case):
    first = route(case, route(earlier).summary, 1.0)
    assert route(case, first.summary, 2.0) == first
    settled = route(case, first.summary, 1.0 + FAILBACK_SECONDS)
    assert settled.clusters == route(case).clusters
    assert route(case, settled.summary, 1000.0) == settled


@pytest.mark.extended
@given(st.lists(st.integers(0, 3), min_size=30, max_size=60))
def test_flapping_pods_move_traffic_at_most_twice_per_failback_delay(counts):
    previous, changes = None, 0
    for second, count in enumerate(counts):
        endpoints = {
            "east": Endpoints(Endpoint(f"10.1.0.{n}", (HTTP,)) for n in range(count)),
            "west": Endpoints([Endpoint("10.2.0.1", (HTTP,))]),
        }
        case = Inputs(
            ServiceKey("shop", "cart"), "east", ServicePolicy(Affinity.LOCAL, 2), endpoints
        )
        summary = route(case, previous, second).summary
        changes += previous is not None and ("west" in previous.active) != (
            "west" in summary.active
        )
        previous = summary
    assert changes <= 2 * (len(counts) // FAILBACK_SECONDS) + 1


@pytest.mark.extended
@given(inputs(), st.sets(st.sampled_from(NAMES[1:])))
def test_an_unreachable_zone_is_used_only_if_nothing_reachable_is_ready(case, down):
    case, unprobed = zoned(case, down), route(zoned(case, ()))
    result = route(case)

    def is_reachable(name, one):
        return not case.conditions[name].probed.unreachable and not (
            name in down and one.zone == "b"
        )

    for family in ("IPv4", "IPv6"):
        assert bool(serving(result, family)) == bool(serving(unprobed, family))
        published = [(n, one) for n in NAMES if permitted(case, n) for one in case.endpoints[n]]
        if any(is_reachable(n, one) and has_ready([one], family) for n, one in published):
            routed = [(n, one) for n, part in result.clusters.items() for one in part.endpoints]
            assert all(is_reachable(n, one) for n, one in routed if has_ready([one], family))


@pytest.mark.extended
@given(inputs(), st.sets(st.sampled_from(NAMES)), st.booleans())
def test_a_dead_node_moves_the_same_endpoints_as_a_dead_zone(case, down, recovering):
    def in_use(attribute):
        endpoints = {
            name: Endpoints(replace(e, **{attribute: "ab"[n % 2]}) for n, e in enumerate(found))
            for name, found in case.endpoints.items()
        }
        fault = {
            f"unreachable_{attribute}s": frozenset("b"),
            "recovering": frozenset([VerdictScope(**{attribute: "b"})] * recovering),
        }
        conditions = case.conditions | {
            n: condition_with(case.conditions[n], **fault) for n in down
        }
        result = route(replace(case, endpoints=endpoints, conditions=conditions))
        routed = (one for part in result.clusters.values() for one in part.endpoints)
        return result.summary.outcome, {one.address for one in routed if one.ready}

    assert in_use("node") == in_use("zone")


@given(inputs())
def test_the_fallback_equals_the_route_over_the_usable_remote_clusters(case):
    case = replace(case, ports=frozenset({("http", "TCP"), ("grpc", "TCP")}))
    listed = {
        n: Endpoints(one for one in found if one.ports) for n, found in case.endpoints.items()
    }
    case = replace(case, endpoints=listed)
    result = route(replace(case, fallback=True))
    usable = {
        name: found
        for name, found in case.endpoints.items()
        if name != case.local and rank_of(case, name)[1] is None
    }
    expected = route(replace(case, endpoints=usable))
    assert result.summary == route(case).summary
    for name, part in result.clusters.items():
        fallback = {one.identity for one in part.endpoints if isinstance(one, Fallback)}
        wanted = expected.clusters[name].endpoints if name in expected.clusters else ()
        ready = {one.identity for one in part.endpoints if one.ready}
        assert fallback == {one.identity for one in wanted if one.ready} - ready
        assert part.fallback == len(fallback)
