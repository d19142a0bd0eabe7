"""Renders and parses the manifest of a managed EndpointSlice.

Parsing applies the API server's defaults (protocol, names, conditions, null and empty port lists),
so a stored slice compares equal to the one that was sent. Only managed fields are compared. Labels
and annotations from other controllers are ignored, and updates preserve them.

Source: discovery.k8s.io/v1 and its validation in the API server.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Any, TypeVar

from clusters.addresses import numeric_key
from clusters.immutable import immutable
from clusters.model import (
    MANAGED_BY,
    Conditions,
    Endpoint,
    Manifest,
    Omitted,
    Port,
    PortSet,
    ServiceKey,
    Skipped,
    TurnedOff,
)
from clusters.names import (
    ANNOTATION_KEY,
    ANNOTATION_LAST_VALID,
    ANNOTATION_PODS,
    LABEL_HEADLESS,
    LABEL_MANAGED_BY,
    LABEL_PROXIED,
    LABEL_SERVICE,
    LABEL_SOURCE_CLUSTER,
    NOWHERE,
    Belonging,
    GroupKey,
    compact_json,
    is_dns_label,
    is_dns_name,
    key_annotation,
    label_value,
    owned_by,
    owners,
    source_cluster_of,
    stored_key,
    text_of,
    texts,
)
from clusters.reading.objects import (
    MAX_ADDRESSES,
    MAX_PORT,
    MAX_PORTS,
    PROTOCOLS,
    Unusable,
    read_conditions,
    read_ports,
)
from clusters.slices import published
from clusters.slices.published import ANNOTATION_FORMAT, ANNOTATION_OMITTED, ANNOTATION_PUBLISHED

_T = TypeVar("_T")
_OWN_LABELS = (LABEL_MANAGED_BY, LABEL_SERVICE, LABEL_SOURCE_CLUSTER, LABEL_PROXIED, LABEL_HEADLESS)
_OWN_ANNOTATIONS = (
    ANNOTATION_KEY,
    ANNOTATION_PODS,
    ANNOTATION_PUBLISHED,
    ANNOTATION_OMITTED,
    ANNOTATION_FORMAT,
    ANNOTATION_LAST_VALID,
)
_NEVER_WRITTEN = ("nodeName", "zone", "targetRef", "hints", "deprecatedTopology")
_ORDER, _POD = attrgetter("order"), attrgetter("pod")
_MAX_POD_BYTES = 128 * 1024
"""Half of the 256 KiB that Kubernetes allows for all annotations of an object."""
_NAME_PART = re.compile(r"[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?", re.ASCII)
"""Matches a non-empty label value, or the name part of a qualified name."""


@dataclass(slots=True)
class Unit:
    """One entry of a slice's ``endpoints`` list: its addresses and conditions.

    Treat it as immutable. It is not frozen because a failover builds one for every endpoint.
    """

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
    order: int = field(init=False, compare=False, repr=False)
    """The sort key within the slice: the first address as a number."""

    def __post_init__(self) -> None:
        self.order = numeric_key(self.addresses[0])[1]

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
    known: Mapping[int, Unit],
) -> tuple[Unit, ...]:
    """Convert the endpoints of one group to slice entries, sorted by address.

    Endpoints that share a hostname and differ only in address become one entry, as in the source.
    If ``proxied``, each address gets its own entry, because kube-proxy reads only the first. A
    hostname that is not a DNS label is omitted, because the API server would reject it. ``known``
    caches single-address entries by ``id(endpoint)``.
    """
    alone: dict[str, Unit] = {}
    named: dict[Endpoint, list[Endpoint]] = {}
    for one in endpoints:
        if not proxied and one.hostname and is_dns_label(one.hostname):
            named.setdefault(replace(one, address="", ports=None), []).append(one)
        elif one.address not in alone:
            alone[one.address] = known.get(id(one)) or _unit(
                one, (one.address,), hostnames=hostnames
            )
    units = list(alone.values())
    for group in named.values():
        group.sort(key=lambda one: numeric_key(one.address))
        for start in range(0, len(group), MAX_ADDRESSES):
            addresses = dict.fromkeys(one.address for one in group[start : start + MAX_ADDRESSES])
            units.append(_unit(group[start], tuple(addresses)))
    return tuple(sorted(units, key=_ORDER))


def _unit(first: Endpoint, addresses: tuple[str, ...], *, hostnames: bool = True) -> Unit:
    """Build one entry for endpoints that differ from ``first`` only in address."""
    hostname = first.hostname
    return Unit(
        addresses,
        first.ready,
        first.serving,
        first.terminating,
        hostname if hostnames and hostname and is_dns_label(hostname) else None,
        first.pod,
        published=first.published if isinstance(first, TurnedOff) else None,
        omitted=isinstance(first, Omitted),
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
    units: Sequence[Unit]
    belonging: Belonging = NOWHERE

    def labels(self) -> dict[str, str]:
        found = {LABEL_MANAGED_BY: MANAGED_BY, LABEL_SOURCE_CLUSTER: self.group.cluster}
        if not self.belonging.joined:
            found[LABEL_SERVICE] = label_value(self.service.name)
        if self.belonging.proxied is not None:
            found[LABEL_PROXIED] = self.belonging.proxied
        if self.belonging.headless:
            found[LABEL_HEADLESS] = ""
        return found

    def owners(self, observed: Manifest) -> list[Any]:
        """Return the desired owner references, preserving unrelated ones from ``observed``."""
        return owned_by(observed, self.belonging.owner)

    def annotations(self) -> dict[str, str]:
        found = {ANNOTATION_KEY: key_annotation(self.service.name, self.group, self.shard)}
        off = {unit.addresses[0]: unit.published for unit in self.units if unit.published}
        if off:
            found[ANNOTATION_PUBLISHED] = published.encode(off)
            if omitted := [unit for unit in self.units if unit.omitted]:
                entries = [unit.manifest() for unit in sorted(omitted, key=_ORDER)]
                found[ANNOTATION_OMITTED] = compact_json(entries)
        if off or self.belonging.proxied or any(unit.off_in_format_1_0 for unit in self.units):
            found[ANNOTATION_FORMAT] = published.FORMAT
        if self.belonging.last_valid:
            found[ANNOTATION_LAST_VALID] = self.belonging.last_valid
        pods = _pods_annotation(self.units)
        return found if pods is None else {**found, ANNOTATION_PODS: pods}

    def manifest(self) -> Manifest:
        ports = None if self.ports is None else [_port_manifest(port) for port in self.ports]
        metadata: Manifest = {
            "name": self.belonging.slice_name(self.service, self.group, self.shard),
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
            "ports": ports,
            "endpoints": [
                unit.manifest() for unit in sorted(self.units, key=_ORDER) if not unit.omitted
            ],
        }


def updated(observed: Manifest, desired: Desired) -> Manifest:
    """Apply ``desired`` to ``observed``, preserving its UID, version and unmanaged metadata."""
    fresh = desired.manifest()
    metadata = {**observed["metadata"], **fresh["metadata"]}
    metadata.pop("managedFields", None)
    metadata["ownerReferences"] = desired.owners(observed)
    if not metadata["ownerReferences"]:
        del metadata["ownerReferences"]
    for part, own in (("labels", _OWN_LABELS), ("annotations", _OWN_ANNOTATIONS)):
        foreign = {name: text for name, text in texts(observed, part).items() if name not in own}
        metadata[part] = {**foreign, **fresh["metadata"][part]}
    return {**fresh, "metadata": metadata}


@immutable
class Observed:
    """A managed slice as read from the cluster, with defaults applied."""

    manifest: Manifest
    name: str
    cluster: str | None
    """The source cluster, or None if no label or annotation names it."""
    stored: tuple[str, GroupKey, int] | None
    family: str
    ports: PortSet
    units: tuple[Unit, ...]
    needs_repair: bool
    """True if part of the slice cannot be parsed, so it must be rewritten."""

    @property
    def addresses(self) -> list[str]:
        return [address for unit in self.units for address in unit.addresses]

    def published_endpoints(self) -> list[Endpoint]:
        """Return the endpoints as their cluster last published them, undoing routing."""
        legacy = ANNOTATION_FORMAT not in texts(self.manifest, "annotations")
        found = []
        for unit in self.units:
            ready, serving = unit.published or (unit.ready, unit.serving)
            conditions = ready or (legacy and unit.off_in_format_1_0), serving, unit.terminating
            found += [
                Endpoint(address, self.ports, *conditions, hostname=unit.hostname, pod=unit.pod)
                for address in unit.addresses
            ]
        return found

    def holds_exactly(self, units: Sequence[Unit]) -> bool:
        """Return whether the entries equal ``units`` (which must be unique), in any order."""
        if self.needs_repair or len(self.units) != len(units):
            return False
        return sorted(self.units, key=_ORDER) == sorted(units, key=_ORDER)

    def in_sync_with(self, desired: Desired) -> bool:
        """Whether writing ``desired`` would change nothing."""
        return (
            self.family == desired.group.family
            and self.ports == desired.ports
            and self.holds_exactly(desired.units)
            and owners(self.manifest) == desired.owners(self.manifest)
            and _managed_metadata(self.manifest, "labels", _OWN_LABELS) == desired.labels()
            and _managed_metadata(self.manifest, "annotations", _OWN_ANNOTATIONS)
            == desired.annotations()
        )


def _managed_metadata(manifest: Manifest, part: str, names: tuple[str, ...]) -> dict[str, str]:
    """Return the labels or annotations of ``manifest`` whose keys are in ``names``."""
    found = texts(manifest, part)
    return {name: found[name] for name in names if name in found}


def observe(manifest: Manifest) -> Observed:
    """Parse a managed slice. Invalid content is flagged in the result and never raises."""
    faults: list[Skipped] = []
    ports = read_ports(manifest.get("ports") or None, "", faults)
    endpoints = manifest.get("endpoints") or []
    omitted = _decoded(manifest, ANNOTATION_OMITTED, list)
    pods = _decoded(manifest, ANNOTATION_PODS, dict) if endpoints or omitted else {}
    off = _decoded(manifest, ANNOTATION_PUBLISHED, dict) if endpoints or omitted else {}
    family = manifest.get("addressType")
    listed = endpoints if isinstance(endpoints, list) else []
    units = [_read_unit(item, pods, off) for item in listed]
    units += [_read_unit(item, pods, off, omitted=True) for item in omitted]
    return Observed(
        manifest=manifest,
        name=manifest["metadata"]["name"],
        cluster=source_cluster_of(manifest),
        stored=stored_key(manifest),
        family=family if isinstance(family, str) else "",
        ports=ports,
        units=tuple(unit for unit in units if unit is not None),
        needs_repair=bool(faults) or listed is not endpoints or not all(units),
    )


def recorded_addresses(manifest: Manifest) -> list[str]:
    """Return the addresses of a slice, including omitted ones. Most slices need no full parse."""
    if text_of(manifest, "annotations", ANNOTATION_OMITTED):
        return observe(manifest).addresses
    entries = manifest.get("endpoints") or ()
    return [address for entry in entries for address in entry.get("addresses") or ()]


def as_written(manifest: Manifest, written: Manifest, desired: Desired) -> Observed | None:
    """Return :func:`observe`'s result cheaply if the slice matches ``written``, else None."""
    units = tuple(sorted(desired.units, key=_ORDER))
    pods = ANNOTATION_PODS in written["metadata"]["annotations"] or not any(map(_POD, units))
    if not pods or manifest.get("endpoints") != written["endpoints"]:
        return None
    found = replace(observe({**manifest, "endpoints": []}), manifest=manifest, units=units)
    return found if found.in_sync_with(desired) else None


