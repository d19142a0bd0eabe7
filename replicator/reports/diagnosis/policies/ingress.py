"""Finds the ports of exported pods whose ingress rules admit no client of another cluster.

Selectors match only local pods, so a remote client needs an ``ipBlock`` or a rule without peers.
The endpoints that a cluster publishes stand for the addresses of its clients. But a CNI that
masquerades gives them their nodes' addresses, so an ``ipBlock`` counts only while that cluster's
probes do not fail.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import NamedTuple

from replicator.formats import Json
from replicator.reports.diagnosis.policies.audience import narrowed, separate_policy
from replicator.reports.diagnosis.policies.destinations import Destinations, ServicePort
from replicator.reports.diagnosis.policies.pods import Pod, PodIndex
from replicator.reports.diagnosis.policies.report import ClosedService, pod_names
from replicator.reports.diagnosis.policies.rules import (
    ALL_PORTS,
    Address,
    IpBlock,
    Policy,
    Port,
    Rule,
)
from replicator.reports.diagnosis.policies.suggestion import RuleWriter

_Source = tuple[str, int]
"""A remote cluster and an IP version."""


class Published(NamedTuple):
    """An endpoint that some cluster exports."""

    cluster: str
    service: str
    address: Address


@dataclass(slots=True)
class _Closed:
    """The pods and ports of one service that one policy closes, and to whom."""

    pods: set[Pod] = field(default_factory=set)
    ports: set[Port] = field(default_factory=set)
    sources: set[_Source] = field(default_factory=set)
    certain: bool = False


class IngressCheck:
    """Judges the ingress rules of one cluster."""

    def __init__(
        self,
        policies: Iterable[Policy],
        pods: PodIndex,
        remote: Sequence[Published],
        networks: Mapping[str, Sequence[str]],
        *,
        behind_node_ports: bool,
    ) -> None:
        """Behind node ports, clients arrive from nodes or a NAT, whose addresses are unknown."""
        self._pods = pods
        self._behind_node_ports = behind_node_ports
        self._isolating = defaultdict[Pod, list[Policy]](list)
        for policy in policies:
            if policy.ingress is not None:
                for pod in pods.selected(policy.selects):
                    self._isolating[pod].append(policy)
        self._addresses = defaultdict[_Source, list[Address]](list)
        for cluster, _, address in sorted(remote, key=lambda endpoint: endpoint.address):
            self._addresses[cluster, address[0]].append(address)
        self._exports = {(endpoint.cluster, endpoint.service) for endpoint in remote}
        self._writer = RuleWriter(
            ((endpoint.cluster, endpoint.address) for endpoint in remote), networks, pods
        )
        self._admitted = cache(self._sources_in)
        self._rule = cache(self._rule_for)

    def closed(
        self,
        ports: Iterable[ServicePort],
        destinations: Destinations,
        failing_from: Callable[[str], Sequence[str]],
    ) -> Iterator[ClosedService]:
        """Yield each service that remote clients cannot reach, with a policy that admits them.

        ``failing_from(service)`` returns the clusters whose probes of the local pods fail.
        """
        admitted_by_address: dict[str, Policy] = {}
        closed_services = defaultdict[tuple[str, Policy], _Closed](_Closed)
        for served, pod, port, rules in self._restricted(ports):
            if verdict := self._refused(served, rules):
                closed = closed_services[
                    served.service, next(iter(rules.values()), self._isolating[pod][0])
                ]
                closed.pods.add(pod)
                closed.ports.add(Port(port.protocol, port.number))
                closed.sources |= verdict.sources
                closed.certain |= verdict.certain
            elif rules and not any(rule.has_every_peer for rule in rules):
                by_address = (policy for rule, policy in rules.items() if rule.blocks)
                admitted_by_address[served.service] = next(by_address, self._isolating[pod][0])
        for (service, policy), closed in closed_services.items():
            yield self._row(service, policy, closed, destinations.selector(service))
            admitted_by_address.pop(service, None)
        for service, policy in admitted_by_address.items():
            if clusters := tuple(failing_from(service)):
                yield ClosedService(
                    policy.name, service, (), clusters, certain=False, probes_fail=True
                )

    def _restricted(
        self, ports: Iterable[ServicePort]
    ) -> list[tuple[ServicePort, Pod, Port, dict[Rule, Policy]]]:
        """Return the ports of isolated pods, each with the rules that open it.

        A port that is closed even to local clients has none, unless the service has no open port.
        """
        restrictions = [
            (served, pod, port, self._opening(pod, port))
            for served in ports
            for pod, _, port in served.local
            if pod is not None and pod in self._isolating
        ]
        opened = {served.service for served, _, _, rules in restrictions if rules}
        return [
            restriction
            for restriction in restrictions
            if restriction[-1] or restriction[0].service not in opened
        ]

    def _opening(self, pod: Pod, port: Port) -> dict[Rule, Policy]:
        return {
            rule: policy
            for policy in self._isolating[pod]
            for rule in policy.ingress or ()
            if port.number == ALL_PORTS or rule.has_port(port)
        }

    def _refused(self, served: ServicePort, rules: Mapping[Rule, Policy]) -> _Closed | None:
        """Return the clusters that ``rules`` refuse; None if they admit all that need a port."""
        if any(rule.has_every_peer for rule in rules):
            return None
        blocks = [b for rule in rules for b in rule.blocks if b.cidr.first[0] == served.version]
        known = {source for source in self._addresses if source[1] == served.version}
        # Such a block may be for remote nodes or a NAT.
        has_foreign = any(
            not self._admitted(block)
            and not any(map(block.has, self._pods.addresses_in(block.cidr)))
            for block in blocks
        )
        if (blocks and not known) or (has_foreign and self._behind_node_ports):
            return None
        refused = known.difference(*map(self._admitted, blocks))
        if refused != known:  # The author chose clusters, and the others may have no clients.
            refused = {source for source in refused if (source[0], served.service) in self._exports}
        return _Closed(sources=refused, certain=not has_foreign) if refused or not known else None

    def _sources_in(self, block: IpBlock) -> set[_Source]:
        return {
            source
            for source, addresses in self._addresses.items()
            if any(map(block.has, block.cidr.among(addresses)))
        }

    def _rule_for(self, sources: frozenset[_Source], ports: frozenset[Port]) -> Json:
        addresses = (
            (source[0], address) for source in sources for address in self._addresses[source]
        )
        return self._writer.ingress_rule(addresses, ports)

    def _row(
        self, service: str, policy: Policy, closed: _Closed, labels: Mapping[str, str]
    ) -> ClosedService:
        ports = [f"{port.number}/{port.protocol}" for port in sorted(closed.ports) if port.number]
        clusters = sorted({cluster for cluster, _ in closed.sources})
        row = ClosedService(policy.name, service, tuple(ports), tuple(clusters), closed.certain)
        if self._behind_node_ports or not clusters or not ports:
            return row
        selector, others = narrowed(policy, closed.pods, self._pods, labels)
        rule = self._rule(frozenset(closed.sources), frozenset(closed.ports))
        manifest = separate_policy(policy, selector, "ingress", rule)
        return row._replace(manifest=manifest, others=pod_names(others), other_count=len(others))
