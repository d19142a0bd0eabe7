"""The Kubernetes resources that the agent uses, with request paths, timeouts and size limits.

Lists never specify a resourceVersion, so they are consistent reads. Version "0" is never used,
because a stale cache could undo changes that the agent has already seen.

Source: Kubernetes API concepts (resource versions, chunked lists, bookmarks).
"""

from dataclasses import dataclass, replace
from urllib.parse import quote

from clusters.model import Manifest
from clusters.runtime.json_values import mapping

type Name = tuple[str, str]
"""Namespace and name of an object."""

_MIB = 1024 * 1024


@dataclass(frozen=True, slots=True)
class Resource:
    """A Kubernetes resource type, watched across all namespaces."""

    name: str
    """The plural name, as used in paths, RBAC rules and health reports."""
    kind: str
    group: str
    """API group; "" is the core group."""
    versions: tuple[str, ...]
    """The API versions to try, in order of preference."""
    optional: bool = False
    """If True, a server that does not serve the resource (404) still counts as synced."""

    @property
    def is_custom(self) -> bool:
        """Whether a CRD defines it, whose conversion webhook can fail while the server works."""
        return self.optional and bool(self.group)

    def path(self, version: str) -> str:
        """Path of the collection in one API version."""
        root = f"/apis/{self.group}/{version}" if self.group else f"/api/{version}"
        return f"{root}/{self.name}"

    def api_version(self, version: str) -> str:
        return f"{self.group}/{version}" if self.group else version


ENDPOINT_SLICES = Resource("endpointslices", "EndpointSlice", "discovery.k8s.io", ("v1",))
SERVICES = Resource("services", "Service", "", ("v1",), optional=True)
ENDPOINTS = Resource("endpoints", "Endpoints", "", ("v1",), optional=True)
NAMESPACES = Resource("namespaces", "Namespace", "", ("v1",), optional=True)
NODES = Resource("nodes", "Node", "", ("v1",))
SERVICE_EXPORTS = Resource(
    "serviceexports",
    "ServiceExport",
    "multicluster.x-k8s.io",
    ("v1beta1", "v1alpha1"),
    optional=True,
)

SERVICE_IMPORTS = Resource(
    "serviceimports",
    "ServiceImport",
    "multicluster.x-k8s.io",
    ("v1beta1", "v1alpha1"),
    optional=True,
)
EVENTS = Resource("events", "Event", "", ("v1",))
"""Written, never watched."""
WRITTEN = {
    resource.kind: resource
    for resource in (ENDPOINT_SLICES, SERVICES, SERVICE_IMPORTS, SERVICE_EXPORTS, EVENTS)
}
"""The resources that the agent writes, by kind."""


def list_query(limit: int, token: str | None) -> dict[str, str]:
    """Query of one page of a consistent list; ``token`` continues an earlier page."""
    query = {"limit": str(limit)}
    if token is not None:
        query["continue"] = token
    return query


def watch_query(version: str, seconds: int) -> dict[str, str]:
    """Query of a watch from ``version`` that the server should end after ``seconds``."""
    return {
        "watch": "true",
        "resourceVersion": version,
        "allowWatchBookmarks": "true",
        "timeoutSeconds": str(seconds),
    }


def resource_of(manifest: Manifest) -> Resource:
    """The collection to write ``manifest`` to, in the manifest's own API version."""
    resource = WRITTEN[manifest["kind"]]
    version = str(manifest.get("apiVersion")).rpartition("/")[2]
    return replace(resource, versions=(version,)) if version in resource.versions[1:] else resource


def object_path(
    resource: Resource, namespace: str, name: str | None = None, subresource: str = ""
) -> str:
    """Return the URL path of a namespaced collection, object or subresource."""
    root = resource.path(resource.versions[0]).removesuffix(f"/{resource.name}")
    parts = [root, "namespaces", quote(namespace, safe=""), resource.name]
    if name is not None:
        parts.append(quote(name, safe=""))
    return "/".join([*parts, subresource] if subresource else parts)


def version_of(manifest: Manifest) -> str | None:
    """Return the object's resourceVersion, or None if it is missing, empty or "0"."""
    metadata = manifest.get("metadata")
    version = metadata.get("resourceVersion") if isinstance(metadata, dict) else None
    return version if isinstance(version, str) and version not in {"", "0"} else None


def name_of(manifest: Manifest) -> Name:
    """Return the namespace and name. A missing field becomes the string "None"."""
    metadata = mapping(manifest.get("metadata"))
    return str(metadata.get("namespace")), str(metadata.get("name"))


def trimmed(manifest: Manifest) -> Manifest:
    """Remove ``managedFields`` and most of a Node's status in place; they are large."""
    if manifest.get("kind") == NODES.kind and isinstance(status := manifest.get("status"), dict):
        manifest["status"] = {"addresses": status.get("addresses")}
    metadata = manifest.get("metadata")
    if isinstance(metadata, dict):
        metadata.pop("managedFields", None)
    return manifest


@dataclass(frozen=True, slots=True)
class WatchSettings:
    """List and watch settings. Durations are in seconds and sizes in bytes."""

    watch_seconds: int = 60
    """The longest server-side watch timeout (``timeoutSeconds``). Jitter shortens it by up to 50%.

    A proxy answers TCP keepalive probes itself, so only an overdue watch reveals a stuck one.
    """
    grace_seconds: float = 5.0
    """The extra time after which the client considers the connection dead and closes it."""
    response_timeout: float = 30.0
    """The timeout for response headers and for each list page."""
    page_items: int = 500
    page_bytes: int = 64 * _MIB
    """The size limit of a page. A larger page is requested again with half the items."""
    line_bytes: int = 8 * _MIB
    """The size limit of an event. A larger event is skipped and triggers a relist."""
    audit_seconds: float = 600.0
    """The maximum interval between full lists. Jitter shortens it by up to 25%."""
    silent_seconds: float = 120.0
    """If a watch was idle this long and missed changes, the server's history was rewound."""
    list_restarts: int = 3
    """The number of immediate list restarts after an expired continue token."""
    short_seconds: float = 5.0
    """A watch that ends sooner without progress counts as a failure, to prevent a hot loop."""
    fresh_seconds: float = 60.0
    """A resourceVersion that expires this soon after its list triggers backoff."""
    back_off_first: float = 1.0
    back_off_max: float = 60.0
    healthy_seconds: float = 120.0
    """The healthy period after which the backoff resets."""
    retry_after_max: float = 600.0
    """The upper limit on a server's Retry-After."""


@dataclass(frozen=True, slots=True)
class KubernetesSettings:
    """Options and limits for a :class:`~clusters.kubernetes.cluster.KubernetesCluster`."""

    watch: WatchSettings = WatchSettings()
    multicluster: bool = False
    """Whether to watch and manage Multi-Cluster Services objects."""
    shared: bool = False
    """Whether ``owned`` also returns slices from other importers, as shadow mode requires."""
    nodes: bool = False
    """Whether to watch Nodes, which only an observer receives."""
    write_seconds: float = 35.0
    """The timeout for one write. The API server allows admission webhooks and storage 34 s."""
    read_seconds: float = 5.0
    """The timeout for reading the checkpoint."""
    lease_seconds: float = 30.0
    """The timeout for one Lease request."""
    conflict_reads: int = 5
    """The maximum consecutive re-reads after a conflict. After that, the watch must catch up."""
    deaths: int = 3
    deaths_within: float = 300.0
    """The agent is unhealthy if a watch task crashes ``deaths`` times within this period."""
