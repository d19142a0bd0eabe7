"""Compares the local endpoints that each pod may reach with the remote ones.

A pod is a client of a service port if its egress rules and the ingress rules of a local endpoint
both admit the connection. Policies add up, so any of the pod's egress rules may admit a remote
endpoint. Pods and policies repeat the same few rules, so each step is cached by rule.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from typing import NamedTuple

from replicator.reports.diagnosis.policies.destinations import Local, Remote, ServicePort
from replicator.reports.diagnosis.policies.pods import Pod, PodIndex
from replicator.reports.diagnosis.policies.rules import ALL_PORTS, IpBlock, Policy, Port, Rule

_Rules = frozenset[Rule]
type _Endpoint = tuple[ServicePort, Local]
_Sources = tuple[int, _Rules | None]
"""An IP version, and the ingress rules that admit a client; None if every client is admitted."""


@dataclass(frozen=True, slots=True, eq=False)
class Blocked:
    """The remote endpoints of a service port that NetworkPolicies keep a client pod from."""

    service: str
    endpoints: tuple[Remote, ...]
    clusters: frozenset[str]
    in_use: bool


class Gap(NamedTuple):
    """Client pods that one NetworkPolicy lets reach local endpoints, but not remote ones."""

    policy: str
    certain: bool
    """False if that depends on the labels or ports of local pods that do not exist now."""
    clients: frozenset[Pod]
    blocked: frozenset[Blocked]


def gaps(policies: Sequence[Policy], pods: PodIndex, ports: Sequence[ServicePort]) -> list[Gap]:
    """Return what each NetworkPolicy blocks.

    Clients share a gap only if they need the same endpoints, so that its fix gives none of them
    the access of another.
    """
    needs = defaultdict[tuple[str, bool, frozenset[Pod]], set[Blocked]](set)
    for gap in _Evaluator(policies, pods, ports).blocked():
        needs[gap.policy, gap.certain, gap.clients] |= gap.blocked
    sharing = defaultdict[tuple[str, bool, frozenset[Blocked]], set[Pod]](set)
    split = cache(_split_off_portless)
    for (policy, certain, clients), blocked in needs.items():
        for part in filter(None, split(frozenset(blocked))):
            sharing[policy, certain, part] |= clients
    return [
        Gap(policy, certain, frozenset(clients), part)
        for (policy, certain, part), clients in sharing.items()
    ]


def _split_off_portless(blocked: frozenset[Blocked]) -> tuple[frozenset[Blocked], ...]:
    """Keep a Service without ports from removing the ports from the other services' rule."""
    portless = frozenset(
        access for access in blocked if access.endpoints[0].port.number == ALL_PORTS
    )
    return blocked - portless, portless


def _without_repeats(all_gaps: list[Gap]) -> Iterator[Gap]:
    """Remove from the uncertain gaps what the certain ones already contain."""
    certain = [gap for gap in all_gaps if gap.certain]
    yield from certain
    for gap in (gap for gap in all_gaps if not gap.certain):
        repeated = set[Blocked]().union(*(gap.blocked & other.blocked for other in certain))
        yield gap._replace(blocked=gap.blocked - repeated)
        for access in repeated:
            known = (other.clients for other in certain if access in other.blocked)
            if clients := gap.clients.difference(*known):
                yield gap._replace(clients=clients, blocked=frozenset([access]))


