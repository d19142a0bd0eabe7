"""Lets tests of the overlay run on a few dozen clusters, instead of more than a hundred."""

import pytest

from replicator.gossip.replication import topology

MESH_CLUSTERS = 32


@pytest.fixture(autouse=True, scope="module")
def small_mesh():
    """Lower the size of a full mesh in each test module that imports this fixture."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(topology, "MESH_CLUSTERS", MESH_CLUSTERS)
        yield