def _decoded(manifest: Manifest, annotation: str, kind: type[_T]) -> _T:
    """Return a JSON annotation's value; an empty ``kind`` if it is missing or invalid."""
    text = text_of(manifest, "annotations", annotation)
    try:
        found = text and json.loads(text)
    except (ValueError, RecursionError):
        return kind()
    return found if isinstance(found, kind) else kind()


def _is_address(value: object) -> bool:
    try:
        return isinstance(value, str) and numeric_key(value) > (0, 0)
    except ValueError:
        return False


def _read_unit(
    entry: object, pods: Mapping[str, object], off: Mapping[str, object], *, omitted: bool = False
) -> Unit | None:
    """Parse one entry of ``endpoints``; return None if it is malformed."""
    if not isinstance(entry, dict):
        return None
    addresses, hostname = entry.get("addresses"), entry.get("hostname")
    if not isinstance(addresses, list) or not addresses or not all(map(_is_address, addresses)):
        return None
    if not isinstance(hostname, str | None):
        return None
    try:
        ready, serving, terminating = read_conditions(entry.get("conditions"))
    except Unusable:
        return None
    pod = pods.get(addresses[0])
    return Unit(
        addresses=tuple(addresses),
        ready=ready,
        serving=serving,
        terminating=terminating,
        hostname=hostname or None,
        pod=pod if isinstance(pod, str) else None,
        needs_repair=any(entry.get(name) is not None for name in _NEVER_WRITTEN),
        published=None if ready or serving else published.decode(off.get(addresses[0])),
        omitted=omitted,
    )
