"""Parses NetworkPolicies (networking.k8s.io/v1) into values that are equal if they act alike."""

from bisect import bisect_left, bisect_right
from functools import cache
from ipaddress import ip_network
from typing import NamedTuple

from replicator.formats import Json

Address = tuple[int, int]
"""The IP version, and the address as a number."""
NAME_LABEL = "kubernetes.io/metadata.name"
"""The label that the API server gives each namespace."""
ALL_PORTS = 0
"""The port number of an endpoint that declares no port."""
NODE_PORTS = range(30000, 32768)
"""The API server's default range."""
_MAX_PORT = 65535
_DNS_PORT = 53


class Requirement(NamedTuple):
    """One condition of a label selector. Without ``values``, the label only has to exist."""

    key: str
    values: frozenset[str] | None
    negated: bool = False


type Selector = frozenset[Requirement]
"""An empty selector matches everything."""


class PodPeer(NamedTuple):
    """A NetworkPolicy peer that selects local pods. ``namespaces`` is a selector or a name."""

    namespaces: Selector | str
    pods: Selector


class IpRange(NamedTuple):
    """The first and last address of a CIDR."""

    first: Address
    last: Address

    @classmethod
    @cache
    def of(cls, cidr: str) -> IpRange:
        """Parse a CIDR, ignoring host bits. Raises ValueError if it is invalid."""
        network = ip_network(cidr, strict=False)
        first = int(network.network_address)
        last = first + (1 << network.max_prefixlen - network.prefixlen) - 1
        return cls((network.version, first), (network.version, last))

    def has(self, address: Address) -> bool:
        """Whether the range contains an address."""
        return self.first <= address <= self.last

    def among(self, ordered: list[Address]) -> list[Address]:
        """Return the addresses of a sorted list that the range contains."""
        return ordered[bisect_left(ordered, self.first) : bisect_right(ordered, self.last)]


class IpBlock(NamedTuple):
    """A CIDR without the ranges in its ``except`` list."""

    cidr: IpRange
    exceptions: tuple[IpRange, ...]

    def has(self, address: Address) -> bool:
        """Whether the block contains an address."""
        if not self.cidr.has(address):
            return False
        return not self.exceptions or not any(
            exception.has(address) for exception in self.exceptions
        )


class PortRange(NamedTuple):
    """An entry of a NetworkPolicy rule's ``ports``: a named port, or a range of numbers."""

    protocol: str
    first: int
    last: int
    name: str = ""

    def has(self, port: Port) -> bool:
        """Whether the entry matches a port, or could match what is unknown about it."""
        if self.protocol != port.protocol:
            return False
        if self.name:
            return port.any_name or self.name in port.names
        return self.first <= port.number <= self.last or (port.any_number and not self.is_dns)

    @property
    def is_dns(self) -> bool:
        """Whether the entry is for DNS, which most egress policies allow to any address."""
        return self.first == self.last == _DNS_PORT


class Port(NamedTuple):
    """A destination port, with the names that the local pod's containers give it."""

    protocol: str
    number: int
    names: frozenset[str] = frozenset()
    any_name: bool = False
    any_number: bool = False
    """The name or the number is unknown, because no local pod exists."""


class Rule(NamedTuple):
    """An ingress or egress rule. An empty list of peers or ports matches all of them."""

    pods: tuple[PodPeer, ...]
    blocks: tuple[IpBlock, ...]
    ports: tuple[PortRange, ...]

    @property
    def has_every_peer(self) -> bool:
        """Whether the rule lists no peers, and so matches any address."""
        return not self.pods and not self.blocks

    def has_port(self, port: Port) -> bool:
        """Whether the rule matches a destination port."""
        return not self.ports or any(allowed.has(port) for allowed in self.ports)

    def has_remote_port(self, port: Port) -> bool:
        """Whether the rule matches a remote port. A Service without ports may use any number."""
        if port.number == ALL_PORTS and self.ports:
            return any(not allowed.name and not allowed.is_dns for allowed in self.ports)
        return self.has_port(port)

    def has_remote(self, address: Address) -> bool:
        """Whether the rule matches an address in another cluster. Pod selectors never do."""
        return self.has_every_peer or any(block.has(address) for block in self.blocks)


class Policy(NamedTuple):
    """A parsed NetworkPolicy. ``ingress`` or ``egress`` is None if it is not restricted."""

    name: str
    """``NAMESPACE/NAME``."""
    selects: PodPeer
    ingress: tuple[Rule, ...] | None
    egress: tuple[Rule, ...] | None

    def namespace_labels(self) -> set[str]:
        """Return the keys of the namespace labels that the rules look at."""
        rules = (*(self.ingress or ()), *(self.egress or ()))
        selectors = (peer.namespaces for rule in rules for peer in rule.pods)
        return {
            requirement.key
            for selector in selectors
            if not isinstance(selector, str)
            for requirement in selector
        }


def policy_of(manifest: Json) -> Policy:
    """Parse a NetworkPolicy. Raises ValueError, LookupError or TypeError if it is malformed."""
    namespace = manifest["metadata"]["namespace"]
    spec = manifest.get("spec") or {}
    types = spec.get("policyTypes") or ["Ingress", *(["Egress"] if spec.get("egress") else [])]
    ingress = tuple(_rule(rule, "from", namespace) for rule in spec.get("ingress") or ())
    egress = tuple(_rule(rule, "to", namespace) for rule in spec.get("egress") or ())
    return Policy(
        f"{namespace}/{manifest['metadata']['name']}",
        PodPeer(namespace, _selector(spec.get("podSelector") or {})),
        ingress if "Ingress" in types else None,
        egress if "Egress" in types else None,
    )


def _rule(rule: Json, direction: str, namespace: str) -> Rule:
    peers = rule.get(direction) or ()
    return Rule(
        tuple(_pod_peer(peer, namespace) for peer in peers if not peer.get("ipBlock")),
        tuple(_block(peer["ipBlock"]) for peer in peers if peer.get("ipBlock")),
        tuple(map(_port_range, rule.get("ports") or ())),
    )


def _pod_peer(peer: Json, namespace: str) -> PodPeer:
    namespaces = peer.get("namespaceSelector")
    return PodPeer(
        namespace if namespaces is None else _selector(namespaces),
        _selector(peer.get("podSelector") or {}),
    )


def _block(block: Json) -> IpBlock:
    return IpBlock(IpRange.of(block["cidr"]), tuple(map(IpRange.of, block.get("except") or ())))


def _port_range(entry: Json) -> PortRange:
    protocol = entry.get("protocol") or "TCP"
    port = entry.get("port")
    if port is None:
        return PortRange(protocol, ALL_PORTS, _MAX_PORT)
    if isinstance(port, str):
        return PortRange(protocol, 0, 0, port)
    return PortRange(protocol, port, entry.get("endPort") or port)


def _selector(selector: Json) -> Selector:
    labels = (selector.get("matchLabels") or {}).items()
    requirements = [Requirement(key, frozenset([value])) for key, value in labels]
    for expression in selector.get("matchExpressions") or ():
        operator = expression["operator"]
        values = frozenset(expression["values"]) if operator in {"In", "NotIn"} else None
        requirements.append(
            Requirement(expression["key"], values, operator in {"NotIn", "DoesNotExist"})
        )
    return frozenset(requirements)
