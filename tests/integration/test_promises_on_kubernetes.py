"""Promises that need ServiceImports or node agents, judged on modelled API servers and clients."""

import asyncio

import pytest

from testbed.world.actions import Actions
from testbed.world.schedule import Schedule
from tests.explorer.runner import in_world


async def start_agents(world):
    for name in world.clusters:
        await world.agents.start(name)
    await world.clock.sleep(5)


@pytest.mark.covers("PM7")
@pytest.mark.parametrize(("minutes", "affinity"), [(50, "ClientIP"), (70, "None")])
def test_an_export_that_claims_to_be_older_changes_an_import_only_in_its_first_hour(
    minutes, affinity
):
    async def export_late(world):
        east, north = world.clusters["east"], world.clusters["north"]
        north.store.remove("ServiceExport", "shop", "db")
        service = north.store.get("Service", "shop", "db")
        north.store.put(service | {"spec": service["spec"] | {"sessionAffinity": "ClientIP"}})
        async with world.agents:
            await start_agents(world)
            world.clock.step_wall_clock(minutes * 60)
            claim = {"namespace": "shop", "name": "db", "creationTimestamp": "2020-01-01T00:00:00Z"}
            north.store.put({"kind": "ServiceExport", "metadata": claim})
            await world.clock.sleep(5)
        return east.store.get("ServiceImport", "shop", "db")

    imported = in_world(Schedule({"db": "/a/a"}), export_late)
    assert {"cluster": "north"} in imported["status"]["clusters"]
    assert imported["spec"].get("sessionAffinity", "None") == affinity


@pytest.mark.covers("PM34")
def test_a_leader_with_an_empty_disk_neither_restarts_nor_shortens_a_closing_delay():
    async def seconds_until_resets(world):
        east, node, resets = world.clusters["east"], world.nodes["east"], []
        perform = Actions(world)
        east.annotate("web", "failover", "west,north")
        east.annotate("web", "close-connections-after", "30s")
        async with world.agents:
            await start_agents(world)
            node.connect()
            began = world.clock.now
            node.on_reset.append(lambda one: resets.append((one, world.clock.now - began)))
            drain = perform.drain(world.clusters["west"], "all", "plain", "100")
            world.agents.tasks += map(asyncio.create_task, (node.run(), drain))
            await world.clock.sleep(15)
            await perform.leader(east, "kill", "new-disk")
            await world.clock.sleep(began + 40 - world.clock.now)
        return [seconds for connection, seconds in resets if not connection.is_direct]

    [seconds] = in_world(Schedule({"web": "/a/a"}), seconds_until_resets)
    # A planned closing waits 1.1 s for kube-proxy, and is then spread over three seconds.
    assert 30 <= seconds < 35
