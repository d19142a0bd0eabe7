"""Clients keep the endpoints without nodes that answer, and leave the dead pods beside them."""

import asyncio

import pytest

from testbed.world.actions import Actions
from testbed.world.cluster import NODES, Cluster
from testbed.world.network import Fault
from testbed.world.schedule import Schedule, Step
from tests.explorer.bystander import experience
from tests.explorer.runner import in_world
from tests.support.slow_cases import slow_after_first


def play(services, machines, *steps):
    hosts = tuple(f"west/{one}" for one in machines)
    return experience(Schedule(services, tuple(map(Step.parse, steps)), machines=hosts), 40)


@pytest.mark.parametrize("agent", [[], ["14 silence west 60"]], ids=["heard", "silent"])
def test_a_service_without_another_cluster_leaves_a_dead_zone_for_its_machines(agent):
    services = {"web": "/aabb/", "pay": "/aabb/ab"}
    seen = play(services, ["b1", "b2"], "14 drop west zone=a 60", *agent)
    assert 0 < seen["web", "failing"] <= 5


@pytest.mark.slow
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


def lose_all_but_the_machines(services, machines, *steps):
    hosts = (one for one in NODES if one not in machines)
    drops = [f"14 drop west node={one} 60" for one in hosts]
    return play(services, machines, *drops, "14 silence west 60", *steps)


@pytest.mark.parametrize("zones", slow_after_first(["aa", "aabc"]))
def test_a_lost_cluster_is_left_although_one_service_has_a_machine_that_answers(zones):
    services = {"web": f"/{zones}/a", "sql": f"/{zones}/a", "api": f"/{zones}/"}
    seen = lose_all_but_the_machines(services, ["a1"])
    assert 0 < max(seen["web", "failing"], seen["sql", "failing"]) <= 3
    assert seen["api", "failing"] <= 5


@pytest.mark.slow
def test_a_healthy_service_keeps_its_cluster_while_the_others_of_its_namespace_leave():
    lossy = dict.fromkeys(("web", "pay", "api", "db"), "/aabbcc/aabbcc")
    steps = [f"12 lose west service={name} 70 60" for name in lossy]
    seen = play(lossy | {"broker": "/ab/ab"}, [], "1 neighbour west healthy 1", *steps)
    assert seen["broker", "west"] == 30
    assert max(seen[name, "west"] for name in lossy) < 25


def test_a_new_leader_keeps_an_unprobed_service_off_a_lost_cluster_whose_machines_answer():
    services = {"web": "/abc/a", "sql": "/abc/a", "api": "/abc/"}
    seen = lose_all_but_the_machines(services, ["b1", "b2"], "20 leader east stop new-disk")
    assert 0 < seen["sql", "failing"] <= 3


@pytest.fixture
def external_address_in_web(monkeypatch):
    """The first endpoint of ``web`` names its zone, but no node, and no fault reaches it."""
    covers, set_state = Fault.covers, Cluster.set_state

    def publish(cluster, pods, *arguments):
        for pod in pods:
            if pod.service == "web" and not any(one.is_machine for one in cluster.pods):
                pod.is_machine = True
        set_state(cluster, pods, *arguments)

    def covers_only_pods(fault, source, pod):
        return not pod.is_machine and covers(fault, source, pod)

    monkeypatch.setattr(Cluster, "set_state", publish)
    monkeypatch.setattr(Fault, "covers", covers_only_pods)


@pytest.mark.usefixtures("external_address_in_web")
@pytest.mark.parametrize("probed", [{"web": "/aaabb/"}, {"web": "/aaa/", "pay": "/aab/"}])
def test_all_services_leave_the_pods_of_a_dead_zone_that_an_external_address_names(probed):
    seen = play(probed | {"sql": "/ab/"}, [], "14 drop west zone=a 60")
    assert 0 < seen["sql", "failing"] <= 4
    assert 0 < seen["web", "failing"] <= 5
