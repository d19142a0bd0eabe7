"""Writes slices and node ports with the code in the working directory.

``python - DIRECTORY`` uses that release's own harnesses. The slices of ``fallback.json`` list
fallback endpoints. Those of ``members.json`` record that west, without pods, holds db-0.
"""

import asyncio
import json
import sys
from pathlib import Path

from clusters.model import ServiceKey
from clusters.runtime.clock import SystemClock
from replicator.dataplane.companions.index import ServicePort
from replicator.dataplane.companions.known_ports import KnownPorts
from tests.replicator.failover.controllers.members import clashing, publish
from tests.support.routing_harness import RoutingHarness

NODE_PORTS = {
    ServiceKey("shop", "cart"): (
        ServicePort("http", "TCP", 80, 0, None, 30080),
        ServicePort("dns", "UDP", 53, 0, None, 30053),
    ),
    ServiceKey("shop", "pay"): (ServicePort("", "TCP", 443, 0, None, 30443),),
}


def with_fallback():
    east = RoutingHarness(fallback=True)
    east.service()
    east.pods(1)
    east.publish_zones("west", "a", "b")
    return east


def with_absent_holder():
    east = clashing(local=False)
    east.settle()
    publish(east, "west")
    publish(east, "north", "db-2")
    east.settle(30)
    return east


class FolderStore:
    """A ConfigMap whose entries are files."""

    def __init__(self, directory):
        self._directory = directory
        self.written = asyncio.Event()

    async def read(self):
        return {file.name: file.read_bytes() for file in self._directory.glob("*.v1.json")}

    async def write(self, entries):
        for name, data in entries.items():
            (self._directory / name).write_bytes(data)
        self.written.set()
        return True


async def write_node_ports(directory):
    store = FolderStore(directory)
    known = KnownPorts(SystemClock(), store)
    for key, ports in NODE_PORTS.items():
        known.set(key, ports)
    saving = asyncio.create_task(known.save())
    await store.written.wait()
    saving.cancel()


def write_slices(east, file):
    east.settle()
    file.write_text(json.dumps(east.slices(), indent=1) + "\n")


if __name__ == "__main__":
    target = Path(sys.argv[1])
    write_slices(with_fallback(), target / "fallback.json")
    write_slices(with_absent_holder(), target / "members.json")
    asyncio.run(write_node_ports(target))
