"""What the steps of a schedule do. Each public method takes a cluster and the step's words.

A *place* is ``all``, ``zone=a``, ``pool=1``, ``node=a1``, ``service=web`` or ``pod=web``, which is
the service's oldest ready pod without a fault of its own.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import combinations, count
from math import ceil

from clusters.runtime.clock import race
from replicator.gossip.origins.decisions import Setting, Subject
from testbed.virtual.object_store import key_of
from testbed.world.cluster import PROXIED_NAMES, Cluster, cluster_of
from testbed.world.edits import Edit
from testbed.world.kubernetes import MAIN_PORT, NAMESPACE, is_written_by_kubernetes
from testbed.world.neighbour import Neighbour
from testbed.world.network import Fault, Impairment, NamespaceFault
from testbed.world.pod import Pod
from testbed.world.readers import Prometheus, Reader, RestEnvoy, XdsClient, ask
from testbed.world.schedule import PROFILES, Step
from testbed.world.world import Episode, World

_START_SECONDS, _PRE_STOP_SECONDS = 2, 6
_CHURN_SECONDS = 10
_TRICKLE_SECONDS, _TRICKLE_STRIDE = 0.5, 70
_REQUESTS = ("ask", "poll", "subscribe")
_WITHIN_A_CONDITION = {"expect", "leader", "silence", "halt", "api", "limit", "reject", *_REQUESTS}
"""The steps that change nothing about which routes are best."""
_DRAIN_OPTIONS = {
    "plain": {},
    "close": {"close-connections": "2s"},
    "evacuate": {"evacuate": "evacuated"},
    "last": {"drain": "drained-last"},
    "last-close": {"drain": "drained-last", "close-connections": "2s"},
}


class Actions:
    def __init__(self, world: World) -> None:
        self._world, self._clock, self._agents = world, world.clock, world.agents
        self._locks, self._silent = defaultdict(asyncio.Lock), []
        self._neighbours = count()

    async def __call__(self, step: Step) -> None:
        await self._clock.sleep(step.at - self._clock.now)
        self._mark(">>>", step)
        await getattr(self, step.action)(self._world.clusters[step.cluster], *step.arguments)
        self._mark("<<<", step)

    def _mark(self, edge: str, step: Step) -> None:
        self._world.say(edge, step)
        if step.action not in _WITHIN_A_CONDITION:
            self._world.condition_since = self._clock.now

    async def expect(self, cluster: Cluster, service: str, *clusters: str) -> None:
        """Require that a service's clients use exactly these clusters. Only histories do this."""
        for family in self._world.schedule.families:
            used = {cluster_of(address) for address, _ in cluster.backends(service, family)}
            assert used == set(clusters), f"{service} uses {sorted(used)}"

    async def neighbour(self, cluster: Cluster, mistake: str, *words: str) -> None:
        """Add a namespace whose team makes a mistake."""
        await getattr(Neighbour(self._world, next(self._neighbours)), mistake)(cluster, *words)

    async def alias(self, cluster: Cluster, owner: str, service: str, seconds: str) -> None:
        """Export another cluster's machines under a second name, like a shared database."""
        machines = self._world.clusters[owner].ready_pods(service)
        metadata = {"namespace": NAMESPACE, "name": f"{service}-alias"}
        annotations = {"replicator.dev/global": "true"}
        spec = cluster.spec(service)
        front = {"kind": "Service", "metadata": metadata | {"annotations": annotations}}
        cluster.store.put(front | {"spec": spec | {"selector": {"app": metadata["name"]}}})
        listed = {
            "kind": "EndpointSlice",
            "metadata": metadata | {"labels": {"kubernetes.io/service-name": metadata["name"]}},
            "addressType": "IPv4",
            "ports": [{"name": MAIN_PORT, "port": machines[0].port, "protocol": "TCP"}],
            "endpoints": [{"addresses": [machine.addresses["IPv4"]]} for machine in machines],
        }
        cluster.store.put(listed)
        await self._clock.sleep(float(seconds))
        for kind in ("EndpointSlice", "Service"):
            cluster.store.remove(kind, NAMESPACE, metadata["name"])

    async def edit(self, cluster: Cluster, service: str, change: str, seconds: str) -> None:
        """Make one of the changes in ``edits``, unless the Service is deleted."""
        if cluster.workloads[service].exists:
            for observer in self._world.on_edit:
                observer()
            with getattr(Edit(self._world, cluster, service), change)():
                await self._clock.sleep(float(seconds))

    # Read-only requests

    async def ask(self, cluster: Cluster, query: str, service: str, about: str) -> None:
        """Send one query of the operator API. ``replicator export`` sends ``routed``."""
        if self._agents.leads(cluster.name):
            await ask(self._agents[cluster.name], query, service, about)

    async def poll(
        self, cluster: Cluster, service: str, client: str, period: str, seconds: str
    ) -> None:
        """Poll one service or ``all``, as ``prometheus`` or as Envoy's ``rest`` client."""
        kind = {"prometheus": Prometheus, "rest": RestEnvoy}[client]
        reader = kind(self._world, cluster.name, _selected(cluster, service))
        reader.period = float(period)
        await self._read(reader, seconds)

    async def subscribe(self, cluster: Cluster, service: str, types: str, seconds: str) -> None:
        """Follow the ``endpoints`` of one service or ``all`` by xDS, or the ``clusters`` too."""
        reader = XdsClient(self._world, cluster.name, _selected(cluster, service))
        reader.wants_clusters = {"endpoints": False, "clusters": True}[types]
        await self._read(reader, seconds)

    async def _read(self, reader: Reader, seconds: str) -> None:
        self._world.readers.append(reader)
        reading = asyncio.create_task(reader.run())
        await race(reading, self._clock.sleep(float(seconds)))
        self._world.readers.remove(reader)
        if not reading.cancelled():
            reading.result()

    # Workloads

    async def load(self, cluster: Cluster, service: str, pods: str, seconds: str) -> None:
        """Add as many new connections a second as this number of pods can accept."""
        traffic = self._world.traffic
        assert cluster is traffic.cluster, "only the first cluster with clients can have a load"
        traffic.loads[service].append(float(pods))
        await self._clock.sleep(float(seconds))
        traffic.loads[service].remove(float(pods))

    async def churn(
        self, cluster: Cluster, service: str, effect: str, delay: str, seconds: str
    ) -> None:
        """Replace a quarter of the pods every 10 s. New ones ``refuse`` or ``drop`` at first."""
        async with cluster.workloads[service].rollout, asyncio.TaskGroup() as starting:
            for _ in range(int(seconds) // _CHURN_SECONDS):
                pods = cluster.ready_pods(service)
                for old in pods[: ceil(len(pods) / 4)]:
                    new = cluster.add_pod(service, old.zone)
                    cluster.set_state([new], "ready")
                    starting.create_task(self._hold(Fault(effect, cluster.name, "pod", new), delay))
                    self._stop_pods(cluster, [old])
                await self._clock.sleep(_CHURN_SECONDS)

    async def rollout(self, cluster: Cluster, service: str, strategy: str) -> None:
        """Replace each pod by one in the previous zone, ``rolling`` or by ``recreate``."""
        async with cluster.workloads[service].rollout:
            old = cluster.ready_pods(service)
            if strategy == "recreate":
                self._stop_pods(cluster, old)
                await self._clock.sleep(_PRE_STOP_SECONDS + 0.1)
                await self._start_pods(cluster, service, _previous_zones(old))
                return
            for batch in filter(None, (old[start::4] for start in range(4))):
                await self._start_pods(cluster, service, _previous_zones(batch))
                self._stop_pods(cluster, batch)

    async def trickle(self, cluster: Cluster, service: str, seconds: str) -> None:
        """Replace a few pods from all parts of a large service, several times a second."""
        async with cluster.workloads[service].rollout, asyncio.TaskGroup() as starting:
            for _ in range(int(float(seconds) / _TRICKLE_SECONDS)):
                old = cluster.ready_pods(service)[::_TRICKLE_STRIDE]
                starting.create_task(self._start_pods(cluster, service, _previous_zones(old)))
                self._stop_pods(cluster, old)
                await self._clock.sleep(_TRICKLE_SECONDS)

    async def scale(self, cluster: Cluster, service: str, zones: str) -> None:
        """Stop and start pods until they are in these zones, or there are ``none``."""
        async with cluster.workloads[service].rollout:
            missing = [] if zones == "none" else list(zones)
            for pod in cluster.ready_pods(service):
                if pod.zone in missing:
                    missing.remove(pod.zone)
                else:
                    self._stop_pods(cluster, [pod])
            await self._start_pods(cluster, service, missing)

    async def unready(self, cluster: Cluster, place: str, seconds: str) -> None:
        """Restart the container of one pod, or those of a service."""
        scope, service = place.split("=")
        async with cluster.workloads[service].rollout:
            pods = cluster.ready_pods(service)[: 1 if scope == "pod" else None]
            cluster.set_state(pods, "unready")
            await self._clock.sleep(float(seconds))
            cluster.set_state(pods, "ready")

    async def promote(self, cluster: Cluster, service: str, seconds: str) -> None:
        """Make a cluster's pod the primary. The old primary stays Ready for ``seconds``."""
        async with self._locks["primary", service]:
            cluster.set_state([pod for pod in cluster.pods if pod.service == service], "ready")
            await self._clock.sleep(float(seconds))
            for other in self._world.clusters.values():
                if other is not cluster:
                    other.set_state(other.ready_pods(service), "unready")

    async def port(self, cluster: Cluster, service: str, how: str) -> None:
        """Change the ``frontend`` port, or the target port ``rolling`` or ``at-once``."""
        workload = cluster.workloads[service]
        if PROFILES[service].skipped:
            return  # Only its number identifies such a port.
        if how == "frontend":
            workload.port ^= 1
            cluster.declare(service)
            return
        workload.target_port ^= 1
        if how == "rolling":
            await self.rollout(cluster, service, how)
            return
        for pod in cluster.ready_pods(service):
            pod.port = workload.target_port
            pod.listens.add(pod.port)
            cluster.set_state([pod], "ready")

    async def recreate(self, cluster: Cluster, service: str, seconds: str) -> None:
        """Delete a Service and create it again. Its pods keep running."""
        cluster.workloads[service].exists = False
        cluster.declare(service)
        await self._clock.sleep(float(seconds))
        cluster.workloads[service].exists = True
        cluster.declare(service)

    async def annotate(self, cluster: Cluster, service: str, assignment: str) -> None:
        cluster.annotate(service, *assignment.split("="))

    async def _start_pods(self, cluster: Cluster, service: str, zones: Iterable[str]) -> None:
        pods = [cluster.add_pod(service, zone) for zone in zones]
        await self._clock.sleep(_START_SECONDS)
        cluster.set_state(pods, "ready")
        self._world.say("ready:", *pods)

    def _stop_pods(self, cluster: Cluster, pods: Sequence[Pod]) -> None:
        cluster.set_state(pods, "terminating")
        self._clock.call_later(_PRE_STOP_SECONDS, lambda: cluster.set_state(pods, "gone"))

    # Operators and agents

    async def drain(self, cluster: Cluster, service: str, option: str, seconds: str) -> None:
        """Drain one service or ``all``: ``plain``, or with another of ``_DRAIN_OPTIONS``."""
        settings = {"drain": "drained"} | _DRAIN_OPTIONS[option]
        kind = "close" if "close-connections" in settings else "drain"
        with self._episode(kind, cluster, service) as episode:
            episode.is_last = settings["drain"] == "drained-last"
            await self._decide(cluster, service, settings, seconds, {"drain": "undrained"})

    async def weight(self, cluster: Cluster, service: str, percent: str, seconds: str) -> None:
        with self._episode("weight", cluster, service, percent):
            await self._decide(cluster, service, {"weight": int(percent)}, seconds, {"weight": 100})

    async def _decide(
        self,
        cluster: Cluster,
        service: str,
        settings: Mapping[str, Setting],
        seconds: str,
        afterwards: Mapping[str, Setting],
    ) -> None:
        names = () if service == "all" else (NAMESPACE, service)
        await self._agents.submit(Subject(cluster.name, *names), settings)
        await self._clock.sleep(float(seconds))
        await self._agents.submit(Subject(cluster.name, *names), afterwards)

    async def leader(self, cluster: Cluster, how: str, disk: str) -> None:
        """``stop`` or ``kill`` the leader. Its successor has a ``new-disk`` or ``same-disk``."""
        agents, name = self._agents, cluster.name
        async with self._locks[name]:
            with self._episode("leader", cluster):
                await {"stop": agents.stop, "kill": agents.kill}[how](name)
                if disk == "new-disk":
                    agents.erase_disk(name)
                self._world.network.promote_standby(name)
                await agents.start(name)
                while not agents.leads(name):
                    await self._clock.sleep(0.25)
            await self._clock.sleep(1)

    async def silence(self, cluster: Cluster, seconds: str) -> None:
        """Cut the links of a cluster's agent."""
        with self._episode("silence", cluster):
            self._silent.append(cluster.name)
            self._rewire()
            await self._clock.sleep(float(seconds))
            self._silent.remove(cluster.name)
            self._rewire()

    async def halt(self, cluster: Cluster, seconds: str) -> None:
        """Kill a cluster's agents, and start one later. Its pods keep running."""
        async with self._locks[cluster.name]:
            with self._episode("silence", cluster):
                await self._agents.kill(cluster.name)
                await self._clock.sleep(float(seconds))
                await self._agents.start(cluster.name)
                while not self._agents.leads(cluster.name):
                    await self._clock.sleep(0.25)

    def _rewire(self) -> None:
        for pair in combinations(self._world.clusters, 2):
            if set(pair).isdisjoint(self._silent):
                self._agents.network.heal(*pair)
            else:
                self._agents.network.cut(*pair)

    async def api(self, cluster: Cluster, requests: str, mode: str, seconds: str) -> None:
        """Disturb ``reads``, ``writes``, or writes of ``slices``, ``checkpoint`` or ``orders``.

        They get a status code, are ``slow`` or ``flaky``, or succeed with a ``lost`` response.
        """
        if (requests, mode) == ("reads", "403"):
            mode = "500"  # Webhooks do not see reads, and an agent without RBAC exits by design.
        with self._episode(requests, cluster):
            cluster.api.faults.append((requests, mode))
            if requests == "reads":
                cluster.api.end_watches()
            await self._clock.sleep(float(seconds))
            cluster.api.faults.remove((requests, mode))

    async def limit(self, cluster: Cluster, what: str, percent: str, seconds: str) -> None:
        """Refuse a share of the new ``connections`` for reads, or throttle a share of ``lists``.

        Watches on open connections keep working, so this excuses nothing.
        """
        assert what in {"connections", "lists"}, f"{what} cannot be limited"
        cluster.api.limits[what] = int(percent) / 100
        await self._clock.sleep(float(seconds))
        cluster.api.limits.pop(what, None)

    async def reject(
        self, cluster: Cluster, service: str, source: str, code: str, seconds: str
    ) -> None:
        """Reject the slices with a service's endpoints from one source cluster.

        A policy answers ``403``. ``422`` tells the agent that the same request will never succeed.
        """
        labels = {
            "kubernetes.io/service-name": PROXIED_NAMES[service],
            "multicluster.kubernetes.io/source-cluster": source,
        }
        with self._episode("slices", cluster, service, code):
            cluster.api.rejections.append((labels, code))
            await self._clock.sleep(float(seconds))
            cluster.api.rejections.remove((labels, code))

    async def revert(self, cluster: Cluster, seconds: str) -> None:
        """Let another controller delete the agent's slices every second."""
        with self._episode("slices", cluster):
            for _ in range(int(seconds)):
                for one in cluster.store.list("EndpointSlice"):
                    if not is_written_by_kubernetes(one):
                        cluster.store.remove(*key_of(one))
                await self._clock.sleep(1)

    @contextmanager
    def _episode(
        self, kind: str, cluster: Cluster, service: str = "all", setting: str = ""
    ) -> Iterator[Episode]:
        episode = Episode(kind, cluster.name, self._clock.now, service, setting=setting)
        self._world.episodes.append(episode)
        yield episode
        episode.ended_at = self._clock.now

    # The pod network

    async def drop(self, cluster: Cluster, place: str, seconds: str) -> None:
        """Drop all packets to a place."""
        await self._fault("drop", cluster, place, seconds)

    async def refuse(self, cluster: Cluster, place: str, seconds: str) -> None:
        """Refuse new connections. Open ones keep working."""
        await self._fault("refuse", cluster, place, seconds)

    async def blind(self, cluster: Cluster, place: str, seconds: str) -> None:
        """Drop probes, but not the packets of clients."""
        await self._fault("blind", cluster, place, seconds)

    async def repel(self, cluster: Cluster, place: str, seconds: str) -> None:
        """Refuse probes, but not the connections of clients, as a NetworkPolicy on k3s does."""
        await self._fault("repel", cluster, place, seconds)

    async def impair(
        self, source: Cluster, agent: str, cluster: str, place: str, how: str, seconds: str
    ) -> None:
        """Disturb the probes from the node of the ``leader``, the ``standby`` or ``both``.

        They meet a ``timeout``, a ``lossy`` path, an ``unreachable`` network or a local ``error``.
        The fault stays with the node when the leader changes.
        """
        assert how in {"timeout", "lossy", "unreachable", "error"}, f"{how} is no impairment"
        leader = self._world.network.leader_node[source.name]
        nodes = {"leader": (leader,), "standby": (leader ^ 1,), "both": (0, 1)}[agent]
        if found := self._find(self._world.clusters[cluster], place):
            fault = Impairment("impair", cluster, *found, source=source.name, nodes=nodes, how=how)
            await self._hold(fault, seconds)

    async def pause(self, cluster: Cluster, length: str, period: str, seconds: str) -> None:
        """Drop all packets to a cluster at the start of each period."""
        for _ in range(int(seconds) // int(period)):
            await self.drop(cluster, "all", length)
            await self._clock.sleep(int(period) - float(length))

    async def lose(self, cluster: Cluster, place: str, percent: str, seconds: str) -> None:
        """Lose a share of the round trips to a place, or to the schedule's own ``namespace``."""
        loss = int(percent) / 100
        if place == "namespace":
            await self._hold(NamespaceFault("lose", cluster.name, loss=loss), seconds)
        else:
            await self._fault("lose", cluster, place, seconds, loss=loss)

    async def slow(self, cluster: Cluster, latency: str, seconds: str) -> None:
        """Add seconds to each round trip to a cluster's pods."""
        await self._fault("slow", cluster, "all", seconds, latency=float(latency))

    async def cut(self, cluster: Cluster, seconds: str) -> None:
        """Cut a cluster off in both directions, with its agent."""
        fault = self._fault("cut", cluster, "all", seconds)
        await asyncio.gather(fault, self.silence(cluster, seconds))

    async def _fault(
        self, effect: str, cluster: Cluster, place: str, seconds: str, **degree: float
    ) -> None:
        if found := self._find(cluster, place):
            await self._hold(Fault(effect, cluster.name, *found, **degree), seconds)

    def _find(self, cluster: Cluster, place: str) -> tuple[str, str | Pod] | None:
        """Return the scope and the target of a place, or None if there is no such pod."""
        scope, _, target = place.partition("=")
        if scope != "pod":
            return scope, target
        faulty = [fault.target for fault in self._world.network.faults]
        return next(((scope, pod) for pod in cluster.ready_pods(target) if pod not in faulty), None)

    async def _hold(self, fault: Fault, seconds: str) -> None:
        network, fault.began_at = self._world.network, self._clock.now
        network.faults.append(fault)
        await self._clock.sleep(float(seconds))
        fault.ended_at = self._clock.now
        network.faults.remove(fault)
        network.past_faults.append(fault)


def _selected(cluster: Cluster, service: str) -> list[str]:
    return list(cluster.workloads) if service == "all" else [service]


def _previous_zones(pods: Sequence[Pod]) -> list[str]:
    return ["cab"["abc".index(pod.zone)] for pod in pods]
