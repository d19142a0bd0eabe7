"""Compares the local endpoints that each pod may reach with the remote ones.

A pod is a client of a service port if its egress rules and the ingress rules of a local endpoint
both admit the connection. Policies add up, so any of the pod's egress rules may admit a remote
endpoint. Pods and policies repeat the same few rules, so each step is cached by rule.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache

from replicator.diagnosis.policies.destinations import Local, Remote, ServicePort
from replicator.diagnosis.policies.pods import Pod, PodIndex
from replicator.diagnosis.policies.rules import Address, IpBlock, Policy, Port, Rule

_Rules = frozenset[Rule]
_Sources = tuple[int, _Rules | None]
"""An IP version, and the ingress rules that admit a client; None if every client is admitted."""


@dataclass(frozen=True, slots=True, eq=False)
class Blocked:
    """The remote endpoints of a service port that a client cannot reach."""

    service: str
    endpoints: tuple[Remote, ...]


@dataclass(slots=True)
class Gap:
    """The client pods that one NetworkPolicy lets reach local endpoints, but not remote ones."""

    clients: set[Pod] = field(default_factory=set)
    blocked: set[Blocked] = field(default_factory=set)


def gaps(
    policies: Sequence[Policy], pods: PodIndex, ports: Iterable[ServicePort]
) -> dict[str, Gap]:
    """Return the clients and remote endpoints that each NetworkPolicy blocks, by its name."""
    evaluator, found = _Evaluator(policies, pods, ports), defaultdict[str, Gap](Gap)
    for policy, clients, blocked in evaluator.blocked():
        found[policy].clients |= clients
        found[policy].blocked |= blocked
    return dict(found)


class _Evaluator:
    def __init__(
        self, policies: Sequence[Policy], pods: PodIndex, ports: Iterable[ServicePort]
    ) -> None:
        self._policies, self._pods = policies, pods
        self._matching = cache(pods.matching)
        self._ingress: dict[Pod, list[Rule]] = {}
        for policy in policies:
            for pod in () if policy.ingress is None else pods.selected(policy.selects):
                self._ingress.setdefault(pod, []).extend(policy.ingress or ())
        self._served: dict[int, dict[Pod | None, list[tuple[ServicePort, Local]]]] = {4: {}, 6: {}}
        """The local endpoints by IP version and pod."""
        remote = set[Address]()
        for port in ports:
            remote.update(one.address for one in port.remote)
            for local in port.local:
                self._served[port.version].setdefault(local.pod, []).append((port, local))
        self._remote = sorted(remote)
        self._leads_out = cache(self._has_remote_address)
        self._sources = cache(self._admitting)
        self._admitted = cache(self._admitted_by)
        self._missing = cache(self._unreachable)
        self._cut_off = cache(self._cut_off_from)

    def blocked(self) -> Iterator[tuple[str, frozenset[Pod], frozenset[Blocked]]]:
        """Yield a policy's name, some of its pods, and what each of these cannot reach."""
        for selecting, pods in self._by_policies().items():
            policies = [self._policies[number] for number in selecting]
            rules = (rule for policy in policies for rule in policy.egress or ())
            outward = frozenset(
                rule
                for rule in rules
                if rule.has_every_peer or any(map(self._leads_out, rule.blocks))
            )
            by_version = {
                version: frozenset(pod for pod in pods if _may_use(pod, version))
                for version in self._served
            }
            for policy in policies:
                for rule in policy.egress or ():
                    for (version, ingress), blocked in self._cut_off(rule, outward):
                        clients = by_version[version]
                        if ingress is not None:
                            clients &= self._admitted(version, ingress)
                        if clients:
                            yield policy.name, clients, blocked

    def _has_remote_address(self, block: IpBlock) -> bool:
        return any(map(block.has, block.cidr.among(self._remote)))

    def _by_policies(self) -> dict[tuple[int, ...], list[Pod]]:
        """Group the pods by the positions of the egress policies that select them."""
        selecting = defaultdict[Pod, list[int]](list)
        for number, policy in enumerate(self._policies):
            for pod in () if policy.egress is None else self._pods.selected(policy.selects):
                selecting[pod].append(number)
        groups = defaultdict[tuple[int, ...], list[Pod]](list)
        for pod, numbers in selecting.items():
            if pod.name and not _is_agent(pod):
                groups[tuple(numbers)].append(pod)
        return groups

    def _cut_off_from(
        self, rule: Rule, outward: _Rules
    ) -> list[tuple[_Sources, frozenset[Blocked]]]:
        """Return the remote endpoints that are blocked, of the services that ``rule`` allows.

        ``rule`` is an egress rule that matches local endpoints. ``outward`` are the client's egress
        rules that can match remote addresses.
        """
        found = defaultdict[_Sources, set[Blocked]](set)
        for port, local in self._reached(rule):
            if blocked := self._missing(port, outward):
                found[port.version, self._sources(local.pod, local.port)].add(blocked)
        return [(sources, frozenset(blocked)) for sources, blocked in found.items()]

    def _reached(self, rule: Rule) -> Iterator[tuple[ServicePort, Local]]:
        for version, served in self._served.items():
            pods = self._matching(rule, version) if served else ()
            endpoints = [one for pod in pods for one in served.get(pod, ())]
            for port, host in served.get(None, ()):
                if host.address and rule.has_remote(host.address):
                    endpoints.append((port, host))
            yield from (one for one in endpoints if rule.has_port(one[1].port))

    def _unreachable(self, port: ServicePort, outward: _Rules) -> Blocked | None:
        missing, rules = [], dict[Port, list[Rule]]()
        for one in port.remote:
            if one.port not in rules:
                rules[one.port] = [rule for rule in outward if rule.has_port(one.port)]
            if not any(rule.has_remote(one.address) for rule in rules[one.port]):
                missing.append(one)
        return Blocked(port.service, tuple(missing)) if missing else None

    def _admitting(self, pod: Pod | None, port: Port) -> _Rules | None:
        """Return the ingress rules for a port of a local pod, or None if it is not isolated."""
        if pod is None or pod not in self._ingress:
            return None
        if not pod.name and not self._ingress[pod]:
            return None  # Under default deny, nobody writes rules for pods that run elsewhere.
        return frozenset(rule for rule in self._ingress[pod] if rule.has_port(port))

    def _admitted_by(self, version: int, rules: _Rules) -> frozenset[Pod]:
        sets = [self._matching(rule, version) for rule in rules]
        return sets[0] if len(sets) == 1 else frozenset[Pod]().union(*sets)


def _may_use(pod: Pod, version: int) -> bool:
    return not pod.addresses or any(address[0] == version for address in pod.addresses)


def _is_agent(pod: Pod) -> bool:
    """Whether a pod is a Replicator agent, which does not count as a client.

    Its own probes show what a policy keeps from it.
    """
    is_named = pod.labels.get("app.kubernetes.io/name") == "crdt-replicator"
    return is_named or pod.labels.get("replicator.dev/agent") == "true"
