"""Parses a managed EndpointSlice and compares it with its desired state.

Parsing applies the API server's defaults (protocol, names, conditions, null and empty port lists),
so a stored slice compares equal to the one that was sent. Only managed fields are compared; labels
and annotations from other controllers are ignored.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from operator import attrgetter

from clusters.addresses import numeric_key
from clusters.immutable import immutable
from clusters.model import (
    Endpoint,
    Manifest,
    Port,
    PortSet,
    Skipped,
)
from clusters.names import (
    ANNOTATION_OMITTED,
    ANNOTATION_PODS,
    LABEL_HEADLESS,
    LABEL_PROXIED,
    GroupKey,
    owners,
    source_cluster_of,
    stored_key,
    text_of,
    texts,
)
from clusters.reading.objects import (
    Unusable,
    read_conditions,
    read_ports,
)
from clusters.slices import published
from clusters.slices.manifest import ORDER, OWN_ANNOTATIONS, OWN_LABELS, Desired, Unit
from clusters.slices.published import (
    ANNOTATION_FORMAT,
    ANNOTATION_PUBLISHED,
    ANNOTATION_UDP_PORTS,
    ANNOTATION_ZONES,
)
from clusters.target_ref import read_target_ref

_NEVER_WRITTEN = ("zone", "hints", "deprecatedTopology")
_WITH_NODES = published.FORMAT_2_1, published.FORMAT_2_2
_POD = attrgetter("pod")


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
        endpoints = []
        for unit in self.units:
            ready, serving = unit.published or (unit.ready, unit.serving)
            endpoints += [
                Endpoint(
                    address,
                    self.ports,
                    ready=ready or (legacy and unit.off_in_format_1_0),
                    serving=serving,
                    terminating=unit.terminating,
                    hostname=unit.hostname,
                    zone=unit.zone,
                    node=unit.node,
                    pod=unit.pod,
                    target_ref=unit.target_ref,
                )
                for address in unit.addresses
            ]
        return endpoints

    def holds_exactly(self, units: Sequence[Unit]) -> bool:
        """Return whether the entries equal ``units`` (which must be unique), in any order."""
        if self.needs_repair or len(self.units) != len(units):
            return False
        return sorted(self.units, key=ORDER) == sorted(units, key=ORDER)

    def in_sync_with(self, desired: Desired) -> bool:
        """Whether ``desired`` needs no write.

        Missing zones alone cause none, so that an upgrade does not rewrite every slice.
        """
        annotations = _managed_metadata(self.manifest, "annotations", OWN_ANNOTATIONS)
        return (
            self.family == desired.group.family
            and self.ports == desired.ports
            and self.holds_exactly(desired.units)
            and owners(self.manifest) == desired.owners(self.manifest)
            and _managed_metadata(self.manifest, "labels", OWN_LABELS) == desired.labels()
            and annotations == desired.annotations(with_zones=ANNOTATION_ZONES in annotations)
        )


def _managed_metadata(manifest: Manifest, part: str, names: tuple[str, ...]) -> dict[str, str]:
    """Return the labels or annotations of ``manifest`` whose keys are in ``names``."""
    entries = texts(manifest, part)
    return {name: entries[name] for name in names if name in entries}


def observe(manifest: Manifest) -> Observed:
    """Parse a managed slice. Invalid content is flagged in the result and never raises."""
    faults: list[Skipped] = []
    ports = recorded_ports(manifest, faults)
    endpoints = manifest.get("endpoints") or []
    omitted = _decoded(manifest, ANNOTATION_OMITTED, list)
    pods = _decoded(manifest, ANNOTATION_PODS, dict) if endpoints or omitted else {}
    off = _decoded(manifest, ANNOTATION_PUBLISHED, dict) if endpoints or omitted else {}
    zones = _decoded(manifest, ANNOTATION_ZONES, dict) if endpoints or omitted else {}
    family = manifest.get("addressType")
    listed = endpoints if isinstance(endpoints, list) else []
    has_nodes = text_of(manifest, "annotations", ANNOTATION_FORMAT) in _WITH_NODES
    read = partial(
        _read_unit, pods=pods, off=off, zones=published.decode_zones(zones), has_nodes=has_nodes
    )
    units = [read(item) for item in listed]
    if omitted:
        units = _with_omitted(units, [read(item, omitted=True) for item in omitted])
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


def recorded_ports(manifest: Manifest, faults: list[Skipped]) -> PortSet:
    """Return the ports of a slice, including the UDP ports that it does not list."""
    listed = read_ports(manifest.get("ports") or None, "", faults)
    # After a rollback, the previous release keeps the annotation, but not the format.
    if not listed or text_of(manifest, "annotations", ANNOTATION_FORMAT) != published.FORMAT_2_2:
        return listed
    unlisted = read_ports(_decoded(manifest, ANNOTATION_UDP_PORTS, list) or None, "", faults) or ()
    if not set(listed).isdisjoint(unlisted):
        faults.append(Skipped("listed_udp_port", ""))
    return tuple(sorted({*listed, *unlisted}, key=Port.sort_key))


def _with_omitted(listed: list[Unit | None], omitted: list[Unit | None]) -> list[Unit | None]:
    """Join both lists of entries. A fallback endpoint is in both, and becomes one entry."""
    omitted = list(omitted)
    recorded = {
        unit.addresses: (at, unit) for at, unit in enumerate(omitted) if unit and unit.published
    }
    units = []
    for unit in listed:
        is_fallback = unit and unit.serving and unit.terminating and not unit.ready
        if unit and is_fallback and unit.addresses in recorded:
            at, twin = recorded.pop(unit.addresses)
            broken = twin.needs_repair or unit.needs_repair or unit.hostname != twin.hostname
            broken = broken or any(unit.target_ref)
            omitted[at] = replace(twin, omitted=False, fallback=True, needs_repair=broken)
        else:
            units.append(unit)
    return units + omitted


def is_proxied(manifest: Manifest) -> bool:
    """Whether an imported slice was written for a derived Service with a ClusterIP."""
    labels = texts(manifest, "labels")
    labelled = LABEL_PROXIED in labels and LABEL_HEADLESS not in labels
    return labelled and text_of(manifest, "annotations", ANNOTATION_FORMAT) != published.FORMAT_1_7


def recorded_addresses(manifest: Manifest) -> list[str]:
    """Return the addresses of a slice, including omitted ones. Most slices need no full parse."""
    if text_of(manifest, "annotations", ANNOTATION_OMITTED):
        return observe(manifest).addresses
    entries = manifest.get("endpoints") or ()
    return [address for entry in entries for address in entry.get("addresses") or ()]


def as_written(manifest: Manifest, written: Manifest, desired: Desired) -> Observed | None:
    """Return :func:`observe`'s result cheaply if the slice matches ``written``, else None."""
    units = tuple(sorted(desired.units, key=ORDER))
    pods = ANNOTATION_PODS in written["metadata"]["annotations"] or not any(map(_POD, units))
    if not pods or (manifest.get("endpoints") or []) != written["endpoints"]:
        return None
    observed = replace(observe({**manifest, "endpoints": []}), manifest=manifest, units=units)
    return observed if observed.in_sync_with(desired) else None


