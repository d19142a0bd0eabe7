"""Decides which open connections a route closes, and after what delay.

A route only steers new connections. The connections to an endpoint that it turned off are closed:

- at once if a verdict of unreachability covers it, and the connections themselves are silent;
- after the service's delay, or else the drain's, if a drain, a weight or the policy turned it off,
  or its pod is not ready;
- without such a delay, after ``DEFAULT_DELAY`` if the route has left its whole cluster by itself.
  Those connections would not exist, or not work, without routing;
- at once if the service's single writer has moved to another cluster;
- otherwise never if its cluster is stale, or the pod is terminating or an unready member;
- never for packet loss, or while Kubernetes itself lists the endpoint.

Nothing is closed unless another usable endpoint serves the same port and address family. A last
resort is not usable. The exception is a database's member in an unreachable cluster, while another
member is reachable: clients try that one only once their connection has ended. A working connection
is not closed if its client could then be sent to an endpoint that fails probes.
"""

from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple

from clusters.model import Endpoint, Fallback, Port
from replicator.failover.routing.model import (
    HEALTHY,
    ClusterRoute,
    Condition,
    Inputs,
    Reason,
    Route,
    State,
)
from replicator.failover.routing.ranks import Rank, rank_of

DEFAULT_DELAY = 30.0
"""Seconds for the connections that no operator moved: a pod's default grace period."""
_UNATTENDED = frozenset({Reason.NOT_NEEDED, Reason.NOT_LISTED, Reason.NO_READY_ENDPOINTS})
"""Why a route leaves out a cluster without a fault of the path or an operator's decision."""
_DOUBTS = frozenset({Reason.PACKET_LOSS, Reason.NEVER_ANSWERED, Reason.STALE})
_DECISIONS = frozenset({Reason.DRAINED, Reason.ZERO_WEIGHT})


class Backend(NamedTuple):
    """An endpoint's address and one of its ports: a destination of client connections."""

    address: str
    port: Port

    @property
    def purpose(self) -> tuple[str, str, bool]:
        """What another backend must match to replace this one: port name, protocol, IPv6."""
        return self.port.name, self.port.protocol, ":" in self.address

    @property
    def socket(self) -> tuple[str, int | None, str]:
        """The address, port number and protocol, to recognize one destination in two clusters."""
        return self.address, self.port.port, self.port.protocol


class Stay(StrEnum):
    """Why open connections to an endpoint's port are not closed, as a sentence fragment."""

    IN_USE = "the route uses the endpoint"
    EXEMPT = "replicator.dev/close-connections-after is never or invalid"
    NO_DELAY = "no closing delay is set"
    NO_ALTERNATIVE = "no other usable endpoint exists"
    STALE = "the cluster is stale"
    NOT_READY = "the pod is not ready or is terminating"
    UNCERTAIN = "the evidence is not sufficient to close connections"
    PROTOCOL = "SCTP associations cannot be closed"


class Closing(NamedTuple):
    """A decision to close open connections to an endpoint's port, so that clients reconnect."""

    after: float
    """Seconds from the time at which the endpoint was turned off."""
    outage: bool = False
    """The backend is believed to be unreachable, which each node verifies."""
    narrow: bool = False
    """The evidence does not show a dark zone or cluster, so nodes test for longer."""
    drain_after: float | None = None
    """In an outage: the delay after which a drain or a new writer closes working connections."""

    @property
    def parts(self) -> tuple[Closing, ...]:
        """The separate close orders to send to nodes: this one, and a later one for a drain."""
        return (self,) if self.drain_after is None else (self, Closing(self.drain_after))


type Verdicts = dict[str, dict[Backend, Closing | Stay]]
"""By cluster."""


def backends_of(endpoint: Endpoint) -> Iterator[Backend]:
    """Yield an endpoint's address with each numbered port, as kube-proxy forwards to them."""
    return (Backend(endpoint.address, port) for port in endpoint.ports or () if port.port)


