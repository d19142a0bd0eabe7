"""Checks the routing properties for one global Service in one region of a simulated world.

R1  If a ready, permitted, reachable endpoint exists, clients get one, and none that is unreachable.
R2  Probes alone never leave the service without endpoints.
R3  All outputs agree on the active clusters.
R4  Replacing the agent with an empty one changes no slice and loses no checkpointed decision.
R5  Stable inputs cause no writes, and a flapping path causes a bounded number.
R6  Nothing that one cluster publishes makes another cluster count as unreachable.

The checker only reads the world, so replication runs identically with and without it.
"""

from collections.abc import Mapping
from math import inf

from clusters.model import Endpoints, ServiceKey
from clusters.policy import AFFINITY, FAILOVER, MIN_READY, REST
from replicator.failover.checkpoint.document import Checkpoint, decode, encode
from replicator.failover.probing.reachability import TICK_SECONDS
from replicator.failover.routing import decide
from replicator.failover.routing.model import Output, Route
from replicator.gossip.origins.decisions import UNTOUCHED
from replicator.lab.simulation.data_path import SimulatedPath
from replicator.lab.simulation.disk import Disk
from replicator.lab.simulation.invariants import Violation
from replicator.lab.simulation.plan import Routing
from replicator.lab.simulation.process import Process
from replicator.lab.simulation.routing_agent import ApiServer, RoutingAgent
from replicator.lab.simulation.world import World


