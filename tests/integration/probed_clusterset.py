"""Whole agents in any number of clusters that all probe each other, with faults by path."""

import contextlib
from random import Random
from typing import NamedTuple

import orjson

from replicator.probing.result import Result
from testbed.virtual.agent_harness import AgentHarness

NODES = ("a1", "a2", "b1", "b2")
"""A node's zone is its letter."""
SETTLING_SECONDS = 15


class Pod(NamedTuple):
    cluster: str
    service: str
    node: str
    address: str

    def is_in(self, place):
        return all(getattr(self, key) in values.split() for key, values in place.items())


class ProbedClusterset(AgentHarness):
    def __init__(self, folder, names, capsys):
        super().__init__(folder, names)
        self.settings = {"probes": {"enabled": True}}
        self._probes = self.simulate_probes()
        self.pods, self._rng, self.capsys = {}, Random(0), capsys

    def run_service(self, cluster, service, nodes=NODES, port=8080):
        """Publish a service with one pod on each node."""
        endpoints = []
        for node in nodes:
            subnet, host = divmod(len(self.pods), 250)
            address = f"10.{self.names.index(cluster) + 1}.{subnet}.{host + 1}"
            self.pods[address] = Pod(cluster, service, node, address)
            endpoints.append({"addresses": [address], "zone": node[0], "nodeName": node})
        labels = {"kubernetes.io/service-name": service}
        document = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": service, "namespace": "shop", "labels": labels},
            "addressType": "IPv4",
            "ports": [{"name": "main", "port": port, "protocol": "TCP"}],
            "endpoints": endpoints,
        }
        (self.folder / cluster / "source" / f"{service}.yaml").write_bytes(orjson.dumps(document))

    def run_everywhere(self, *services):
        for cluster in self.names:
            for service in services:
                self.run_service(cluster, service)

    async def settle(self):
        await self.start_all()
        await self.clock.sleep(SETTLING_SECONDS)

    def drop(self, covers, share=1.0):
        """Let a share of the probes time out for which ``covers(source, pod)`` holds."""
        self._probes.fail(
            lambda one: covers(one.agent, self.pods[one.address]) and self._rng.random() < share
        )

    def drop_pods(self, **place):
        """Drop the probes of the pods that have these attributes."""
        self.drop(lambda _, pod: pod.is_in(place))

    def refuse_pods(self, **place):
        """Let the pods that have these attributes refuse connections."""
        self._probes.fail(lambda one: self.pods[one.address].is_in(place), Result.REFUSED)

    def repair(self):
        self._probes.repair()

    def drop_uplink(self, cluster, share=1.0):
        self.drop(lambda source, pod: (source == cluster) != (pod.cluster == cluster), share)

    def cut_links(self, cluster):
        for other in set(self.names) - {cluster}:
            self.network.cut(cluster, other)

    async def doctor(self, at, *words):
        return await self.command_at(at, "doctor", *words)

    async def causes(self, at):
        """Return the JSON entries, after checking that they cover each finding."""
        document = (await self.doctor(at, "-o", "json")).document
        covered = {number for one in document["causes"] for number in one["items"]}
        assert covered == set(range(len(document["items"])))
        return document["causes"]


@contextlib.asynccontextmanager
async def probed_clusterset(folder, capsys, names, *services):
    """Yield healthy clusters that each run the services."""
    async with ProbedClusterset(folder, names, capsys) as agents:
        agents.run_everywhere(*services)
        await agents.settle()
        yield agents


def blamed(causes):
    return [(one["code"], one["scope"], *one["clusters"]) for one in causes]
