"""The form in which the catalog stores one Kubernetes object."""

from collections.abc import Mapping
from enum import Enum, auto
from typing import Any, NamedTuple

from clusters.immutable import immutable
from clusters.model import ExportValidity, Manifest, ServiceKey, Skipped
from clusters.names import Reference
from clusters.policy import failover_of, overlaid
from clusters.reading.deferred import Deferred, parsed
from clusters.reading.exports import ServiceFacts
from clusters.reading.objects import Reading
from clusters.settings import API_SERVER_SERVICE

_OBSERVED_GENERATION = frozenset({"ServiceExport", "ServiceImport"})
"""Kinds whose status conditions include ``observedGeneration``."""


class Role(Enum):
    """The category under which the catalog indexes an object."""

    SLICE = auto()
    ENDPOINTS = auto()
    SERVICE = auto()
    EXPORT = auto()
    POLICY = auto()
    """A Service or ServiceExport outside ``source.namespaces``, whose import follows its policy."""
    OWNED = auto()
    NAMESPACE = auto()
    OUTSIDE = auto()
    """Not part of a local service. ``content`` is the reason, or None if not worth reporting."""


@immutable
class Record:
    """A cached object: its role and its parsed content."""

    role: Role
    key: ServiceKey | None
    content: Any
    uid: str | None = None
    version: str | None = None
    whole: Manifest | None = None
    """The full manifest, kept if the agent writes the object or its status."""
    from_selector: bool = False
    """Kubernetes created these endpoints for a Service with a selector."""
    is_dumped: bool = False
    """In a directory: see :func:`~clusters.reading.medium.is_settled_by_kubernetes`."""
    opts_out: bool = False
    """The object forbids the export of its whole service."""

    def continues(self, other: Record) -> bool:
        """Return whether ``other`` is an update of this object rather than a recreation."""
        uids = {self.uid, other.uid} - {None}
        return self.role is other.role and len(uids) <= 1

    def has_same_content(self, other: Record) -> bool:
        """Compare role, service and parsed content, ignoring the full manifest."""
        mine = (self.role, self.key, self.content, self.is_dumped, self.opts_out)
        others = (other.role, other.key, other.content, other.is_dumped, other.opts_out)
        return mine == others

    def is_equivalent(self, other: Record) -> bool:
        """Compare with the ``other``, later record, ignoring versions and change times."""
        mine = (self.role, self.key, self.is_dumped, self.opts_out)
        if mine != (other.role, other.key, other.is_dumped, other.opts_out):
            return False
        if isinstance(other.content, Deferred):
            # A deferred Endpoints object is superseded, so its changes affect no service anyway.
            return self.role is Role.SLICE and other.content.has_same_content(self.content)
        if isinstance(other.content, Reading):
            return other.content.has_same_content(parsed(self.content))
        if self.whole is not None and other.whole is not None:
            same_facts = self.role is Role.OWNED or self.content == other.content
            return same_facts and _without_versions(self.whole) == _without_versions(other.whole)
        return bool(self.content == other.content)


def _without_versions(manifest: Manifest) -> Manifest:
    metadata = dict(manifest["metadata"])
    for field in ("resourceVersion", "managedFields"):
        metadata.pop(field, None)
    if manifest.get("kind") not in _OBSERVED_GENERATION:
        metadata.pop("generation", None)
    return {**manifest, "metadata": metadata}


def identity_of(manifest: Manifest) -> tuple[str | None, str | None]:
    """Return the UID and resourceVersion, or None for either if it is not a string."""
    metadata = manifest["metadata"]
    uid = metadata.get("uid")
    version = metadata.get("resourceVersion")
    return (uid if isinstance(uid, str) else None, version if isinstance(version, str) else None)


def backend_of(record: Record) -> ServiceKey | None:
    """Return the backend that a global Service names."""
    global_service = record.content.global_service if record.role is Role.SERVICE else None
    if record.key is None or global_service is None or global_service.backend is None:
        return None
    return ServiceKey(record.key.namespace, global_service.backend)


class Declared(NamedTuple):
    """The fields of :class:`~clusters.model.LocalService` that say what an import inherits."""

    policy: Mapping[str, str]
    uids: tuple[str, ...]
    failover_uid: str


def declared_by(service: Record | None, export: Record | None) -> Declared:
    """Combine a Service and a ServiceExport. The latter wins, as it concerns only the import."""
    of_service = _policy_of(service)
    of_export = _policy_of(export)
    owner = export if of_export and failover_of(of_export) is not None else service
    return Declared(
        overlaid(of_service, of_export) if of_export else of_service,
        tuple(record.uid for record in (service, export) if record and record.uid),
        (owner and owner.uid) or "",
    )


def _policy_of(record: Record | None) -> Mapping[str, str]:
    if record is None or record.role not in {Role.SERVICE, Role.EXPORT, Role.POLICY}:
        return {}
    policy: Mapping[str, str] = (
        record.content if record.role is Role.POLICY else record.content.policy
    )
    return policy


def export_validity_of(service: ServiceFacts | None) -> ExportValidity:
    """Return whether a Service can be exported."""
    if service is None:
        return ExportValidity.NO_SERVICE
    return ExportValidity.INVALID_TYPE if service.external else ExportValidity.VALID


def namespace_state(manifest: Manifest) -> tuple[bool, str | None]:
    """Return whether a Namespace accepts new objects, and its UID."""
    status = manifest.get("status")
    phase = status.get("phase") if isinstance(status, dict) else None
    ending = manifest["metadata"].get("deletionTimestamp") is not None
    return phase != "Terminating" and not ending, identity_of(manifest)[0]


def outside(reason: str, named: Reference) -> Record:
    """Return the record of an object that is skipped."""
    return Record(Role.OUTSIDE, None, Skipped(reason, str(named)))


def excluded(key: ServiceKey, named: Reference) -> Record:
    """Return the record of an object that the namespace filter rejects."""
    return outside("api_server" if key == API_SERVER_SERVICE else "namespace_excluded", named)
