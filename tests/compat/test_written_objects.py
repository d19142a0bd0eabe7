"""The slices and node ports that earlier releases left in a cluster."""

import json

import pytest

from clusters.runtime.clock import SystemClock
from replicator.dataplane.companions.known_ports import KnownPorts
from tests.compat.agents import FIXTURES
from tests.compat.written_objects import NODE_PORTS, FolderStore
from tests.replicator.failover.controllers.members import HEADLESS, names, publish, run_locally
from tests.support.routing_harness import RoutingHarness


def recorded(name):
    files = sorted(FIXTURES.glob(f"*/{name}"))
    assert files
    return pytest.mark.parametrize("file", files, ids=lambda file: file.parent.name)


def inherit(east, file):
    """Start an agent that has only these slices, and reaches no peer."""
    for manifest in json.loads(file.read_bytes()):
        east.store.put(manifest)
    east.replace_agent()


@recorded("fallback.json")
def test_fallback_endpoints_and_their_zones_are_recovered_from_the_slices(file):
    east = RoutingHarness(fallback=True)
    east.service()
    east.pods(1)
    inherit(east, file)
    assert east.settle() == []
    east.pods(0)
    east.set_unreachable_zones(west=["a"])
    east.settle()
    assert east.proxied() == {"10.2.0.2", "10.3.0.1", "10.3.0.2"}


@recorded("members.json")
def test_the_holder_of_a_name_is_recovered_from_the_slices(file):
    east = RoutingHarness()
    east.service(HEADLESS, hostnames="true", affinity="none")
    run_locally(east)
    inherit(east, file)
    assert names(east) == {"db-2": {"10.3.0.1"}}
    publish(east, "west")
    publish(east, "north", "db-2", "db-0")
    assert "db-0" not in names(east, 600)


@recorded("node-ports.v1.json")
async def test_node_ports_are_loaded(file):
    known = KnownPorts(SystemClock(), FolderStore(file.parent))
    await known.load()
    assert {key: known.get(key) for key in known.keys()} == NODE_PORTS  # noqa: SIM118 - no dict