def _decoded[T](manifest: Manifest, annotation: str, kind: type[T]) -> T:
    """Return a JSON annotation's value; an empty ``kind`` if it is missing or invalid."""
    text = text_of(manifest, "annotations", annotation)
    try:
        decoded = text and json.loads(text)
    except ValueError, RecursionError:
        return kind()
    return decoded if isinstance(decoded, kind) else kind()


def _is_address(value: object) -> bool:
    try:
        return isinstance(value, str) and numeric_key(value) > (0, 0)
    except ValueError:
        return False


def _read_unit(
    entry: object,
    pods: Mapping[str, object],
    off: Mapping[str, object],
    zones: Mapping[str, str],
    *,
    has_nodes: bool,
    omitted: bool = False,
) -> Unit | None:
    """Parse one entry of ``endpoints``; return None if it is malformed."""
    if not isinstance(entry, dict):
        return None
    addresses = entry.get("addresses")
    hostname = entry.get("hostname")
    if not isinstance(addresses, list) or not addresses or not all(map(_is_address, addresses)):
        return None
    if not isinstance(hostname, str | None):
        return None
    try:
        ready, serving, terminating = read_conditions(entry.get("conditions"))
    except Unusable:
        return None
    pod = pods.get(addresses[0])
    node = entry.get("nodeName")
    is_stray_node = node is not None and not (has_nodes and isinstance(node, str))
    return Unit(
        addresses=tuple(addresses),
        ready=ready,
        serving=serving,
        terminating=terminating,
        hostname=hostname or None,
        pod=pod if isinstance(pod, str) else None,
        needs_repair=is_stray_node or any(entry.get(name) is not None for name in _NEVER_WRITTEN),
        published=None if ready or serving else published.decode(off.get(addresses[0])),
        omitted=omitted,
        zone=zones.get(addresses[0]),
        target_ref=read_target_ref(entry.get("targetRef")),
        node=None if is_stray_node else node,
    )


def slices_by_name(objects: Iterable[Manifest]) -> dict[str, Manifest]:
    """Return the EndpointSlices among the objects of one service."""
    slices = (manifest for manifest in objects if manifest["kind"] == "EndpointSlice")
    return {manifest["metadata"]["name"]: manifest for manifest in slices}