def usable_backends(inputs: Inputs, route: Route) -> set[Backend]:
    """Return the addresses and ports that clients can reconnect to if a connection is closed.

    Faulty or drained endpoints that get traffic only for lack of better ones are left out. Packet
    loss alone does not exclude an endpoint.
    """
    return {
        backend
        for name, part in route.clusters.items()
        if rank_of(inputs, name).rank <= Rank.DOUBTFUL
        if not inputs.conditions.get(name, HEALTHY).never_answered
        for endpoint in part.endpoints
        if endpoint.ready
        and not endpoint.terminating
        and endpoint.zone not in part.unreachable_zones
        if endpoint.node not in part.unreachable_nodes
        and endpoint.address not in part.unreachable_addresses
        for backend in backends_of(endpoint)
    }


def verdicts(inputs: Inputs, route: Route, usable: set[Backend]) -> Verdicts:
    """Decide for each endpoint and port of a route whether to close its open connections.

    ``usable`` is where clients can reconnect: the results of :func:`usable_backends` that are
    already written to EndpointSlices.
    """
    served = {backend.purpose for backend in usable}
    served_ports = {purpose[:2] for purpose in served}
    in_use = {
        backend.socket
        for part in route.clusters.values()
        for endpoint in part.endpoints
        if endpoint.ready
        for backend in backends_of(endpoint)
    }
    risky = _risky_purposes(inputs, route)
    by_cluster: Verdicts = {}
    for name, part in route.clusters.items():
        decided = by_cluster[name] = {}
        condition = inputs.conditions.get(name, HEALTHY)
        for routed, published in zip(part.endpoints, part.published, strict=True):
            planned = _planned_rule(inputs, route, name, published)
            is_listed = condition.always_listed and _is_proxied(part, published)
            is_lost = is_lost_member(inputs, route, name, published)
            for backend in backends_of(routed):
                is_risky = risky is None or backend.purpose in risky
                allowed = Stay.NO_ALTERNATIVE if is_risky and type(planned) is Closing else planned
                rule = _rule(inputs, condition, part, published, allowed)
                if is_lost and backend.port.protocol == "TCP":
                    decided[backend] = rule
                    continue
                if backend.socket in in_use or is_listed:
                    decided[backend] = Stay.IN_USE
                    continue
                may_switch = _may_switch_family(inputs, part, published, rule)
                other_family_serves = may_switch and backend.purpose[:2] in served_ports
                if backend.purpose in served or other_family_serves:
                    decided[backend] = _for_protocol(rule, backend, routed)
                else:
                    decided[backend] = Stay.NO_ALTERNATIVE
    return by_cluster


def _risky_purposes(inputs: Inputs, route: Route) -> set[tuple[str, str, bool]] | None:
    """Return the ports on which a reconnecting client could fail; None for all.

    Many Services declare a port on which nothing listens, which says nothing about the others.
    """
    if route.summary.still_listed:
        return None
    purposes = set[tuple[str, str, bool]]()
    for name in route.active:
        probed = inputs.probed(name)
        if probed.lossy or (probed.doubted and not probed.failing_ports):
            return None
        if probed.failing_ports:
            purposes.update(
                backend.purpose
                for endpoint in route.clusters[name].endpoints
                for backend in backends_of(endpoint)
                if (endpoint.family, backend.port.port) in probed.failing_ports
            )
    return purposes


def _is_proxied(part: ClusterRoute, published: Endpoint) -> bool:
    """Whether a Service proxy may still use a local pod that Kubernetes lists."""
    return published.ready or (published.terminating and part.reason is not Reason.NOT_WRITER)


def is_lost_member(inputs: Inputs, route: Route, cluster: str, endpoint: Endpoint) -> bool:
    """Whether a pod in an unreachable cluster keeps its DNS name, and another could replace it."""
    is_member = cluster in route.summary.lost_members and endpoint.hostname is not None
    return is_member and inputs.probed(cluster).unreachable


def _may_switch_family(
    inputs: Inputs, part: ClusterRoute, endpoint: Endpoint, rule: Closing | Stay
) -> bool:
    """Whether a Service's own IP family replaces an endpoint of the one that it lacks.

    The family alone is no reason to close a connection to a cluster in use.
    """
    if inputs.mixes_families or not inputs.families or endpoint.family in inputs.families:
        return False
    has_outage = isinstance(rule, Closing) and rule.outage
    return part.state is not State.ACTIVE or has_outage


