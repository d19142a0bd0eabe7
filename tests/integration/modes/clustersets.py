"""The same three agents on directories and on API servers, in virtual time."""

import json
from contextlib import nullcontext
from itertools import combinations, count
from random import Random

from replicator.daemon.surroundings import Surroundings
from replicator.gossip.origins.decisions import Decision, Subject
from replicator.reports.api.queries import Queries
from testbed.virtual.object_store import ObjectStore
from testbed.world.api_server import ApiServer
from testbed.world.loop import LoopClock
from tests.integration.modes.history import CLUSTERS, HOME, WITH_BACKEND, cluster_of


class _Mode:
    """Applies a history to agents, and reads what they give the clients."""

    def __init__(self, agents, facts):
        self.agents, self.facts, self._orders = agents, facts, count(1)
        agents.surroundings = Surroundings(
            serving=lambda *_: nullcontext(), cpu_seconds=lambda: 0.0
        )
        agents.simulate_probes().fail(lambda one: cluster_of(one.address) in facts.dark)
        agents.overrides = {name: {"probes": {"enabled": name == HOME}} for name in CLUSTERS}

    async def apply(self, kind, cluster):
        if kind in {"stop", "kill"}:
            await getattr(self.agents, kind)(cluster)
            await self.agents.start(cluster)
        elif kind == "outage":
            network = self.agents.network
            for pair in combinations(CLUSTERS, 2):
                (network.heal if self.facts.dark.isdisjoint(pair) else network.cut)(*pair)
        elif kind == "drain":
            setting = "drained" if cluster in self.facts.drained else "undrained"
            order, now = next(self._orders), self.agents.clock.wall_ns()
            decision = Decision("drain", Subject(cluster), setting, order, "kim", now)
            await self.agents[HOME].views.operations.decide(decision.signed(self.agents.operator))
        else:
            self.publish(cluster)

    def _own(self, service):
        """Return the local pods that a Service with a selector lists without the agent."""
        return set() if service == WITH_BACKEND else self.facts.ready(HOME, service)

    def in_slices(self, service):
        return self._own(service) | {
            endpoint["addresses"][0]
            for one in self.slices()
            if one["metadata"]["labels"]["kubernetes.io/service-name"] == service
            for endpoint in one["endpoints"]
            if endpoint["conditions"]["ready"]
        }

    def _get(self, path, service):
        parameters = {"namespace": "shop", "service": service}
        return Queries(self.agents[HOME].views).answer(path, parameters.items())

    def routed(self, service):
        return {item["address"] for item in self._get("routed", service) if item["ready"]}

    def explained(self, service):
        """Return the addresses that are said to be written as ready, and those of each route."""
        document = self._get("explain", service)
        rows = (row for row in document["endpoints"] if any(at["ready"] for at in row["written"]))
        found = {"explain": self._own(service) | {row["item"]["address"] for row in rows}}
        for route in document["routes"]:
            used = (part["cluster"] for part in route["clusters"] if part["in_use"])
            found[route["title"]] = {a for name in used for a in self.facts.ready(name, service)}
        return found


class OnDirectories(_Mode):
    def __init__(self, agents, facts):
        super().__init__(agents, facts)
        agents.settings = {
            "source": {"kind": "directory", "path": "source"},
            "target": {"mode": "mcs", "path": "target"},
        }

    def publish(self, cluster):
        document = {"apiVersion": "v1", "kind": "List", "items": [*self.facts.manifests(cluster)]}
        temporary = self.agents.folder / cluster / "shop.new"
        temporary.write_text(json.dumps(document))
        temporary.replace(self.agents.folder / cluster / "source/shop.json")

    def slices(self):
        return self.agents.target_slices(HOME)


class OnApiServers(_Mode):
    def __init__(self, agents, facts):
        super().__init__(agents, facts)
        agents.settings = {"source": {"kind": "kubernetes"}, "target": {"mode": "mcs"}}
        self._stores, self._servers = {}, {}
        agents.use_api_servers(self._servers)
        for number, name in enumerate(CLUSTERS):
            store = self._stores[name] = ObjectStore(number)
            self._servers[name] = ApiServer(store, LoopClock(), Random(number))
            for namespace in ("kube-system", "replicator-system", "shop"):
                store.put({"kind": "Namespace", "metadata": {"name": namespace}})

    def publish(self, cluster):
        for manifest in self.facts.manifests(cluster):
            self._stores[cluster].put(manifest)

    def slices(self):
        label = "endpointslice.kubernetes.io/managed-by"
        stored = self._stores[HOME].list("EndpointSlice")
        return [one for one in stored if label in one["metadata"]["labels"]]
