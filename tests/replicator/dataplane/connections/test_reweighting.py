"""Under a partial weight, an operator's change closes connections and a change of pods does not."""

from random import Random

import pytest

from clusters.model import Endpoint
from replicator.dataplane.connections.dispatcher import WEIGHTS_KEY
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART
from tests.replicator.dataplane.connections.dispatching import DRAIN, Region
from tests.support.routing_harness import WEB


def weight(percent):
    return "weight", Subject("west"), percent


def in_use(east):
    return {address for address in east.proxied() if address.startswith("10.2.")}


async def closed_after_delay(east):
    return await east.closed() | await east.closed(2)


async def scaled_up():
    """Scale west from 1 to 24 pods at weight 25. Also return the pods that this turned off."""
    east, used = Region(close_connections_after="2s"), set()
    east.decide(weight(25))
    for count in range(1, 25):
        east.publish(west=count)
        assert await closed_after_delay(east) == set()
        used |= in_use(east)
    assert used - in_use(east)
    return east, used - in_use(east)


@pytest.mark.extended
async def test_a_count_explains_the_connections_that_a_scale_up_leaves_open():
    east, displaced = await scaled_up()
    assert all("unchanged weight" in east.dispatcher.why_open([CART], one) for one in displaced)


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(3))
async def test_rolling_and_scaling_pods_closes_nothing_through_leader_changes(seed):
    (east, _), rng = await scaled_up(), Random(seed)
    for _ in range(30):
        numbers = sorted(rng.sample(range(1, 30), rng.choice((0, 2, 12, 24))))
        east.remote["west"] = [Endpoint(f"10.2.0.{number}", WEB) for number in numbers]
        if rng.random() < 0.4:
            east.elect()
        assert await closed_after_delay(east) == set()


@pytest.mark.extended
async def test_a_new_leader_closes_nothing_before_or_after_it_reaches_its_peers():
    east, _ = await scaled_up()
    east.replace_agent()
    east.elect()
    assert await closed_after_delay(east) == set()
    east.publish(west=24, north=2)
    assert await closed_after_delay(east) == set()


@pytest.mark.extended
@pytest.mark.parametrize("percent", [10, 0])
@pytest.mark.parametrize("election", ["never", "before review", "before write", "during delay"])
async def test_a_lower_weight_closes_the_pods_that_are_off_whenever_the_leader_changes(
    election, percent
):
    east, displaced = await scaled_up()
    used = in_use(east) | displaced
    east.decide(weight(percent))
    for moment in ("before review", "before write", "during delay"):
        if moment == election:
            east.elect()
        assert await east.closed(settle=moment != "before review") == set()
    assert await east.closed(2) & used == used - in_use(east)


@pytest.mark.extended
async def test_a_scale_up_during_the_delay_of_a_weight_adds_no_pod_to_its_closing():
    east = Region(close_connections_after="2s")
    east.publish(west=8)
    await east.closed()
    everything = in_use(east)
    east.decide(weight(25))
    await east.closed()
    kept = in_use(east)
    for count in range(9, 60):
        east.publish(west=count)
        await east.closed()
        kept |= in_use(east)
    assert kept - in_use(east)
    assert await east.closed(2) == everything - kept != set()


@pytest.mark.extended
async def test_a_higher_weight_closes_nothing():
    east, _ = await scaled_up()
    east.decide(weight(26))
    assert await closed_after_delay(east) == set()


@pytest.mark.extended
@pytest.mark.parametrize("cause", ["drain", "outage", "failback"])
async def test_another_cause_closes_displaced_pods_too(cause):
    east, displaced = await scaled_up()
    if cause == "drain":
        east.decide(weight(25), DRAIN)
    elif cause == "outage":
        east.set_unreachable("west")
    else:
        east.service({"clusterIP": "10.96.0.5"}, affinity="local", close_connections_after="2s")
    await east.closed()
    await east.closed(10)
    assert await east.closed(2) >= displaced


@pytest.mark.extended
@pytest.mark.parametrize("entry", [b"", b"junk"])
async def test_a_leader_without_the_saved_weights_closes_only_for_the_next_change(entry):
    east, displaced = await scaled_up()
    east.config_map.entries |= {WEIGHTS_KEY: entry}
    east.elect()
    assert await closed_after_delay(east) == set()
    east.decide(weight(10))
    assert await closed_after_delay(east) >= displaced
