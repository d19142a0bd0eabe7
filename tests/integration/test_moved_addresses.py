"""Cilium keeps a backend whose address passes from one slice of a Service to another."""

import pytest

from clusters.model import ServiceKey
from clusters.names import derived_name
from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import on_api_servers

MOVING = "replicator.dev/moving"


class Backends:
    """Cilium's table if it handles each event alone; ``tests/cilium`` has the real program.

    An address that leaves a slice is deleted, and returns only with the next write of a slice.
    """

    def __init__(self, store, service):
        self.addresses, self.writes, self._service, self._by_slice = set(), 0, service, {}
        store.watchers.append(self._changed)

    def _changed(self, event, manifest):
        metadata = manifest["metadata"]
        if (metadata.get("labels") or {}).get("kubernetes.io/service-name") != self._service:
            return
        entries = () if event == "DELETED" else manifest["endpoints"] or ()
        listed = {entry["addresses"][0] for entry in entries}
        self.addresses = self.addresses - self._by_slice.get(metadata["name"], set()) | listed
        self._by_slice[metadata["name"]] = listed
        self.writes += 1


@pytest.fixture(autouse=True)
def _cilium(monkeypatch):
    async def found(_):
        return True

    async def no_daemon_sets(*_):
        return []

    monkeypatch.setattr("replicator.agent.cilium._has_cilium", found)
    monkeypatch.setattr("clusters.kubernetes.cluster.KubernetesCluster.daemon_sets", no_daemon_sets)


def is_marked(store):
    return any(
        MOVING in one["metadata"].get("annotations", {}) for one in store.list("EndpointSlice")
    )


@pytest.mark.parametrize("imported", [False, True])
@pytest.mark.parametrize("is_interrupted", [False, True])
@in_virtual_time
async def test_a_new_port_leaves_the_backends_in_place(tmp_path, imported, is_interrupted):
    async with on_api_servers(tmp_path, names=("fjord", "west")) as agents:

        def deploy(*ports):
            options = {"ports": list(ports), "annotations": {} if imported else GLOBAL}
            agents.deploy("fjord", pod=None, **options)
            agents.deploy("west", export=imported, **options)

        store = agents.stores["fjord"]
        backends = Backends(store, derived_name(ServiceKey("shop", "cart")) if imported else "cart")
        deploy("http/TCP")
        await agents.settle(10)
        assert backends.addresses == set(agents.addresses("west", "cart")[:1])
        faults = agents.apis["fjord"].faults

        def fail_after_the_creation(event, manifest):
            if is_interrupted and event == "ADDED" and manifest.get("endpoints"):
                faults.append(("slices", "403"))

        store.watchers.append(fail_after_the_creation)
        before = backends.writes
        deploy("http/TCP", "admin/TCP")
        await agents.clock.sleep(10)
        assert bool(faults) == is_interrupted
        faults.clear()
        await agents.clock.sleep(30)
        assert backends.addresses == set(agents.addresses("west", "cart")[:1])
        assert backends.writes - before < 10
        assert not is_marked(store)


@in_virtual_time
async def test_an_address_that_two_clusters_list_stays_when_one_withdraws_it(tmp_path):
    async with on_api_servers(tmp_path) as agents:
        shared = agents.addresses("west", "cart")[:1]
        backends = Backends(agents.stores["fjord"], "cart")
        agents.deploy("fjord", pod=None)
        agents.deploy("west")
        agents.deploy("north", addresses=shared)
        await agents.settle(10)
        agents.deploy("north", pod=None)
        await agents.clock.sleep(10)
        assert backends.addresses == set(shared)
        assert not is_marked(agents.stores["fjord"])
