"""Commands that ask every cluster, on clustersets of whole agents."""

import asyncio
from functools import partial

import pytest

from replicator.cli.drain_wait import wait_for
from tests.support.clustersets import command, on_clusters


def hold_queries(world, until):
    """Delay forwarded queries until that many are open. Return the number open at each one."""
    queries = world["c0"].views.connections.remote_queries
    ask, enough = partial(type(queries).ask, queries), asyncio.Event()
    pending, counts = set(), []

    async def held(cluster, path):
        pending.add(cluster)
        counts.append(len(pending))
        if len(pending) >= until:
            enough.set()
        try:
            await asyncio.wait_for(enough.wait(), 10)
            return await ask(cluster, path)
        finally:
            enough.set()
            pending.remove(cluster)

    queries.ask = held
    return counts


@pytest.mark.slow
@on_clusters(20)
async def test_commands_ask_sixteen_clusters_at_a_time(world, capsys):
    world.deploy("web", {"c1": 1, "c2": 1})
    await world.begin(settle=3)
    for arguments in (["doctor"], ["lag"], ["impact", "c0"]):
        counts = hold_queries(world, 16)
        done = await command(world, capsys, *arguments, "-o", "json")
        assert max(counts) == 16, arguments
        assert done.document["complete"], done.out
    counts = hold_queries(world, 16)
    drain = {"cluster": "c0", "service": None, "order": 1, "told": [], "untold": []}
    await world.operate(lambda agent: wait_for(agent, drain, 0))
    assert (max(counts), len(counts)) == (16, 19)


@on_clusters(4, relays=True)
async def test_commands_say_that_they_could_not_ask_relayed_clusters(world, capsys):
    world.peers = dict.fromkeys(world.names, ("c1",))
    world.deploy("web", {"c1": 1, "c2": 1})
    await world.begin()
    for arguments in (["doctor"], ["lag"], ["impact", "c2"], ["explain", "shop/web"]):
        document = (await command(world, capsys, *arguments, "-o", "json")).document
        assert not document["complete"], arguments
        assert "c3" in [one["cluster"] for one in document["unchecked"]]
        done = await command(world, capsys, *arguments)
        assert "c3" in done.out + done.err
        at_hub = await command(world, capsys, *arguments, "-o", "json", at="c1")
        assert at_hub.document["complete"]
    assert "covers only 2 of 3 clusters" in (await command(world, capsys, "impact", "c2")).out