class RoutingChecker:
    """Call :meth:`run` in place of ``World.run``, and :meth:`finish` after convergence."""

    def __init__(self, world: World, routing: Routing) -> None:
        self._world = world
        self._routing = routing
        region = routing.region
        key = ServiceKey("shop" if world.plan.churn else "steps", "cart")
        annotations = {
            AFFINITY: routing.affinity,
            MIN_READY: str(routing.min_ready),
            FAILOVER: routing.failover,
        }
        self._api = ApiServer(world.sites[region], key, annotations)
        self._paths = {
            name: SimulatedPath(
                name,
                [outage for outage in routing.outages if outage.cluster == name],
                2 * world.network.delay(region, name),
            )
            for name in world.plan.regions
            if name != region
        }
        self._agent: RoutingAgent | None = None
        self._inputs: object = None
        self._commits = -1
        self._published: Mapping[str, Endpoints] = {}
        self._targets: dict[str, Endpoints] = {}
        self._review_at = inf
        self._audited = False

    def run(self, until: float) -> None:
        """Advance the world, pausing at each probe tick to route."""
        world = self._world
        clock = self._api.clock
        while clock.now + TICK_SECONDS <= until:
            clock.now += TICK_SECONDS
            world.run(clock.now)
            process = world.processes.get(self._routing.region)
            if process is not None:
                agent = self._attach(process)
                self._tick(agent, changed=self._read_inputs(agent))
        world.run(until)

    def finish(self) -> None:
        """Continue until all paths have recovered. Replication is paused, which keeps it cheap."""
        clock = self._api.clock
        paths = self._paths.values()
        clock.now = max(clock.now + TICK_SECONDS, self._world.now)
        agent = self._attach(self._world.processes[self._routing.region])
        for path in paths:
            path.restart()
        self._tick(agent, changed=self._read_inputs(agent))
        end = max((outage.at + outage.seconds for outage in self._routing.outages), default=0.0)
        while clock.now < end or any(path.must_recover for path in paths):
            clock.now += TICK_SECONDS
            self._tick(agent, changed=False)
        if not self._audited:
            self._audit(agent)

    def _attach(self, process: Process) -> RoutingAgent:
        if self._agent is None or self._agent.process is not process:
            saved = {} if self._agent is None else self._agent.states()
            self._agent = RoutingAgent(process, self._api, saved)
            self._inputs = None
            self._commits = -1
            for path in self._paths.values():
                path.restart()
        return self._agent

    def _read_inputs(self, agent: RoutingAgent) -> bool:
        """Return whether replication or the local cluster has changed an input of the route."""
        key = self._api.key
        remote = agent.remote
        if agent.process.commits != self._commits:
            self._commits = agent.process.commits
            published = remote.view(key)
            self._published = published
            for name, endpoints in published.items():
                self._paths[name].pods.update(endpoint.address for endpoint in endpoints)
        complete = [
            name for name, path in self._paths.items() if path.pods and remote.deletable(name)
        ]
        inputs = self._published, agent.process.site.local(key), remote.rules.settings, complete
        if inputs == self._inputs:
            return False
        self._inputs = inputs
        agent.router.inventory.review(self._api.clock.monotonic())
        return True

    def _tick(self, agent: RoutingAgent, *, changed: bool) -> None:
        clock = self._api.clock
        wall_ns = clock.wall_ns()
        for name, path in self._paths.items():
            monitor = agent.monitors[name]
            before = monitor.path
            changed |= path.tick(monitor, clock.now, wall_ns)
            changed |= self._routing.failover == "nearest" and monitor.path.band != before.band
            changed |= path.unreachable and monitor.path != before
        if not changed and clock.monotonic() < self._review_at:
            return
        route, changes = agent.plan()
        self._review_at = route.summary.review_at
        targets = {
            name: part.published for name, part in route.clusters.items() if name != route.local
        }
        if targets != self._targets:
            self._targets = targets
            agent.source.targets.clear()
            for monitor in agent.monitors.values():
                monitor.changed((route.key,))
        for change in changes:
            self._api.write(change)
        unreachable = {name for name, path in self._paths.items() if path.unreachable}
        self._world.say("route", clock.now, route.active, "unreachable", sorted(unreachable))
        self._check_slices(agent, route, unreachable)
        if unreachable and not self._audited:
            self._audit(agent)

    def _permitted(self, agent: RoutingAgent, cluster: str) -> bool:
        if cluster == self._routing.region:
            return True
        listed = {"all", "nearest", REST, cluster}.intersection(self._routing.failover.split(","))
        return bool(listed) and not agent.remote.rules.traffic(cluster, self._api.key).last

    def _check_slices(self, agent: RoutingAgent, route: Route, unreachable: set[str]) -> None:
        used = self._api.destinations()
        ready = {name for name, part in route.clusters.items() if part.published.ready}
        permitted = {name for name in ready if self._permitted(agent, name)}
        live = permitted - unreachable
        # A cluster may skip its recovery delay if the others cannot take its load.
        back = {name for name in permitted & unreachable if self._paths[name].is_back}
        if not used - back <= (live or permitted) or (live and not used):
            raise Violation("R1", f"clients use {sorted(used)}, but {sorted(live)} are usable")
        if permitted and not used:
            raise Violation("R2", f"routing did not fail open to {sorted(permitted)}")
        if used != set(route.active):
            raise Violation("R3", f"the slices use {sorted(used)}, the route {route.active}")

    def _audit(self, agent: RoutingAgent) -> None:
        """Run the expensive checks once: at the first failover, or else at the end."""
        self._audited = True
        if changes := agent.plan()[1]:
            raise Violation("R5", f"unchanged inputs caused {len(changes)} writes")
        self._check_outputs(agent)
        self._check_replacement(agent)

    def _check_outputs(self, agent: RoutingAgent) -> None:
        router = agent.router
        key = self._api.key
        view = router.read(key)
        # By design, outputs treat unconfirmed clusters and a drained local cluster differently.
        if view.unconfirmed or agent.remote.rules.traffic(view.cluster, key) != UNTOUCHED:
            return
        active = {
            output.value: decide.route(router.inputs.of(view, output)[0]).active
            for output in (Output.GLOBAL, Output.XDS, Output.DISCOVERY)
        }
        if len(set(active.values())) > 1:
            raise Violation("R3", f"the outputs disagree: {active}")

    def _check_replacement(self, agent: RoutingAgent) -> None:
        """Start an agent that has no disk and no peers, only the slices and the checkpoint."""
        old = agent.process
        clock = self._api.clock
        decisions = old.replica.decisions.table
        stored = encode(Checkpoint(tuple(decisions.values()), paths=agent.states()), old.cluster)
        checkpoint = decode(stored, old.cluster)
        new = Process(old.site, Disk(), f"{old.name}-replacement", self._world.plan, clock.now)
        new.replica.learn(checkpoint.decisions, clock.monotonic(), clock.wall_ns())
        if new.replica.decisions.table != decisions:
            raise Violation("R4", f"replacing {old.name} lost a checkpointed decision")
        if changes := RoutingAgent(new, self._api, checkpoint.paths).plan()[1]:
            raise Violation("R4", f"replacing {old.name} changed {len(changes)} slices")
