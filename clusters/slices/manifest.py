"""Renders the manifest of a managed EndpointSlice.

Updates preserve the labels and annotations of other controllers.

Source: discovery.k8s.io/v1 and its validation in the API server.

Every slice has the label ``kubernetes.io/service-name``. CoreDNS builds a PTR record from each
slice that lists an address, and sends no reply if one of them lacks the label. The label of an
import or a target directory names the derived Service. The exported Service's own name would let a
remote ``db-0`` take the local pod's name.

Routing clears both ``ready`` and ``serving``, because some proxies read only ``serving``.
kube-proxy keeps one arbitrary entry per address and port, so a turned-off copy of an address that
is in use moves from ``endpoints`` to the ``replicator.dev/omitted`` annotation. So do the endpoints
of a forbidden cluster, unready ones too, because Envoy's panic mode ignores conditions. A slice
records at most 250 addresses there, to stay within the size limit for annotations.

A Service proxy can keep a UDP flow on any listed backend, and reset the TCP connections of one that
is no longer listed. A slice with both protocols therefore keeps its addresses while none is in use,
and moves only its UDP ports to an annotation. Separate slices for UDP would do that too, but Cilium
loses a backend that passes from one slice to another, as it would in an upgrade and a rollback.
"""

import re
from collections.abc import Iterable
from dataclasses import field, replace
from operator import attrgetter
from typing import Any

from clusters.addresses import numeric_key
from clusters.immutable import immutable
from clusters.model import (
    MANAGED_BY,
    NO_TARGET_REF,
    Conditions,
    Endpoint,
    Fallback,
    Manifest,
    Omitted,
    Port,
    PortSet,
    ServiceKey,
    TargetRef,
    TurnedOff,
)
from clusters.names import (
    ANNOTATION_KEY,
    ANNOTATION_LAST_VALID,
    ANNOTATION_MOVING,
    ANNOTATION_NAME_HOLDERS,
    ANNOTATION_OMITTED,
    ANNOTATION_PODS,
    LABEL_HEADLESS,
    LABEL_MANAGED_BY,
    LABEL_PROXIED,
    LABEL_SERVICE,
    LABEL_SOURCE_CLUSTER,
    NOWHERE,
    GroupKey,
    SliceOwner,
    compact_json,
    derived_name,
    is_dns_label,
    is_dns_name,
    key_annotation,
    label_value,
    owned_by,
    texts,
)
from clusters.reading.objects import (
    MAX_ADDRESSES,
    MAX_PORT,
    MAX_PORTS,
    PROTOCOLS,
)
from clusters.slices import published
from clusters.slices.published import (
    ANNOTATION_FORMAT,
    ANNOTATION_PUBLISHED,
    ANNOTATION_UDP_PORTS,
    ANNOTATION_ZONES,
    FALLBACK_CONDITIONS,
)
from clusters.target_ref import target_ref_manifest

OWN_LABELS = (LABEL_MANAGED_BY, LABEL_SERVICE, LABEL_SOURCE_CLUSTER, LABEL_PROXIED, LABEL_HEADLESS)
OWN_ANNOTATIONS = (
    ANNOTATION_KEY,
    ANNOTATION_PODS,
    ANNOTATION_PUBLISHED,
    ANNOTATION_OMITTED,
    ANNOTATION_FORMAT,
    ANNOTATION_LAST_VALID,
    ANNOTATION_MOVING,
    ANNOTATION_NAME_HOLDERS,
    ANNOTATION_UDP_PORTS,
    ANNOTATION_ZONES,
)
ORDER = attrgetter("order")
_PUBLISHED = attrgetter("published")
_READY = attrgetter("ready")
_SERVING = attrgetter("serving")
_MAX_POD_BYTES = 128 * 1024
"""Half of the 256 KiB that Kubernetes allows for all annotations of an object."""
_NAME_PART = re.compile(r"[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?", re.ASCII)
"""Matches a non-empty label value, or the name part of a qualified name."""


