"""Publishes node addresses and node ports in place of pod addresses (``source.advertise``).

Behind node ports, the agent cannot tell that two Services select the same pods, so one broken
application can supply both witnesses of a verdict. On overloaded nodes, a rollout can fail a single
connection.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from functools import partial
from heapq import heappop, heappush
from math import inf

from clusters.companion_marks import (
    Companion,
    Purpose,
    is_node_companion_name,
    node_companion_name,
)
from clusters.errors import ClusterError
from clusters.model import ChangeOp, LocalService, Manifest, Port, Remark, ServiceKey, SliceChange
from clusters.names import LABEL_PROXIED, text_of
from clusters.properties import PROBE
from clusters.runtime.clock import Clock, pop_due
from clusters.runtime.fairness import names_in_turns
from clusters.runtime.problem import Problem
from replicator.config.settings import Source
from replicator.dataplane.companions.handover import Handovers, handover_slices, is_handover
from replicator.dataplane.companions.index import ports_of
from replicator.dataplane.companions.known_ports import KnownPorts
from replicator.dataplane.companions.node_endpoints import SETTLE_SECONDS, NodeEndpoints
from replicator.dataplane.companions.nodes import ADDRESS, Nodes
from replicator.dataplane.companions.planner import (
    Template,
    node_change,
    node_ports,
    with_node_ports,
)
from replicator.dataplane.companions.retirement import Retirement
from replicator.dataplane.companions.sources import CompanionPlan, Sources, with_property
from replicator.dataplane.companions.transitions import (
    Closing,
    Step,
    is_closed,
    published_ports,
    steps,
)
from replicator.failover.checkpoint.keeper import Store
from replicator.failover.probing.ports import may_probe
from replicator.gossip.replication.replica import Replica
from replicator.units import listed

PORT_UNAVAILABLE = "node_port_unavailable"
_RECLAIM_SECONDS = 2.0
"""The API server frees a deleted Service's node ports only after it has announced the deletion."""
PUBLIC_CURE = (
    "block the node port range from the internet, then set source.public_nodes to firewalled"
)
_HEADLESS = Remark(
    "HeadlessNotExported",
    "Other clusters get no endpoints of this Service: it is headless, and its pods cannot be "
    "addressed through node ports. The members of a database need routes between the pods of "
    "all clusters, and source.advertise set to pods. Other clients can use a second Service that "
    "has a cluster IP.",
)
_NO_PORTS = Remark(
    "BackendWithoutPorts",
    "Other clusters get no endpoints of this Service: its backend has none of its ports, so it "
    "cannot have node ports. List the ports in the backend, with the same names and protocols.",
)


def _own_name(key: ServiceKey) -> ServiceKey:
    return ServiceKey(key.namespace, node_companion_name(key.name))


