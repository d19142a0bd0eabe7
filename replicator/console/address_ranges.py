"""Reads a cluster's pod and node addresses with the user's kubectl, for ``join`` and ``doctor``."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network, ip_network

from replicator.console.cluster_access import kubectl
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
    nodes, pods = _list(context, _NODES, unread), _list(context, _PODS, unread)
    specs = [node.get("spec", {}) for node in nodes]
    declared = networks(c for one in specs for c in one.get("podCIDRs") or [one.get("podCIDR")])
    addresses = networks(address for pod in pods for address in _pod_addresses(pod))
    outside = [one for one in addresses if not any(map(one.overlaps, declared))]
    # A CNI with its own IPAM leaves most pods outside; one stray pod does not show that.
    ignored = {
        version
        for version in (4, 6)
        if 2 * sum(one.version == version for one in outside)
        > sum(one.version == version for one in addresses)
    }
    estimated = {*outside, *(one for one in addresses if one.version in ignored)}
    return AddressRanges(
        [str(one) for one in declared if one.version not in ignored],
        sorted({str(one.supernet(_BLOCK_BITS)) for one in estimated}),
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
    except (ValueError, KeyError, TypeError):
        unread.append(f"the response to {path} is not a list")
    return []


def _pod_addresses(pod: Json) -> list[str]:
    status = pod.get("status", {})
    if pod.get("spec", {}).get("hostNetwork") or status.get("phase") in {"Succeeded", "Failed"}:
        return []
    return [one.get("ip") for one in status.get("podIPs") or [{"ip": status.get("podIP")}]]


def _node_addresses(node: Json, kind: str) -> list[str]:
    annotations = node.get("metadata", {}).get("annotations") or {}
    override = networks(annotations.get(_ADDRESS_ANNOTATION, "").split(","))
    listed = node.get("status", {}).get("addresses") or ()
    own = networks(one.get("address") for one in listed if one.get("type") == kind)
    families = {one.version for one in override}
    found = [*override, *(one for one in own if one.version not in families)]
    return [str(one.network_address) for one in found]


def networks(texts: Iterable[str | None]) -> list[Network]:
    """Parse CIDRs and addresses, leaving out empty and invalid ones."""
    found = []
    for text in texts:
        with suppress(ValueError):
            found.append(ip_network((text or "").strip(), strict=False))
    return found


def overlaps(ours: Iterable[str], theirs: Iterable[str]) -> Iterator[str]:
    """Yield the addresses and CIDRs that both lists cover."""
    sides = [(one, 0) for one in networks(ours)] + [(one, 1) for one in networks(theirs)]
    sides.sort(key=lambda pair: (pair[0].version, int(pair[0][0]), pair[0].prefixlen))
    # CIDRs nest or are disjoint, so only the widest open range of each side matters.
    widest: list[Network | None] = [None, None]
    for one, side in sides:
        same, other = widest[side], widest[1 - side]
        if other is not None and other.overlaps(one):
            yield str(one if one.num_addresses > 1 else one.network_address)
        if same is None or not same.overlaps(one):
            widest[side] = one
