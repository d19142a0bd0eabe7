"""Closing orders between this version and the previous release, whose pods run side by side."""

import runpy

import pytest

from replicator.dataplane.node_agent import orders
from tests.compat.releases import COMMITS, PREVIOUS
from tests.replicator.dataplane.node_agent.example_orders import ALL, NOW, OUTAGE
from tests.support.memory_config_map import MemoryConfigMap

EARLIER = orders.Document(NOW - 1, (OUTAGE,))


@pytest.fixture
def previous(source_of):
    """The names in that release's module, which imports nothing else from the project."""
    return runpy.run_path(source_of(COMMITS[PREVIOUS]) / "replicator/node_agent/orders.py")


@pytest.mark.parametrize("change", ["upgrade", "rollback"])
async def test_node_agents_of_both_releases_follow_the_new_leader(previous, change):
    old, new = previous["encode"], orders.encode
    first, second = (old, new) if change == "upgrade" else (new, old)
    config_map = MemoryConfigMap("orders")
    for encode, document in ((first, EARLIER), (second, ALL)):
        store = config_map.client()
        await store.read()
        assert await store.write(encode(document))
        assert previous["decode"](config_map.entries) == document
        assert orders.decode(config_map.entries) == document
