"""Writes the rules that admit the addresses of other clusters."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache
from ipaddress import IPv4Address, IPv4Network, IPv6Network

from replicator.formats import Json
from replicator.reports.diagnosis.policies.blocking import Blocked
from replicator.reports.diagnosis.policies.pods import PodIndex
from replicator.reports.diagnosis.policies.rules import (
    ALL_PORTS,
    NODE_PORTS,
    Address,
    IpRange,
    Port,
)

_NARROWEST = {4: 8, 6: 64}
"""By IP version: the host bits of a node's usual pod CIDR, in which a replaced pod stays."""
_WIDEST = {4: 16, 6: 80}
"""By IP version: the host bits of a cluster's usual pod CIDR."""
_MAX_LISTED_PORTS = 16
_IPV4 = 4


class RuleWriter:
    """Builds the NetworkPolicy rule that would admit blocked remote endpoints or clients.

    It widens addresses to CIDRs, so that the rule outlasts the remote pods that run now.
    """

    def __init__(
        self,
        endpoints: Iterable[tuple[str, Address]],
        networks: Mapping[str, Sequence[str]],
        local: PodIndex,
    ) -> None:
        """Learn each cluster's CIDRs from all remote endpoints and the ``networks`` setting."""
        self._declared = {name: list(map(IpRange.of, cidrs)) for name, cidrs in networks.items()}
        self._neighbours = defaultdict[tuple[str, int, int], list[int]](list)
        for cluster, (version, number) in endpoints:
            self._neighbours[cluster, version, number >> _WIDEST[version]].append(number)
        self._bits = cache(self._common_bits)
        self._needs = cache(self._ranges_and_ports)
        self._is_local = cache(lambda cidr: bool(local.addresses_in(cidr)))

    def rule(self, blocked: Iterable[Blocked]) -> Json:
        """Return an entry for a NetworkPolicy's ``spec.egress`` that admits these endpoints."""
        ranges = set[IpRange]()
        ports = set[Port]()
        for more_ranges, more_ports in map(self._needs, blocked):
            ranges |= more_ranges
            ports |= more_ports
        return _rule("to", ranges, ports)

    def ingress_rule(self, sources: Iterable[tuple[str, Address]], ports: Collection[Port]) -> Json:
        """Return an entry for ``spec.ingress`` that admits these addresses of other clusters."""
        return _rule("from", {self._range_around(*source) for source in sources}, ports)

    def _ranges_and_ports(self, blocked: Blocked) -> tuple[set[IpRange], set[Port]]:
        endpoints = blocked.endpoints
        ranges = {self._range_around(endpoint.cluster, endpoint.address) for endpoint in endpoints}
        return ranges, {endpoint.port for endpoint in endpoints}

    def _range_around(self, cluster: str, address: Address) -> IpRange:
        """Return the CIDR to allow for a remote address: one from ``networks``, or an estimate.

        The CIDR is chosen to contain no local pod.
        """
        for declared in self._declared.get(cluster, ()):
            if declared.has(address) and not self._is_local(declared):
                return declared
        version, number = address
        bits = self._bits(cluster, version, number >> _WIDEST[version])
        while self._is_local(around := _around(address, bits)) and bits:
            bits -= 1
        return around

    def _common_bits(self, cluster: str, version: int, prefix: int) -> int:
        numbers = self._neighbours[cluster, version, prefix]
        if version == _IPV4 and IPv4Address(numbers[0]).is_global:
            return 0  # The neighbours of a public node belong to strangers.
        return max(_NARROWEST[version], (min(numbers) ^ max(numbers)).bit_length())


def _rule(direction: str, ranges: Iterable[IpRange], ports: Collection[Port]) -> Json:
    rule: Json = {direction: [{"ipBlock": {"cidr": cidr}} for cidr in _outermost(ranges)]}
    if all(port.number != ALL_PORTS for port in ports):
        rule["ports"] = list(_port_entries(ports))
    return rule


def _around(address: Address, host_bits: int) -> IpRange:
    version, number = address
    first = number >> host_bits << host_bits
    return IpRange((version, first), (version, first + (1 << host_bits) - 1))


def _outermost(ranges: Iterable[IpRange]) -> Iterator[str]:
    """Yield the CIDRs that no other one contains."""
    end: Address = (0, 0)
    for (version, first), last in sorted(
        ranges, key=lambda ip_range: (ip_range.first, -ip_range.last[1])
    ):
        if last > end:
            end = last
            host_bits = (last[1] - first).bit_length()
            if version == _IPV4:
                yield str(IPv4Network((first, 32 - host_bits)))
            else:
                yield str(IPv6Network((first, 128 - host_bits)))


def _port_entries(ports: Collection[Port]) -> Iterator[Json]:
    """List the ports of each protocol. Only a long list of node ports becomes a range."""
    for protocol in sorted({port.protocol for port in ports}):
        numbers = {port.number for port in ports if port.protocol == protocol}
        of_nodes = {number for number in numbers if number in NODE_PORTS}
        if len(of_nodes) > _MAX_LISTED_PORTS:
            yield {"protocol": protocol, "port": min(of_nodes), "endPort": max(of_nodes)}
            numbers -= of_nodes
        yield from ({"protocol": protocol, "port": number} for number in sorted(numbers))