@immutable
class Unit:
    """One entry of a slice's ``endpoints`` list: its addresses and conditions."""

    addresses: tuple[str, ...]
    ready: bool
    serving: bool
    terminating: bool
    hostname: str | None = None
    pod: str | None = field(default=None, compare=False)
    """The pod name in the source cluster. It is stored and compared as a slice annotation."""
    needs_repair: bool = False
    """True if the entry has a field that the agent never sets, so it must be rewritten."""
    published: Conditions | None = None
    """The published conditions, if routing turned the endpoint off."""
    omitted: bool = False
    """True if the entry is stored in an annotation instead of ``endpoints``."""
    fallback: bool = False
    """True if the entry is stored in that annotation, and also listed as a fallback."""
    zone: str | None = field(default=None, compare=False)
    """The zone in the source cluster. It is stored and compared as a slice annotation."""
    target_ref: TargetRef = NO_TARGET_REF
    node: str | None = None
    order: int = field(init=False, compare=False, repr=False)
    """The sort key within the slice: the first address as a number."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "order", numeric_key(self.addresses[0])[1])

    @property
    def off_in_format_1_0(self) -> bool:
        """Whether format 1.0 reads this as a ready endpoint that routing turned off."""
        return self.serving and not self.ready and not self.terminating

    def manifest(self) -> Manifest:
        """Render the entry with explicit conditions, omitting an unset hostname."""
        conditions = {
            "ready": self.ready,
            "serving": self.serving,
            "terminating": self.terminating,
        }
        entry: Manifest = {"addresses": list(self.addresses), "conditions": conditions}
        if self.hostname is not None:
            entry["hostname"] = self.hostname
        return entry

    def listed(self) -> Manifest:
        """Render the entry as consumers see it."""
        entry = self.manifest()
        if self.fallback:
            entry["conditions"] = dict(FALLBACK_CONDITIONS)
        if self.target_ref != NO_TARGET_REF:
            entry["targetRef"] = target_ref_manifest(self.target_ref)
        if self.node is not None:
            entry["nodeName"] = self.node
        return entry


def refusal(ports: PortSet) -> str:
    """Return the reason the API server would reject these ports, or "" if they are valid."""
    if ports is None:
        return ""
    if not ports or len(ports) > MAX_PORTS:
        return "too_many_ports" if ports else "no_ports"
    if len({port.name for port in ports}) < len(ports):
        return "duplicate_port_name"
    return next((reason for reason in map(_port_refusal, ports) if reason), "")


def _port_refusal(port: Port) -> str:
    if port.name and not is_dns_label(port.name):
        return "bad_port_name"
    if port.port is not None and not 1 <= port.port <= MAX_PORT:
        return "bad_port"
    if port.protocol not in PROTOCOLS:
        return "bad_protocol"
    if port.app_protocol is not None and not is_qualified_name(port.app_protocol):
        return "bad_app_protocol"
    return ""


def is_label_value(text: str) -> bool:
    """Return whether ``text`` is a valid Kubernetes label value. The empty string is valid."""
    return not text or _NAME_PART.fullmatch(text) is not None


def is_qualified_name(text: str) -> bool:
    """Whether ``text`` is a Kubernetes qualified name: ``[DNS name/]name``."""
    prefix, slash, name = text.rpartition("/")
    return _NAME_PART.fullmatch(name) is not None and (not slash or is_dns_name(prefix))


def units_of(
    endpoints: Iterable[Endpoint],
    *,
    proxied: bool = False,
    hostnames: bool = True,
    local: bool = False,
    nodes: bool = False,
) -> tuple[Unit, ...]:
    """Convert the endpoints of one group to slice entries, sorted by address.

    Endpoints that share a hostname and differ only in address become one entry, as in the source.
    If ``proxied``, each address gets its own entry, because kube-proxy reads only the first. A
    hostname that is not a DNS label is omitted, because the API server would reject it. Only
    ``local`` endpoints keep their ``targetRef``, and with ``nodes`` their ``nodeName``.
    """
    alone: dict[str, Unit] = {}
    named: dict[Endpoint, list[Endpoint]] = {}
    for endpoint in endpoints:
        if not proxied and endpoint.hostname and is_dns_label(endpoint.hostname):
            named.setdefault(replace(endpoint, address="", ports=None), []).append(endpoint)
        elif endpoint.address not in alone:
            alone[endpoint.address] = _unit(
                endpoint, (endpoint.address,), hostnames=hostnames, local=local, nodes=nodes
            )
    units = list(alone.values())
    for group in named.values():
        group.sort(key=lambda endpoint: numeric_key(endpoint.address))
        for start in range(0, len(group), MAX_ADDRESSES):
            addresses = dict.fromkeys(
                endpoint.address for endpoint in group[start : start + MAX_ADDRESSES]
            )
            units.append(_unit(group[start], tuple(addresses), local=local))
    return tuple(sorted(units, key=ORDER))


def _unit(
    first: Endpoint,
    addresses: tuple[str, ...],
    *,
    local: bool,
    hostnames: bool = True,
    nodes: bool = False,
) -> Unit:
    """Build one entry for endpoints that differ from ``first`` only in address."""
    hostname = first.hostname
    conditions = first.published if isinstance(first, TurnedOff) else (False, False)
    has_target = local and not isinstance(first, Omitted | Fallback)
    return Unit(
        addresses,
        first.ready,
        first.serving,
        first.terminating,
        hostname if hostnames and hostname and is_dns_label(hostname) else None,
        first.pod,
        published=conditions if any(conditions) else None,
        omitted=isinstance(first, Omitted),
        fallback=isinstance(first, Fallback),
        zone=first.zone,
        target_ref=first.target_ref if has_target else NO_TARGET_REF,
        node=first.node if nodes and has_target and is_dns_name(first.node or "") else None,
    )


def _pods_annotation(units: Iterable[Unit]) -> str | None:
    pods = {address: unit.pod for unit in units if unit.pod for address in unit.addresses}
    text = compact_json(pods) if pods else ""
    return text if 0 < len(text) <= _MAX_POD_BYTES else None


def _port_manifest(port: Port) -> Manifest:
    entry: Manifest = {"name": port.name, "protocol": port.protocol}
    if port.port is not None:
        entry["port"] = port.port
    if port.app_protocol is not None:
        entry["appProtocol"] = port.app_protocol
    return entry


@immutable
class Desired:
    """The desired state of one slice. Its manifest is rendered only if a write is needed."""

    service: ServiceKey
    group: GroupKey
    shard: int
    ports: PortSet
    units: tuple[Unit, ...]
    belonging: SliceOwner = NOWHERE

    def unlisted_ports(self) -> list[Port]:
        """Return the UDP ports if the slice also has others, and routing has left all of it."""
        ports = self.ports or ()
        udp = [port for port in ports if port.protocol == "UDP"]
        if not udp or udp == list(ports) or not self.belonging.has_cluster_ip:
            return []
        is_in_use = any(map(_READY, self.units)) or any(map(_SERVING, self.units))
        # Pods that are merely unready keep their flows, as they would without routing.
        return udp if not is_in_use and any(map(_PUBLISHED, self.units)) else []

    def labels(self) -> dict[str, str]:
        labels = {LABEL_MANAGED_BY: MANAGED_BY, LABEL_SOURCE_CLUSTER: self.group.cluster}
        if not self.belonging.is_global:
            labels[LABEL_SERVICE] = label_value(self.service.name)
        labels[LABEL_PROXIED] = self.belonging.proxied or derived_name(self.service)
        if self.belonging.headless:
            labels[LABEL_HEADLESS] = ""
        return labels

    def owners(self, observed: Manifest) -> list[Any]:
        """Return the desired owner references, preserving unrelated ones from ``observed``."""
        return owned_by(observed, self.belonging.owner)

    def annotations(self, *, with_zones: bool = True) -> dict[str, str]:
        by_key = {ANNOTATION_KEY: key_annotation(self.service.name, self.group, self.shard)}
        off = {unit.addresses[0]: unit.published for unit in self.units if unit.published}
        if off:
            by_key[ANNOTATION_PUBLISHED] = published.encode(off)
        if omitted := [unit for unit in self.units if unit.omitted or unit.fallback]:
            entries = [unit.manifest() for unit in sorted(omitted, key=ORDER)]
            by_key[ANNOTATION_OMITTED] = compact_json(entries)
        zones = {unit.addresses[0]: unit.zone for unit in self.units if unit.zone}
        if with_zones and (text := published.encode_zones(zones)):
            by_key[ANNOTATION_ZONES] = text
        if unlisted := self.unlisted_ports():
            by_key[ANNOTATION_UDP_PORTS] = compact_json(list(map(_port_manifest, unlisted)))
            by_key[ANNOTATION_FORMAT] = published.FORMAT_2_2
        else:
            by_key[ANNOTATION_FORMAT] = self._format(has_zones=ANNOTATION_ZONES in by_key)
        if self.belonging.name_holders:
            by_key[ANNOTATION_NAME_HOLDERS] = self.belonging.name_holders
        if self.belonging.last_valid:
            by_key[ANNOTATION_LAST_VALID] = self.belonging.last_valid
        pods = _pods_annotation(self.units)
        return by_key if pods is None else {**by_key, ANNOTATION_PODS: pods}

    def _format(self, *, has_zones: bool) -> str:
        """Return the oldest format that has all features of this slice."""
        if self.belonging.names_nodes and any(unit.node for unit in self.units):
            return published.FORMAT_2_1
        has_targets = any(unit.target_ref != NO_TARGET_REF for unit in self.units)
        if has_targets or self.belonging.name_holders:
            return published.FORMAT_1_8
        if self.belonging.proxied is None or self.belonging.remote_hostnames:
            return published.FORMAT_1_7
        if has_zones or any(unit.fallback for unit in self.units):
            return published.FORMAT_1_2
        return published.FORMAT

    def manifest(self, name: str = "") -> Manifest:
        """Render the slice. ``name`` saves computing the name again."""
        unlisted = self.unlisted_ports()
        ports = [_port_manifest(port) for port in self.ports or () if port not in unlisted]
        metadata: Manifest = {
            "name": name or self.belonging.slice_name(self.service, self.group, self.shard),
            "namespace": self.service.namespace,
            "labels": self.labels(),
            "annotations": self.annotations(),
        }
        if self.belonging.owner is not None:
            metadata["ownerReferences"] = [self.belonging.owner]
        return {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": metadata,
            "addressType": self.group.family,
            "ports": None if self.ports is None else ports,
            "endpoints": [
                unit.listed() for unit in sorted(self.units, key=ORDER) if not unit.omitted
            ],
        }


def updated(observed: Manifest, desired: Desired) -> Manifest:
    """Apply ``desired`` to ``observed``, keeping its name, UID, version and unmanaged metadata."""
    fresh = desired.manifest(observed["metadata"]["name"])
    metadata = {**observed["metadata"], **fresh["metadata"]}
    metadata.pop("managedFields", None)
    metadata["ownerReferences"] = desired.owners(observed)
    if not metadata["ownerReferences"]:
        del metadata["ownerReferences"]
    for part, own in (("labels", OWN_LABELS), ("annotations", OWN_ANNOTATIONS)):
        foreign = {name: text for name, text in texts(observed, part).items() if name not in own}
        metadata[part] = {**foreign, **fresh["metadata"][part]}
    return {**fresh, "metadata": metadata}
