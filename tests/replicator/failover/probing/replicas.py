"""A leader and a standby that probe from different nodes."""

import asyncio
from collections import Counter
from functools import partial
from random import Random

from clusters.model import Endpoint, Port
from replicator.failover.probing.prober import Prober, Scope
from replicator.failover.probing.result import Result
from replicator.failover.routing.model import VerdictScope
from testbed.virtual.virtual_loop import VirtualClock
from tests.support.probing import CART, VAULT, FakeProbeTargets

HANGS = "hangs"
REGION = VerdictScope()


def everywhere(fault):
    return lambda _: fault


def losing(share, seed):
    rng = Random(seed)
    return lambda _: Result.TIMEOUT if rng.random() < share else None


def one_pod_per_node(service, nodes):
    return [
        Endpoint(f"10.1.{service}.{node}", (Port("", 80),), zone=f"z{node % 3}", node=f"n{node}")
        for node in range(nodes)
    ]


class Replicas:
    """``leader``, ``standby`` and ``both`` map the number of a node in west to a fault or None."""

    def __init__(self, nodes=9, saved=None):
        services = {CART: one_pod_per_node(1, nodes), VAULT: one_pod_per_node(2, nodes)}
        self.source = FakeProbeTargets(west=services)
        self.leader = self.standby = self.both = everywhere(None)
        self.sent, self.open, self.most_open = Counter(), Counter(), Counter()
        self.ever_blamed = False
        dial, second_dial = partial(self._dial, "leader"), partial(self._dial, "standby")
        self.prober = Prober(self.source, VirtualClock(), dial, Scope, second_dial=second_dial)
        self.prober.restore(saved or {})
        self.task = asyncio.create_task(self.prober.run())

    async def _dial(self, replica, address, _, seconds):
        node = int(address.rpartition(".")[2])
        self.sent[replica] += 1
        self.open[replica] += 1
        self.most_open |= self.open
        try:
            await asyncio.sleep(0.002 if replica == "standby" else 0)
            result = getattr(self, replica)(node) or self.both(node) or Result.ACCEPTED
            await asyncio.sleep({HANGS: 1e6, Result.TIMEOUT: seconds}.get(result, 0.02))
        finally:
            self.open[replica] -= 1
        return result, 0.02

    async def run(self, seconds, **faults):
        vars(self).update(faults)
        self.sent.clear()
        for _ in range(seconds):
            await asyncio.sleep(1)
            self.ever_blamed |= bool(self.prober.missed_by_leader)
        assert not self.task.done()
        return self

    @property
    def paths(self):
        return [paths["west"] for paths in self.source.updates]

    @property
    def ever_set_aside(self):
        scopes = {scope for path in self.paths for scope in path.set_aside}
        return scopes | {REGION for path in self.paths if path.state == "unreachable"}

    @property
    def most_loss(self):
        return max(path.loss.percent for path in self.paths)
