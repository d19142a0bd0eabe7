"""Reads a cluster's pod and node addresses with the user's kubectl, for ``join`` and ``doctor``."""

import json
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network, ip_network

from replicator.cli.console.cluster_access import kubectl
from replicator.errors import UnreachableError
from replicator.formats import Json

Network = IPv4Network | IPv6Network
_ADDRESS_ANNOTATION = "replicator.dev/address"
_NODES = "/api/v1/nodes"
_PODS = "/api/v1/pods?limit=500"
"""A sample is enough to see which ranges the CNI uses."""
_BLOCK_BITS = 8


@dataclass(frozen=True, slots=True)
class AddressRanges:
    """The addresses that one cluster uses, as CIDR strings."""

    pod_cidrs: list[str] = field(default_factory=list)
    """The Nodes' podCIDRs, unless the pods show that the CNI ignores them."""
    pod_blocks: list[str] = field(default_factory=list)
    """Estimates: the block of 256 addresses around each pod outside :attr:`pod_cidrs`."""
    internal: list[str] = field(default_factory=list)
    """The node addresses that ``source.advertise: nodes`` publishes."""
    external: list[str] = field(default_factory=list)
    """The node addresses that ``source.advertise: nodes-external`` publishes."""
    unread: list[str] = field(default_factory=list)
    """Why Nodes or pods could not be listed."""


def read_ranges(context: str | None) -> AddressRanges:
    """Read as much as the user may list. A failed request is recorded, not raised."""
    unread: list[str] = []
    nodes = _list(context, _NODES, unread)
    pods = _list(context, _PODS, unread)
    specs = [node.get("spec", {}) for node in nodes]
    declared = networks(
        cidr for spec in specs for cidr in spec.get("podCIDRs") or [spec.get("podCIDR")]
    )
    addresses = networks(address for pod in pods for address in _pod_addresses(pod))
    outside = [address for address in addresses if not any(map(address.overlaps, declared))]
    # A CNI with its own IPAM leaves most pods outside; one stray pod does not show that.
    ignored = {
        version
        for version in (4, 6)
        if 2 * sum(address.version == version for address in outside)
        > sum(address.version == version for address in addresses)
    }
    estimated = {*outside, *(address for address in addresses if address.version in ignored)}
    return AddressRanges(
        [str(network) for network in declared if network.version not in ignored],
        sorted({str(network.supernet(_BLOCK_BITS)) for network in estimated}),
        [address for node in nodes for address in _node_addresses(node, "InternalIP")],
        [address for node in nodes for address in _node_addresses(node, "ExternalIP")],
        unread,
    )


def _list(context: str | None, path: str, unread: list[str]) -> list[Json]:
    try:
        text = kubectl(context, "get", "--raw", path, "--request-timeout=10s")
        return list(json.loads(text)["items"] or ())
    except UnreachableError as error:
        unread.append(error.message)
    except ValueError, KeyError, TypeError:
        unread.append(f"the response to {path} is not a list")
    return []


def _pod_addresses(pod: Json) -> list[str]:
    status = pod.get("status", {})
    if pod.get("spec", {}).get("hostNetwork") or status.get("phase") in {"Succeeded", "Failed"}:
        return []
    return [pod_ip.get("ip") for pod_ip in status.get("podIPs") or [{"ip": status.get("podIP")}]]


def _node_addresses(node: Json, kind: str) -> list[str]:
    annotations = node.get("metadata", {}).get("annotations") or {}
    override = networks(annotations.get(_ADDRESS_ANNOTATION, "").split(","))
    listed = node.get("status", {}).get("addresses") or ()
    own = networks(address.get("address") for address in listed if address.get("type") == kind)
    families = {network.version for network in override}
    chosen = [*override, *(network for network in own if network.version not in families)]
    return [str(network.network_address) for network in chosen]


def networks(texts: Iterable[str | None]) -> list[Network]:
    """Parse CIDRs and addresses, leaving out empty and invalid ones."""
    parsed = []
    for text in texts:
        with suppress(ValueError):
            parsed.append(ip_network((text or "").strip(), strict=False))
    return parsed


def overlaps(ours: Iterable[str], theirs: Iterable[str]) -> Iterator[str]:
    """Yield the addresses and CIDRs that both lists cover."""
    sides = [(network, 0) for network in networks(ours)] + [
        (network, 1) for network in networks(theirs)
    ]
    sides.sort(key=lambda pair: (pair[0].version, int(pair[0][0]), pair[0].prefixlen))
    # CIDRs nest or are disjoint, so only the widest open range of each side matters.
    widest: list[Network | None] = [None, None]
    for network, side in sides:
        same = widest[side]
        other = widest[1 - side]
        if other is not None and other.overlaps(network):
            yield str(network if network.num_addresses > 1 else network.network_address)
        if same is None or not same.overlaps(network):
            widest[side] = network
