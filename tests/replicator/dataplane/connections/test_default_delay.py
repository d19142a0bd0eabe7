"""Which connections are closed without any declared delay, and when."""

import pytest

from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART
from tests.replicator.dataplane.connections.dispatching import DRAIN, WEST, Region

pytestmark = pytest.mark.extended

NORTH = {"10.3.0.1", "10.3.0.2"}
UNREADY = {"ready": False, "serving": False}
FAILBACK_SECONDS = 10


async def timeline(east, seconds):
    """Return the second at which each address was first ordered."""
    first = {}
    for second in range(1, seconds + 1):
        for address in await east.closed(1):
            first.setdefault(address, second)
    return first


async def at_home(pods=1, **values):
    """Return a region whose leader has only ever used its own pods."""
    east = Region()
    east.service({"clusterIP": "10.96.0.5"}, **values)
    east.pods(pods)
    east.settle()
    east.settle(60)
    east.elect()
    assert await timeline(east, 40) == {}
    return east


async def abroad(**values):
    east = await at_home(**values)
    east.pods(0)
    assert await timeline(east, 5) == {}
    return east


async def test_pools_come_home_30_seconds_after_the_route():
    east = await abroad()
    east.pods(1)
    ordered = await timeline(east, 50)
    assert ordered.keys() == WEST | NORTH
    assert min(ordered.values()) >= FAILBACK_SECONDS + 30


async def test_a_service_marked_never_keeps_a_long_download_after_a_failback():
    east = await abroad(close_connections_after="never")
    east.pods(1)
    assert await timeline(east, 120) == {}


async def test_a_longer_declared_delay_replaces_the_default():
    east = await abroad(close_connections_after="90s")
    east.pods(1)
    assert min((await timeline(east, 110)).values()) >= FAILBACK_SECONDS + 90


async def test_pools_leave_local_pods_that_are_all_unready():
    east = await at_home(2)
    east.pods(2, conditions=UNREADY)
    assert await timeline(east, 50) == {"10.1.0.1": 31, "10.1.0.2": 31}


async def test_pools_stay_on_unready_pods_if_no_cluster_has_a_ready_one():
    east = await at_home(2)
    east.publish(west=0, north=0)
    east.pods(2, conditions=UNREADY)
    assert await timeline(east, 90) == {}


async def test_terminating_pods_keep_their_grace_period():
    east = await at_home(2)
    east.pods(2, conditions={"ready": False, "serving": True, "terminating": True})
    assert await timeline(east, 90) == {}


async def test_pools_leave_a_cluster_that_a_new_list_forbids():
    east = await abroad()
    east.service({"clusterIP": "10.96.0.5"}, failover="north")
    assert await timeline(east, 50) == dict.fromkeys(WEST, 31)


async def test_a_rollout_in_a_cluster_in_use_closes_nothing():
    east = await abroad()
    for count in (3, 2, 1, 2):
        east.publish(west=count)
        assert await timeline(east, 40) == {}


@pytest.mark.parametrize("decision", [DRAIN, ("weight", Subject("west"), 0)])
async def test_an_operator_s_decision_still_needs_a_declared_delay(decision):
    east = await abroad()
    east.decide(decision)
    assert await timeline(east, 90) == {}


@pytest.mark.parametrize("decision", [DRAIN, ("weight", Subject("west"), 0)])
@pytest.mark.parametrize("is_decided_first", [False, True])
async def test_a_decision_does_not_keep_pools_from_coming_home(decision, is_decided_first):
    east = await abroad()
    if is_decided_first:
        east.decide(decision)
        assert await timeline(east, 60) == {}
    east.pods(1)
    assert await timeline(east, 20) == {}
    east.decide(decision)
    assert (await timeline(east, 30)).keys() == WEST | NORTH


@pytest.mark.parametrize("ready_seconds", [5, 25, 35])
async def test_a_local_pod_that_flaps_takes_no_pool_from_a_healthy_cluster(ready_seconds):
    east = await abroad()
    for _ in range(6):
        east.pods(1)
        assert await timeline(east, ready_seconds) == {}
        east.pods(1, conditions=UNREADY)
        assert await timeline(east, 10) == {}


async def test_a_count_that_hovers_around_min_ready_closes_nothing():
    east = await at_home(3, min_ready="3")
    for _ in range(6):
        for count in (2, 3):
            east.pods(count)
            assert await timeline(east, 30) == {}


async def test_a_new_leader_neither_restarts_nor_shortens_the_default_delay():
    east = await abroad()
    east.pods(1)
    assert await timeline(east, 25) == {}
    east.elect()
    ordered = await timeline(east, 25)
    assert ordered.keys() == WEST | NORTH
    assert min(ordered.values()) >= FAILBACK_SECONDS + 30 - 25


async def test_pools_wait_for_twenty_pods_that_return_over_three_minutes():
    east = await abroad()
    for count in range(1, 20):
        east.pods(count)
        assert await timeline(east, 9) == {}
    east.pods(20)
    assert (await timeline(east, 35)).keys() == WEST | NORTH


async def test_a_pod_that_flaps_beside_a_steady_one_does_not_postpone_the_closing_for_ever():
    east = await abroad()
    ordered = {}
    for count in (2, 1) * 4:
        east.pods(count)
        ordered |= await timeline(east, 9)
    assert ordered.keys() == WEST | NORTH


async def test_a_new_leader_orders_only_the_unused_endpoints_that_have_connections():
    east = await at_home()
    east.elect()
    assert await timeline(east, 60) == {}
    east.dispatcher.observe(CART, "10.2.0.1")
    assert await timeline(east, 40) == {"10.2.0.1": 31}
