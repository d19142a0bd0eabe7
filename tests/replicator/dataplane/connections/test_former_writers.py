"""Node agents close the connections to a single writer's former cluster."""

from dataclasses import replace

import pytest

from clusters.model import ExportedService
from tests.replicator.dataplane.connections.dispatching import DRAIN, Region

OLD_PRIMARY = {"10.2.0.1"}


async def writing_to_west(**annotations):
    east = Region(**annotations)
    east.pods(0)
    east.publish(west=1, north=0)
    east.exports["west"] = ExportedService(properties=(("singleWriter", "true"),))
    assert await east.closed() == set()
    return east


def demote(east, how):
    unready = [replace(pod, ready=False, serving=False) for pod in east.remote["west"]]
    east.remote["west"] = unready if how == "unready" else []


@pytest.mark.parametrize("how", ["unready", "loses its label"])
async def test_connections_follow_once_the_route_has_moved(how):
    east = await writing_to_west()
    demote(east, how)
    assert await east.closed(3) == set()
    east.publish(north=1)
    assert await east.closed(settle=False) == set()
    assert await east.closed() == OLD_PRIMARY
    assert [order.target.outage for order in east.document.orders] == [False]
    assert await east.closed(400) == set()


async def test_a_former_writer_that_is_still_ready_loses_its_connections():
    east = await writing_to_west()
    east.publish(north=1)
    east.exports["north"] = ExportedService(properties=(("singleWriter", "north"),))
    assert await east.closed() == OLD_PRIMARY


async def test_a_demoted_local_pod_loses_its_connections_under_a_selector():
    east = Region(single_writer="true")
    east.publish(west=0, north=0)
    east.start()
    east.planner.review()
    east.elect()
    await east.closed()
    east.pods(1, conditions={"ready": False})
    east.publish(north=1)
    assert await east.closed() == {"10.1.0.1"}


@pytest.mark.parametrize("how", ["unready", "loses its label"])
async def test_the_annotation_never_exempts_a_service(how):
    east = await writing_to_west(close_connections_after="never")
    demote(east, how)
    east.publish(north=1)
    assert await east.closed() == set()


async def beside_a_replica():
    east = Region(single_writer="east")
    east.publish(west=1, north=0)
    await east.closed()
    assert await east.closed(400) == set()
    return east


def causes(east):
    """Return whether each order is for an outage, and whether it closes direct connections."""
    return {(order.target.outage, bool(order.direct)) for order in east.document.orders}


async def test_a_drain_keeps_the_direct_connections_to_a_replica():
    east = await beside_a_replica()
    east.decide(DRAIN)
    await east.closed()
    assert not any(order.direct for order in east.document.orders)


async def test_an_outage_closes_the_silent_direct_connections_to_a_replica():
    east = await beside_a_replica()
    east.set_unreachable("west")
    await east.closed()
    assert causes(east) == {(True, True)}


async def test_an_unreachable_former_writer_also_loses_the_connections_that_work():
    east = await writing_to_west()
    east.set_unreachable("west")
    east.publish(north=1)
    assert await east.closed() == OLD_PRIMARY
    assert causes(east) == {(True, True), (False, True)}