class _Evaluator:
    def __init__(
        self, policies: Sequence[Policy], pods: PodIndex, ports: Sequence[ServicePort]
    ) -> None:
        self._policies = policies
        self._pods = pods
        self._matching = cache(pods.matching)
        self._ingress: dict[Pod, list[Rule]] = {}
        for policy in policies:
            if policy.ingress is not None:
                for pod in pods.selected(policy.selects):
                    self._ingress.setdefault(pod, []).extend(policy.ingress or ())
        self._served: dict[tuple[int, Port], dict[Pod | None, list[_Endpoint]]] = {}
        """The local endpoints by IP version and port, and then by pod."""
        for port in ports:
            for local in port.local:
                by_pod = self._served.setdefault((port.version, local.port), {})
                by_pod.setdefault(local.pod, []).append((port, local))
        self._remote = sorted({endpoint.address for port in ports for endpoint in port.remote})
        self._leads_out = cache(self._has_remote_address)
        self._sources = cache(self._admitting)
        self._admitted = cache(self._admitted_by)
        self._missing = cache(self._unreachable)
        self._opening = cache(_rules_with_port)
        self._leaving = cache(_rules_with_remote_port)
        self._cut_off = cache(self._cut_off_from)

    def blocked(self) -> Iterator[Gap]:
        """Yield the gaps of each egress rule, which may overlap."""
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
                for version in (4, 6)
            }
            all_gaps = []
            for policy in policies:
                for rule in policy.egress or ():
                    for (version, ingress), certain, blocked in self._cut_off(rule, outward):
                        clients = by_version[version]
                        if ingress is not None:
                            clients &= self._admitted(version, ingress)
                        if clients:
                            all_gaps.append(Gap(policy.name, certain, clients, blocked))
            yield from _without_repeats(all_gaps)

    def _has_remote_address(self, block: IpBlock) -> bool:
        return any(map(block.has, block.cidr.among(self._remote)))

    def _by_policies(self) -> dict[tuple[int, ...], list[Pod]]:
        """Group the pods by the positions of the egress policies that select them."""
        selecting = defaultdict[Pod, list[int]](list)
        for number, policy in enumerate(self._policies):
            if policy.egress is not None:
                for pod in self._pods.selected(policy.selects):
                    selecting[pod].append(number)
        groups = defaultdict[tuple[int, ...], list[Pod]](list)
        for pod, numbers in selecting.items():
            if pod.name and not _is_agent(pod):
                groups[tuple(numbers)].append(pod)
        return groups

    def _cut_off_from(
        self, rule: Rule, outward: _Rules
    ) -> list[tuple[_Sources, bool, frozenset[Blocked]]]:
        """Return the remote endpoints that are blocked, of the services that ``rule`` allows.

        ``rule`` is an egress rule that matches local endpoints. ``outward`` are the client's egress
        rules that can match remote addresses.
        """
        known, guessed = (defaultdict[_Sources, set[Blocked]](set) for _ in range(2))
        for port, local in self._reached(rule):
            if blocked := self._missing(port, outward):
                blocked_by_sources = guessed if local.pod and local.pod.extends else known
                blocked_by_sources[port.version, self._sources(local.pod, local.port)].add(blocked)
        return [
            *((sources, True, frozenset(accesses)) for sources, accesses in known.items()),
            *((key, False, frozenset(accesses - known[key])) for key, accesses in guessed.items()),
        ]

    def _reached(self, rule: Rule) -> Iterator[_Endpoint]:
        for (version, port), served in self._served.items():
            if not rule.has_port(port):
                continue
            pods = self._matching(rule, version)
            for pod in pods if len(pods) < len(served) else pods & served.keys():
                yield from served.get(pod, ())
            for service_port, host in served.get(None, ()):
                if host.address and rule.has_remote(host.address):
                    yield service_port, host

    def _unreachable(self, port: ServicePort, outward: _Rules) -> Blocked | None:
        missing = []
        for endpoint in port.remote:
            for rule in self._leaving(outward, endpoint.port):
                if rule.has_remote(endpoint.address):
                    break
            else:
                missing.append(endpoint)
        if not missing:
            return None
        clusters = frozenset(endpoint.cluster for endpoint in missing)
        return Blocked(
            port.service, tuple(missing), clusters, any(endpoint.in_use for endpoint in missing)
        )

    def _admitting(self, pod: Pod | None, port: Port) -> _Rules | None:
        """Return the ingress rules for a local pod's port; None if no policy restricts ingress."""
        if pod is None or pod not in self._ingress:
            return None
        if not pod.name and not self._ingress.get(pod.extends or pod):
            return None  # Under default deny, nobody writes rules for pods that run elsewhere.
        return self._opening(frozenset(self._ingress[pod]), port)

    def _admitted_by(self, version: int, rules: _Rules) -> frozenset[Pod]:
        sets = [self._matching(rule, version) for rule in rules]
        return sets[0] if len(sets) == 1 else frozenset[Pod]().union(*sets)


def _rules_with_port(rules: _Rules, port: Port) -> _Rules:
    return frozenset(rule for rule in rules if rule.has_port(port))


def _rules_with_remote_port(rules: _Rules, port: Port) -> _Rules:
    return frozenset(rule for rule in rules if rule.has_remote_port(port))


def _may_use(pod: Pod, version: int) -> bool:
    return not pod.addresses or any(address[0] == version for address in pod.addresses)


def _is_agent(pod: Pod) -> bool:
    """Whether a pod is a Replicator agent, which the NetworkPolicy check ignores as a client.

    The agent's own probes already show which endpoints a policy keeps it from reaching.
    """
    is_named = pod.labels.get("app.kubernetes.io/name") == "crdt-replicator"
    return is_named or pod.labels.get("replicator.dev/agent") == "true"