class NodePorts:
    """Plans the node companions and derives the endpoints that are published for them."""

    def __init__(
        self,
        settings: Source,
        sources: Sources,
        replica: Replica,
        clock: Clock,
        republish: Callable[[ServiceKey], None],
        *,
        store: Store | None,
    ) -> None:
        """``republish`` receives a service whose published state may have changed."""
        self.enabled = settings.advertise != "pods"
        self._firewalled = settings.public_nodes == "firewalled"
        self._sources = sources
        self._index = sources.index
        self._clock = clock
        self._republish = republish
        self.nodes = Nodes(external=settings.advertise == "nodes-external")
        self.known_ports = KnownPorts(clock, store)
        self.retirement = Retirement(replica)
        self.unneeded: set[ServiceKey] = set()
        """Services whose companions should retire but have not started to."""
        self._tracked: dict[ServiceKey, NodeEndpoints] = {}
        """By the companion's own name, because its slices can be listed first."""
        self._companion_of_slice: dict[ServiceKey, ServiceKey] = {}
        self._due: dict[ServiceKey, float] = {}
        self._reclaiming: dict[ServiceKey, float] = {}
        self._closing: dict[ServiceKey, Closing] = {}
        self._handovers = Handovers(self._wake_at)
        self._alarms: list[tuple[float, ServiceKey]] = []
        """A heap of the times at which to plan a companion again, with its own name."""

    @property
    def refuses_ports(self) -> bool:
        """Whether a public Node forbids opening more node ports."""
        return bool(self.nodes.public) and not self._firewalled

    def _observed(self, key: ServiceKey) -> Manifest | None:
        return next(iter(self._index.existing(Companion(key, Purpose.NODES)).values()), None)

    def _tracker(self, key: ServiceKey) -> NodeEndpoints | None:
        return self._tracked.get(_own_name(key))

    def _wake_at(self, companion: ServiceKey, at: float) -> None:
        heappush(self._alarms, (at, companion))

    # ---- inputs --------------------------------------------------------------------------------

    def slice_changed(self, named: ServiceKey, manifest: Manifest | None) -> None:
        """Follow an EndpointSlice of the cluster; None means that it was deleted."""
        service = None if manifest is None else text_of(manifest, "labels", LABEL_PROXIED)
        owner = None
        if service is not None and is_node_companion_name(service):
            owner = ServiceKey(named.namespace, service)
        if (former := self._companion_of_slice.pop(named, None)) not in {None, owner} and former:
            self._track(former, named.name, None)
        if owner is not None:
            self._companion_of_slice[named] = owner
            self._track(owner, named.name, manifest)

    def _track(self, companion: ServiceKey, name: str, manifest: Manifest | None) -> None:
        handover = manifest if manifest is not None and is_handover(manifest) else None
        self._handovers.slice_changed(companion, name, handover, self._clock.monotonic())
        tracker = self._tracked.get(companion)
        if tracker is None:
            tracker = self._tracked[companion] = NodeEndpoints(self.nodes.by_name)
        if tracker.slice_changed(name, None if handover else manifest):
            self._touch(companion)
        if not tracker.has_slices:
            del self._tracked[companion]

    def nodes_changed(self, names: Collection[str]) -> None:
        """Republish the services that have pods on these Nodes."""
        for companion, tracker in self._tracked.items():
            if tracker.nodes_changed(names):
                self._touch(companion)

    def _touch(self, companion: ServiceKey) -> None:
        if (owner := self._index.owners.get(companion)) is not None:
            self._republish(owner.service)

    def companion_changed(self, key: ServiceKey) -> None:
        """Remember a companion's node ports before anyone can delete it."""
        if self.enabled and node_ports(observed := self._observed(key)):
            self.known_ports.set(key, ports_of(observed or {}))
            self._reclaiming.pop(key, None)

    def review(self) -> None:
        """Republish the services whose new nodes have settled."""
        for key in pop_due(self._due, self._clock.monotonic()):
            self._republish(key)

    def pop_due(self) -> Iterator[Companion]:
        """Yield the companions that have a port to close or a handover slice to delete."""
        while self._alarms and self._alarms[0][0] <= self._clock.monotonic():
            if (owner := self._index.owners.get(heappop(self._alarms)[1])) is not None:
                yield owner

    # ---- publishing ----------------------------------------------------------------------------

    def published(self, local: LocalService, *, first: bool) -> LocalService:
        """Return an exported service with node endpoints. In the ``first`` state none settle."""
        key = local.key
        template = self._sources.template(local, Purpose.NODES)
        if template is not None and not template.pods.selector:
            return local
        tracker = self._tracker(key)
        if template is None or template.service.headless:
            return replace(local, endpoints=())
        pod_ports = [
            Port(port.name, port.target, port.protocol, port.app_protocol)
            for port in template.exported_ports
            if isinstance(port.target, int)
        ]
        pod_ports += [port for ports in (tracker.pod_ports if tracker else ()) for port in ports]
        # Importers cannot apply the rule, because they do not see the pod's port number.
        if any(port.protocol == "TCP" and not may_probe(port) for port in pod_ports):
            local = with_property(local, PROBE.name, value=False)
        if tracker is None:
            return replace(local, endpoints=())
        endpoints = tracker.endpoints(
            published_ports(template, self._observed(key)),
            self._clock.monotonic(),
            0.0 if first else SETTLE_SECONDS,
            families=template.pods.families,
            handed_over=self._handovers.nodes(_own_name(key)),
        )
        if tracker.due < inf:
            self._due[key] = tracker.due
        return replace(local, endpoints=endpoints)

    def is_awaited(self, key: ServiceKey) -> bool:
        """Whether a service has pods, and its companion is yet to be created or to get slices."""
        local = self._sources.local(key)
        if not local.endpoints or local.export is None:
            return False
        if self._observed(key) is not None:
            return self._tracker(key) is None and self._is_wanted(local)
        return bool(self.plan(key, None).changes)

    # ---- planning ------------------------------------------------------------------------------

    def _is_wanted(self, local: LocalService) -> bool:
        if not self.enabled or local.export is None or local.key not in self._index.shapes:
            return False
        template = self._sources.template(local, Purpose.NODES)
        # A backend that is being recreated must not cost the service its node ports.
        return template is None or bool(template.pods.selector and not template.service.headless)

    def plan(self, key: ServiceKey, error: ClusterError | None) -> CompanionPlan:
        """Plan the node companion of a service. ``error`` is why its last write failed."""
        changes, warnings = self._plan_service(key, error)
        closed = (observed := self._observed(key)) is not None and is_closed(observed)
        expired = self._handovers.expired(
            _own_name(key), inf if closed else self._clock.monotonic()
        )
        return CompanionPlan([*changes, *expired], warnings)

    def _plan_service(self, key: ServiceKey, error: ClusterError | None) -> CompanionPlan:
        local = self._sources.local(key)
        observed = self._observed(key)
        template = self._sources.template(local, Purpose.NODES)
        self.unneeded.discard(key)
        if not self._is_wanted(local):
            exported = self.enabled and local.export is not None
            headless = (
                exported and template and template.service.headless and template.pods.selector
            )
            return CompanionPlan(self._retire(key, observed), [_HEADLESS] if headless else [])
        self.retirement.cancel(key)
        if template is None or template.service.deleting:
            return CompanionPlan()
        companion = Companion(key, Purpose.NODES)
        name = node_companion_name(key.name)
        if self._sources.is_taken(companion, name):
            message = f"Other clusters get no endpoints of this Service: Service {name}, which "
            message += "Replicator does not manage, has the name of its companion. Delete it."
            return CompanionPlan((), [Remark("CompanionNameTaken", message)])
        planned = self._steps(key, template, observed, error)
        allowed = [step for step in planned if not (step.opens and self.refuses_ports)]
        warnings = [] if template.exported_ports else [_NO_PORTS]
        if allowed != planned:
            message = "Node ports are not opened for this Service, because Nodes have public "
            message += f"addresses: {self._public_nodes()}. To continue, {PUBLIC_CURE}."
            warnings.append(Remark("PublicNodes", message, topic="nodes"))
        changes = (
            node_change(companion, name, step.template, step.ports, observed) for step in allowed
        )
        change = next(filter(None, changes), None)
        return CompanionPlan([*self._handover(key, change), change] if change else [], warnings)

    def _handover(self, key: ServiceKey, change: SliceChange) -> Iterator[SliceChange]:
        observed = self._observed(key)
        tracker = self._tracker(key)
        if observed and tracker and self._sources.writes_slices:
            slices = (forwarded for _, forwarded in sorted(tracker.forwarded.items()))
            needed = handover_slices(observed, change.manifest, slices)
            yield from self._handovers.prepare(_own_name(key), needed, self._clock.monotonic())

    def _retire(self, key: ServiceKey, observed: Manifest | None) -> list[SliceChange]:
        """Keep a companion, or the record of its ports, until no other cluster uses them.

        Kubernetes deletes a companion with its Service, which may be created again.
        """
        self._reclaiming.pop(key, None)
        self._closing.pop(key, None)
        if observed is not None and not self._sources.may_delete(observed):
            observed = None
        if (observed or self.known_ports.get(key)) and not self.retirement.is_released(key):
            self.unneeded.add(key)
        elif observed is not None:
            return [SliceChange(ChangeOp.DELETE, observed)]
        else:
            self.retirement.cancel(key)
            self.known_ports.set(key, ())
        return []

    def _steps(
        self,
        key: ServiceKey,
        template: Template,
        observed: Manifest | None,
        error: ClusterError | None,
    ) -> list[Step]:
        """Return the states that the companion has yet to reach, or is in, in order."""
        now = self._clock.monotonic()
        closing = self._closing.pop(key, None) or Closing(partial(self._wake_at, _own_name(key)))
        if observed is not None and node_ports(observed):
            planned = list(steps(template, observed, closing, now))
            if closing:
                self._closing[key] = closing
            return planned
        taken = error is not None and error.code == PORT_UNAVAILABLE
        if taken and now - self._reclaiming.setdefault(key, now) >= _RECLAIM_SECONDS:
            self.known_ports.set(key, ())
        ports = with_node_ports(template.exported_ports, self.known_ports.get(key))
        # The former ports come back first, because a new one may be refused.
        ports = [port for port in ports if port.node_port] or ports
        return [Step(template, ports, opens=True)] if ports else []

    def is_reclaiming(self, companion: Companion, error: ClusterError) -> bool:
        """Whether ``error`` only says that the former node ports are taken; others will do."""
        key = companion.service
        lost = not node_ports(self._observed(key)) and self.known_ports.get(key)
        return error.code == PORT_UNAVAILABLE and bool(lost)

    def _public_nodes(self) -> str:
        return listed(
            [f"{name} ({address})" for name, address in sorted(self.nodes.public.items())]
        )

    # ---- reporting -----------------------------------------------------------------------------

    def notes(self, key: ServiceKey) -> Iterator[str]:
        """Describe a service's node companion for ``explain``."""
        if (observed := self._observed(key)) is None:
            return
        name = observed["metadata"]["name"]
        ports = [
            f"{port.name} {port.port}/{port.protocol}".strip()
            for port in node_ports(observed).values()
        ]
        if self._is_wanted(self._sources.local(key)):
            shown = listed(ports)
            yield f"other clusters reach it through the node ports of Service {name}: {shown}"
        else:
            yield f"Service {name} is deleted once all clusters have stopped using its node ports"

    def problems(self) -> Iterator[Problem]:
        """Yield the problems that concern the whole cluster."""
        if self.refuses_ports:
            message = f"Nodes have public addresses: {self._public_nodes()}; no node port is "
            message += "opened, and existing ones may be reachable from the internet"
            yield Problem("public_nodes", message, PUBLIC_CURE)
        for name, family in sorted(
            set().union(*(tracker.unplaced for tracker in self._tracked.values()))
        ):
            fault = self.nodes.by_name[name].fault
            fault = fault or f"it has no {family} address; add one to its annotation {ADDRESS}"
            why, _, cure = fault.rpartition("; ")
            message = f"the {family} pods of Node {name} are not exported: {why}"
            yield Problem("node_without_address", message, cure, nodes=(name,))
        services, clusters = self.retirement.overdue(self._clock.monotonic())
        if services := [key for key in services if self._observed(key)]:
            message = (
                f"the unused node ports of {listed(names_in_turns(services))} stay open until "
            )
            message += f"{listed(clusters) or 'every cluster'} has acknowledged the change"
            cure = "reconnect that cluster; only if it will never return, "
            cure += "run `replicator forget CLUSTER`"
            yield Problem("companions_retained", message, cure, clusters=tuple(clusters))
        if (error := self.known_ports.error) is not None:
            yield Problem(
                "node_ports_not_saved", f"cannot store the node ports: {error.message}", error.cure
            )
