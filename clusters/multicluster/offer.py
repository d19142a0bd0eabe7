"""Parses one cluster's export of a service into validated, comparable values.

Remote properties can be arbitrary JSON, so parsing never raises. An invalid field is treated as
missing, and a missing field gets the API server's default. An explicit default therefore does not
conflict with an omitted one.

Source: KEP-1645, v1 Service, mcs-api v0.5.2.
"""

from dataclasses import dataclass
from typing import Any

from clusters.model import ExportedService, Port
from clusters.reading.objects import parse_time, read_ports
from clusters.runtime.json_values import array, is_encodable, mapping
from clusters.slices.manifest import is_label_value, is_qualified_name, refusal

CLIENT_IP = "ClientIP"
HEADLESS = "Headless"
CLUSTER_SET_IP = "ClusterSetIP"
RESERVED = ("multicluster.kubernetes.io/", "replicator.dev/")
"""Label and annotation prefixes that cannot be exported, because they control the import."""
_DEFAULT_AFFINITY_SECONDS = 10800
_MAX_AFFINITY_SECONDS = 86400
_FAMILIES = ("IPv4", "IPv6")

type Texts = tuple[tuple[str, str], ...]
"""Labels or annotations, sorted by key."""


@dataclass(frozen=True, slots=True)
class Offer:
    """The validated properties of one cluster's export."""

    cluster: str
    created_at: int | None = None
    """The export's creation time in Unix nanoseconds. None sorts as the newest."""
    headless: bool = False
    ports: tuple[Port, ...] = ()
    """The Service's ports in canonical order, each with a unique name and a number."""
    affinity: str = "None"
    affinity_seconds: int | None = None
    """The session affinity timeout; set only for :data:`CLIENT_IP`."""
    internal_policy: str = "Cluster"
    distribution: str | None = None
    families: tuple[str, ...] = ()
    """The IP families in order of preference; empty if unspecified."""
    labels: Texts = ()
    annotations: Texts = ()

    @property
    def age(self) -> tuple[bool, int, str]:
        """A sort key that orders exports oldest first, identically in every cluster."""
        return (self.created_at is None, self.created_at or 0, self.cluster)

    @property
    def type(self) -> str:
        """``spec.type`` of a ServiceImport."""
        return HEADLESS if self.headless else CLUSTER_SET_IP


def read_offer(cluster: str, export: ExportedService) -> Offer | None:
    """Parse an export. Return None if it has no valid Service type."""
    fields = dict(export.properties)
    if fields.get("type") not in (HEADLESS, CLUSTER_SET_IP):
        return None
    affinity = CLIENT_IP if fields.get("sessionAffinity") == CLIENT_IP else "None"
    distribution = fields.get("trafficDistribution")
    named = isinstance(distribution, str) and is_qualified_name(distribution)
    return Offer(
        cluster=cluster,
        created_at=parse_time(export.created_at or ""),
        headless=fields["type"] == HEADLESS,
        ports=_ports(fields.get("ports")),
        affinity=affinity,
        affinity_seconds=_seconds(fields) if affinity == CLIENT_IP else None,
        internal_policy="Local" if fields.get("internalTrafficPolicy") == "Local" else "Cluster",
        distribution=str(distribution) if named else None,
        families=_families(fields.get("ipFamilies")),
        labels=_texts(fields.get("exportedLabels"), labels=True),
        annotations=_texts(fields.get("exportedAnnotations"), labels=False),
    )


def _ports(value: object) -> tuple[Port, ...]:
    """Return the valid ports. Of two conflicting ports, the first in sort order wins."""
    ports: list[Port] = []
    for port in read_ports(value or None, "", []) or ():
        if port.port is not None and not refusal((port,)) and fits(port, ports):
            ports.append(port)
    return tuple(ports)


def fits(port: Port, others: list[Port]) -> bool:
    """Return whether the API server would accept ``port`` and ``others`` in one Service.

    Names and (protocol, number) pairs must be unique, and multiple ports must all be named.
    """
    return all(
        port.name
        and other.name
        and port.name != other.name
        and (port.protocol, port.port) != (other.protocol, other.port)
        for other in others
    )


def _seconds(fields: dict[str, Any]) -> int:
    config = mapping(mapping(fields.get("sessionAffinityConfig")).get("clientIP"))
    seconds = config.get("timeoutSeconds")
    if type(seconds) is int and 0 < seconds <= _MAX_AFFINITY_SECONDS:
        return seconds
    return _DEFAULT_AFFINITY_SECONDS


def _families(value: object) -> tuple[str, ...]:
    return tuple(dict.fromkeys(item for item in array(value) if item in _FAMILIES))


def _texts(value: object, *, labels: bool) -> Texts:
    """Return the valid, unreserved labels or annotations."""
    return tuple(
        sorted(
            (name, text)
            for name, text in mapping(value).items()
            if isinstance(name, str)
            and isinstance(text, str)
            and is_qualified_name(name)
            and not name.startswith(RESERVED)
            and (is_label_value(text) if labels else is_encodable(text))
        )
    )