def _rule(
    inputs: Inputs,
    condition: Condition,
    part: ClusterRoute,
    published: Endpoint,
    planned: Closing | Stay,
) -> Closing | Stay:
    """Decide whether and when to close TCP connections to an endpoint that gets no new ones.

    ``planned`` is the decision that applies if the endpoint is reachable.
    """
    if inputs.policy.keeps_connections:
        return Stay.EXEMPT
    rule = _ordinary_rule(condition, published, planned)
    if part.reason is not Reason.NOT_WRITER:
        return rule
    # Connections that work must end too: a stock Redis client would keep a read-only one for ever.
    if isinstance(rule, Closing) and rule.outage:
        return rule._replace(drain_after=0.0)
    return Closing(0.0)


def _ordinary_rule(
    condition: Condition, published: Endpoint, planned: Closing | Stay
) -> Closing | Stay:
    if condition.probed.unreachable or published.zone in condition.probed.unreachable_zones:
        return Closing(
            0.0, outage=True, narrow=condition.probed.responsive or condition.probed.lossy
        )
    if not (
        condition.probed.service_unreachable
        or published.node in condition.probed.unreachable_nodes
        or published.address in condition.probed.unreachable_addresses
    ):
        return planned
    # A policy may block only the agent, and a drain must still end the connections that work.
    drain = planned if condition.drained and isinstance(planned, Closing) else None
    # On a lossy path, chance alone can fail a few probes and silence a connection.
    if condition.probed.lossy:
        return drain or Stay.UNCERTAIN
    return Closing(0.0, outage=True, narrow=True, drain_after=drain.after if drain else None)


def _planned_rule(
    inputs: Inputs, route: Route, cluster: str, published: Endpoint
) -> Closing | Stay:
    part = route.clusters[cluster]
    condition = inputs.conditions.get(cluster, HEALTHY)
    if condition.stale:
        return Stay.STALE
    is_member = cluster in inputs.members and published.hostname is not None
    if published.terminating or (is_member and not published.ready):
        return Stay.NOT_READY
    is_unattended = _is_left_unattended(route, cluster)
    is_decided = condition.drained or part.reason is Reason.ZERO_WEIGHT
    if not (is_unattended or is_decided or part.state is State.ACTIVE):
        return Stay.STALE if condition.outdated else Stay.UNCERTAIN
    if (after := declared_delay(inputs, cluster)) is not None:
        return Closing(after)
    if is_unattended and not is_member:
        may_be_lost = all(inputs.conditions.get(name, HEALTHY).outdated for name in route.active)
        return Stay.NO_ALTERNATIVE if may_be_lost else Closing(DEFAULT_DELAY)
    return Stay.NO_DELAY if published.ready else Stay.NOT_READY


def declared_delay(inputs: Inputs, cluster: str) -> float | None:
    """Return the closing delay that the service has, or else the drain of this cluster."""
    if inputs.policy.close_after is not None:
        return inputs.policy.close_after
    condition = inputs.conditions.get(cluster, HEALTHY)
    return condition.close_after if condition.drained else None


def _is_left_unattended(route: Route, cluster: str) -> bool:
    """Whether a route leaves out a whole cluster, and neither for a decision nor for a fault."""
    part = route.clusters[cluster]
    if part.state is State.ACTIVE:
        return False
    # Neither is the cause if the policy would not need the cluster anyway.
    is_not_needed = part.reason in _DOUBTS | _DECISIONS and cluster not in route.summary.causes
    return is_not_needed or part.reason in _UNATTENDED


def _for_protocol(rule: Closing | Stay, backend: Backend, routed: Endpoint) -> Closing | Stay:
    """Adapt ``rule``, a decision about closing TCP connections, to a port's actual protocol.

    kube-proxy ends UDP flows to an unused endpoint by itself, unless the endpoint is listed as
    serving and terminating to act as a fallback.
    """
    if backend.port.protocol == "TCP":
        return rule
    if backend.port.protocol != "UDP":
        return Stay.PROTOCOL
    if not isinstance(routed, Fallback) or rule in {
        Stay.EXEMPT,
        Stay.UNCERTAIN,
        Stay.NO_ALTERNATIVE,
    }:
        return rule
    return Stay.NOT_READY if rule is Stay.NOT_READY else Closing(0.0)
