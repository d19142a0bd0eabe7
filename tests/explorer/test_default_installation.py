"""Failovers and overload without node agents, whose reads could hide a fault of the router."""

import asyncio

import pytest

from replicator.reports.api.queries import Queries
from testbed.world.actions import Actions
from testbed.world.schedule import CLUSTERS, CROWD, Schedule, Step
from tests.explorer.oracle.outages import BOUNDS
from tests.explorer.runner import in_world


def observed(services, steps, observe, **options):
    """Play the steps, and return what ``await observe(world)`` sees meanwhile."""

    async def work(world):
        async with world.agents:
            for name in CLUSTERS:
                await world.agents.start(name)
            perform = Actions(world)
            world.agents.tasks += [asyncio.create_task(perform(Step.parse(one))) for one in steps]
            return await observe(world)

    return in_world(Schedule(services, node_agents=False, standby=True, **options), work)


def nodes_in_use(world):
    return {
        pod.node
        for service in world.schedule.services
        for family in world.schedule.families
        for backend in world.clusters["east"].backends(service, family)
        for pod in world.network.pods_behind(backend)
    }


@pytest.mark.parametrize(
    "families", [("IPv4",), pytest.param(("IPv4", "IPv6"), marks=pytest.mark.slow)]
)
@pytest.mark.parametrize("export_at", [12, 28], ids=["before", "during"])
def test_clients_leave_a_dark_node_and_return_after_one_export(export_at, families):
    async def observe(world):
        def export():
            assert list(Queries(world.agents["east"].views).answer("routed", []))

        world.clock.call_later(export_at, export)
        await world.clock.sleep(14 + BOUNDS["node"])
        during = nodes_in_use(world)
        await world.clock.sleep(30)
        return during, nodes_in_use(world)

    services = dict.fromkeys(("web", "pay"), "/aabbcc/")
    during, after = observed(services, ["14 drop west node=a1 16"], observe, families=families)
    assert during == {"a2", "b1", "b2", "c1", "c2"}
    assert after == during | {"a1"}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_surge_at_sixty_services_of_one_namespace_keeps_their_capacity_in_use(seed):
    async def observe(world):
        shares = []
        for _ in range(70):
            await world.clock.sleep(1)
            world.traffic.tick()
            shares.append(sum(world.traffic.accepted.values()) / (6 * len(CROWD)))
        return shares[-40:]

    steps = [f"1 neighbour {name} healthy 6" for name in ("east", "west") * 2]
    for service in CROWD:
        steps += [f"0 annotate east {service} affinity=none", f"30 load east {service} 7.8 60"]
    shares = observed(dict.fromkeys(CROWD, "abc/abc/"), steps, observe, seed=seed)
    assert min(shares) >= 0.9
    assert sum(shares) / len(shares) >= 0.99
