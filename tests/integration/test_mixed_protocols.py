"""The TCP ports of a Service that also has a UDP port follow the rules of a TCP Service."""

from contextlib import asynccontextmanager

import pytest

from clusters.model import ServiceKey
from clusters.names import LABEL_MANAGED_BY, MANAGED_BY, derived_name
from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.client_view import cluster_at, clusters_in_use, on_api_servers, run_pods
from tests.support.slow_cases import slow_after_first

MIXED = ["http/TCP", "quic/UDP"]


class Backends:
    """Cilium's table if it handles each event alone; ``tests/cilium`` has the real program."""

    def __init__(self, agents, service="cart"):
        self.table = set()
        self.lost = set()
        """The backends that the agent ever deleted, which ends their connections and flows."""
        self._service = service
        self._by_slice = {}
        agents.stores["fjord"].watchers.append(self._changed)

    def _changed(self, event, manifest):
        metadata = manifest["metadata"]
        if (metadata.get("labels") or {}).get("kubernetes.io/service-name") != self._service:
            return
        entries = () if event == "DELETED" else manifest["endpoints"] or ()
        listed = {
            (entry["addresses"][0], port["protocol"])
            for entry in entries
            for port in manifest["ports"]
        }
        removed = self._by_slice.get(metadata["name"], set()) - listed
        if metadata["labels"].get(LABEL_MANAGED_BY) == MANAGED_BY:
            self.lost |= removed
        self.table = self.table - removed | listed
        self._by_slice[metadata["name"]] = listed

    def of(self, protocol):
        return {address for address, used in self.table if used == protocol}

    def has_reset_tcp(self):
        return any(protocol == "TCP" for _, protocol in self.lost)


@asynccontextmanager
async def under_cilium(folder):
    async with on_api_servers(folder) as agents:
        agents.apis["fjord"].cilium = "1.20.6"
        agents.settings = {"target": {"mode": "mcs"}}
        yield agents


def clusters_of(agents, addresses):
    return {cluster_at(agents, address) for address in addresses}


@in_virtual_time
async def test_tcp_fails_over_if_the_local_pods_die_together_with_the_agent(tmp_path):
    async with under_cilium(tmp_path) as agents:
        backends = Backends(agents)
        agents.deploy("fjord", ports=MIXED)
        agents.deploy("west", ports=MIXED)
        await agents.settle(15)
        assert clusters_of(agents, backends.of("UDP")) == {"fjord"}
        await agents.kill("fjord")
        agents.deploy("fjord", ports=MIXED, pod=None)
        assert clusters_in_use(agents) == {"west"}


@pytest.mark.slow
@in_virtual_time
async def test_a_failover_and_a_failback_move_udp_and_reset_no_tcp_connection(tmp_path):
    async with under_cilium(tmp_path) as agents:
        agents.deploy("west", ports=MIXED)
        agents.deploy("fjord", ports=MIXED)
        backends = Backends(agents)
        await agents.settle(15)
        for pod, abroad in [("unready", {"west"}), ("ready", set())]:
            agents.deploy("fjord", ports=MIXED, pod=pod)
            await agents.clock.sleep(15)
            assert clusters_of(agents, backends.of("UDP")) - {"fjord"} == abroad
        assert not backends.has_reset_tcp()


@pytest.mark.parametrize("imported", slow_after_first([False, True]))
@in_virtual_time
async def test_a_drain_and_a_weight_reset_no_tcp_connection(tmp_path, imported):
    async with under_cilium(tmp_path) as agents:
        options = {"ports": MIXED, "annotations": {} if imported else GLOBAL}
        backends = Backends(
            agents, derived_name(ServiceKey("shop", "cart")) if imported else "cart"
        )
        agents.deploy("fjord", pod=None, **options)
        for cluster in ("west", "north"):
            run_pods(agents, cluster, 4, export=imported, **options)
        await agents.settle(15)
        await agents.decide("fjord", "weight", "north", 50)
        await agents.clock.sleep(2)
        await agents.decide("fjord", "drain", "west", "drained")
        await agents.clock.sleep(2)
        assert clusters_of(agents, backends.of("UDP")) == {"north"}
        await agents.decide("fjord", "drain", "west", "undrained")
        await agents.clock.sleep(2)
        assert clusters_of(agents, backends.of("UDP")) == {"west", "north"}
        assert not backends.has_reset_tcp()


@in_virtual_time
async def test_udp_leaves_a_dead_pod_among_working_ones(tmp_path):
    async with under_cilium(tmp_path) as agents:
        backends = Backends(agents)
        agents.deploy("fjord", ports=MIXED, pod=None)
        dead, *working = run_pods(agents, "west", 4, ports=MIXED)
        await agents.settle(15)
        agents.dropped.add(dead)
        await agents.clock.sleep(30)
        assert backends.of("UDP") == set(working)


@in_virtual_time
async def test_a_headless_service_keeps_its_udp_ports(tmp_path):
    async with under_cilium(tmp_path) as agents:
        backends = Backends(agents)
        for cluster in ("fjord", "west"):
            agents.deploy(cluster, ports=MIXED, clusterIP="None")
        await agents.settle(15)
        assert "west" in clusters_of(agents, backends.of("UDP"))


@pytest.mark.parametrize("edit", ["ports", "format"])
@in_virtual_time
async def test_an_edited_slice_is_repaired(tmp_path, edit):
    async with under_cilium(tmp_path) as agents:
        backends = Backends(agents)
        for cluster in ("fjord", "west"):
            agents.deploy(cluster, ports=MIXED)
        await agents.settle(15)
        store = agents.stores["fjord"]
        [written] = (found for found in store.list("EndpointSlice") if len(found["ports"]) == 1)
        metadata = written["metadata"]
        assert metadata["annotations"]["replicator.dev/format"] == "2.2"
        if edit == "format":  # As after a rollback, which keeps an unknown annotation.
            annotations = metadata["annotations"] | {"replicator.dev/format": "1.1"}
            metadata = metadata | {"annotations": annotations}
        ports = [*written["ports"], {"name": "quic", "protocol": "UDP", "port": 8080}]
        store.put(written | {"metadata": metadata, "ports": ports})
        await agents.clock.sleep(5)
        assert "west" not in clusters_of(agents, backends.of("UDP"))
        assert not backends.has_reset_tcp()


@in_virtual_time
async def test_udp_flows_stay_on_the_only_pod_while_it_is_merely_unready(tmp_path):
    async with under_cilium(tmp_path) as agents:
        backends = Backends(agents)
        agents.deploy("fjord", ports=MIXED, pod=None)
        agents.deploy("west", ports=MIXED)
        await agents.settle(15)
        store = agents.stores["west"]
        written = store.get("EndpointSlice", "shop", "cart-ipv4")
        [entry] = written["endpoints"]
        store.put(written | {"endpoints": [entry | {"conditions": {"ready": False}}]})
        await agents.clock.sleep(5)
        assert (clusters_in_use(agents), backends.lost) == (set(), set())
