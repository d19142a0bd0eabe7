"""Clients keep the endpoints without nodes that answer, and leave the dead pods beside them."""

import asyncio

import pytest

from testbed.world.actions import Actions
from testbed.world.schedule import Schedule, Step
from tests.explorer.bystander import experience
from tests.explorer.runner import in_world


def play(services, machines, *steps):
    hosts = tuple(f"west/{one}" for one in machines)
    return experience(Schedule(services, tuple(map(Step.parse, steps)), machines=hosts), 40)


@pytest.mark.parametrize("agent", [[], ["14 silence west 60"]], ids=["heard", "silent"])
def test_a_service_without_another_cluster_leaves_a_dead_zone_for_its_machines(agent):
    services = {"web": "/aabb/", "pay": "/aabb/ab"}
    seen = play(services, ["b1", "b2"], "14 drop west zone=a 60", *agent)
    assert 0 < seen["web", "failing"] <= 5


def test_a_policy_that_blocks_all_pods_does_not_turn_off_another_services_machine():
    blocked = [f"14 drop west service={name} 60" for name in ("web", "pay")]
    seen = play({"web": "/aa/a", "pay": "/aa/a", "db": "/b/a"}, ["b1", "b2"], *blocked)
    assert seen["db", "west"] == 30


def test_probed_services_leave_a_cut_pod_network_although_an_external_address_answers():
    steps = "1 neighbour west external", "14 drop west all 60"
    seen = play({"web": "/ab/a", "pay": "/ab/a", "sql": "/a/a"}, [], *steps)
    assert 0 < max(seen["web", "failing"], seen["pay", "failing"]) <= 10


def test_a_services_only_machine_stays_in_use_while_an_unprobed_service_leaves_its_dead_zone():
    steps = "1 neighbour west external zone=a", "14 drop west zone=a 15"

    async def backends(world):
        async with world.agents:
            for name in world.clusters:
                await world.agents.start(name)
            await asyncio.gather(*map(Actions(world), map(Step.parse, steps)))
            east = world.clusters["east"].proxy
            return [len(east.backends(name, "IPv4")) for name in ("ci0-app0", "sql")]

    assert in_world(Schedule({"web": "/aab/", "sql": "/ab/"}), backends) == [1, 1]
