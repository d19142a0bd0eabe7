"""A clusterset with a database, for the tests of what commands say about it."""

from contextlib import asynccontextmanager

import pytest

from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.object_store import clone
from tests.integration.clustersets import as_operator, cart_in_mesa

CLUSTERS = ("fjord", "mesa", "tundra")


def deploy_database(agents, cluster, *, exported):
    annotations = {} if exported else GLOBAL | {"replicator.dev/hostnames": "true"}
    agents.deploy(cluster, "db", annotations=annotations, export=exported, clusterIP="None")
    manifest = clone(agents.stores[cluster].get("EndpointSlice", "shop", "db-ipv4"))
    manifest["endpoints"][0]["hostname"] = f"db-{cluster}"
    agents.stores[cluster].put(manifest)


@pytest.fixture(params=[True, False], ids=["import", "global"])
def database(request, tmp_path, capsys, monkeypatch):
    """Returns a context in which each cluster runs one member, and two stateless services."""

    @asynccontextmanager
    async def running():
        async with cart_in_mesa(tmp_path, capsys, CLUSTERS) as agents:
            as_operator(agents, monkeypatch)
            for name in CLUSTERS:
                agents.deploy(name)
                deploy_database(agents, name, exported=request.param)
            await agents.settle(15)
            yield agents

    return running()


async def said(agents, command):
    done = await agents.command(*command.split())
    return done.status, " ".join((done.out + done.err).split())
