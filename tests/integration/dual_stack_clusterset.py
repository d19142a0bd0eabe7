"""Whole agents in three modelled dual-stack clusters, where either IP family can fail alone."""

import asyncio
from functools import wraps

from structlog.testing import capture_logs

from replicator.failover.probing.result import Result
from replicator.gossip.origins.decisions import Subject
from testbed.virtual.object_store import clone
from testbed.world.cluster import PROXIED_NAMES, cluster_of
from testbed.world.clusterset import Clusterset
from testbed.world.kubernetes import NAMESPACE, family_of
from testbed.world.loop import SocketFreeLoop
from testbed.world.network import Network
from testbed.world.schedule import CLUSTERS, Schedule
from testbed.world.world import World
from tests.replicator.cli.command import run

FAMILIES = ("IPv4", "IPv6")
OTHER = {"IPv4": "IPv6", "IPv6": "IPv4"}
REPORTED_SECONDS = 15
"""The time within which the manual says that a family is reported, and no longer reported."""


class _Network(Network):
    def __init__(self, world):
        super().__init__(world.clusters, world.clock, world.rng, standby=world.schedule.standby)
        self.blocks = []

    async def _connect(self, source, node, address, port, seconds):
        probe = {cluster_of(address), family_of(address), port}
        probe.update(pod.service for pod in self.pods_behind((address, port)))
        for traits, result in self.blocks:
            if traits <= probe:
                delay = seconds if result is Result.TIMEOUT else 0.001
                await self._clock.sleep(delay)
                return result, delay
        return await super()._connect(source, node, address, port, seconds)


class DualStackClusterset(World):
    """Clients are in east. ``services`` and ``fields`` are those of a ``Schedule``."""

    def __init__(self, folder, capsys, services, **fields):
        super().__init__(Schedule(services, **{"families": FAMILIES} | fields), folder, str)
        self.network, self._capsys = _Network(self), capsys
        self.east, self.sleep = self.clusters["east"], self.clock.sleep

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        await self.agents.__aexit__()

    async def start(self, seconds=REPORTED_SECONDS, failover="west,north"):
        for service in self.schedule.services:
            self.east.annotate(service, "failover", failover)
        for name in CLUSTERS:
            await self.agents.start(name)
        await self.sleep(seconds)

    async def replace_leader(self):
        await self.agents.kill("east")
        self.network.promote_standby("east")
        await self.agents.start("east")
        await self.agents.until(lambda: self.agents.leads("east"))

    def block(self, *traits, result=Result.TIMEOUT):
        """Fail the probes that have all these traits: a cluster, family, service or port."""
        self.network.blocks.append((set(traits), result))

    def repair(self):
        self.network.blocks.clear()

    def set_families(self, cluster, service, *families):
        """Create a cluster's Service again with these IP families, which it keeps from then on."""
        place = self.clusters[cluster]
        spec_of, own = place.spec, {"ipFamilies": list(families)}
        place.spec = lambda name: spec_of(name) | (own if name == service else {})
        place.store.remove("Service", NAMESPACE, service)
        place.declare(service)

    def set_exported(self, cluster, service, *, exported):
        self.clusters[cluster].workloads[service].exists = exported
        self.clusters[cluster].declare(service)

    async def drain(self, cluster):
        await self.agents.submit(Subject(cluster), {"drain": "drained"})
        await self.sleep(2)

    def service(self, name):
        """Return the Service to which the clients connect."""
        return clone(self.east.store.get("Service", NAMESPACE, PROXIED_NAMES[name]))

    def addresses(self, service, family):
        """Return the addresses to which kube-proxy or DNS leads the clients."""
        return {address for address, _ in self.east.backends(service, family)}

    def goes_to(self, service, family):
        return set(map(cluster_of, self.addresses(service, family)))

    async def command(self, line, at="east"):
        def client(address):
            return run(self._capsys, *line.split(), "--agent", address)

        return await Clusterset.operate(self.agents, client, at)

    async def reports(self, service):
        """Return the output of each command that judges a failover of a service from west."""
        lines = "doctor", f"explain shop/{service}", "impact west", "drain west --dry-run"
        return {line.split()[0]: (await self.command(line)).out for line in lines}


def in_modelled_time(test):
    @wraps(test)
    def run_test(*args, **kwargs):
        # The agents would log to the commands' standard output.
        with capture_logs(), asyncio.Runner(loop_factory=SocketFreeLoop) as runner:
            runner.run(test(*args, **kwargs))

    return run_test
