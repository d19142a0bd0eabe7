"""The Service fields that companions copy, and the existing companions. No I/O."""

from collections.abc import Mapping
from sys import intern
from typing import Any, NamedTuple

from clusters.companion_marks import Companion, companion_of
from clusters.model import Manifest, ServiceKey
from clusters.names import texts
from clusters.policy import PREFIX
from clusters.runtime.json_values import mapping
from replicator.dataplane.companions.ingress_annotations import BACKEND_PROTOCOL

_DEFAULT_AFFINITY_SECONDS = 10800


class ServicePort(NamedTuple):
    """One entry of a Service's ``spec.ports``."""

    name: str
    protocol: str
    port: int
    target: int | str
    app_protocol: str | None
    node_port: int = 0
    """0 if there is none."""


class Shape(NamedTuple):
    """The fields of a Service that decide what its companions look like."""

    uid: str
    selector: tuple[tuple[str, str], ...]
    ports: tuple[ServicePort, ...]
    families: tuple[str, ...]
    affinity_seconds: int | None
    """The timeout of ClientIP session affinity; None without affinity."""
    publishes_not_ready: bool
    headless: bool
    deleting: bool
    annotations: tuple[tuple[str, str], ...]
    """Those under ``replicator.dev/``, and those that a health companion copies."""


def ports_of(manifest: Manifest) -> tuple[ServicePort, ...]:
    """Return the ports of a Service that the API server has validated."""
    listed: Any = mapping(manifest.get("spec")).get("ports")
    return tuple(
        ServicePort(
            intern(str(port.get("name") or "")),
            intern(str(port.get("protocol") or "TCP")),
            port["port"],
            port.get("targetPort") or port["port"],
            port.get("appProtocol") or None,
            port.get("nodePort") or 0,
        )
        for port in (listed if isinstance(listed, list) else ())
        if isinstance(port, dict) and isinstance(port.get("port"), int)
    )


def shape_of(manifest: Manifest) -> Shape:
    """Read a Service."""
    spec = mapping(manifest.get("spec"))
    metadata = manifest["metadata"]
    affinity = None
    if spec.get("sessionAffinity") == "ClientIP":
        config = mapping(mapping(spec.get("sessionAffinityConfig")).get("clientIP"))
        affinity = config.get("timeoutSeconds") or _DEFAULT_AFFINITY_SECONDS
    annotations = texts(manifest, "annotations").items()
    families = spec.get("ipFamilies")
    kept = (
        item for item in annotations if item[0].startswith(PREFIX) or item[0] in BACKEND_PROTOCOL
    )
    # Kubernetes ignores the selector of an ExternalName Service.
    selector = {} if spec.get("type") == "ExternalName" else mapping(spec.get("selector"))
    return Shape(
        uid=str(metadata.get("uid") or ""),
        selector=tuple(sorted(selector.items())),
        ports=tuple(port._replace(node_port=0) for port in ports_of(manifest)),
        families=tuple(intern(str(family)) for family in families)
        if isinstance(families, list)
        else (),
        affinity_seconds=affinity,
        publishes_not_ready=spec.get("publishNotReadyAddresses") is True,
        headless=spec.get("clusterIP") == "None",
        deleting=metadata.get("deletionTimestamp") is not None,
        annotations=tuple(sorted(kept)),
    )


class CompanionIndex:
    """Every Service of the cluster, as either a :class:`Shape` or one of our companions."""

    def __init__(self) -> None:
        self.shapes: dict[ServiceKey, Shape] = {}
        self.owners: dict[ServiceKey, Companion] = {}
        """The service and purpose of each companion, by its own namespace and name."""
        self._manifests: dict[Companion, dict[str, Manifest]] = {}

    def existing(self, companion: Companion) -> Mapping[str, Manifest]:
        """Return the objects by name. A renamed health companion briefly has two."""
        return self._manifests.get(companion, {})

    def is_taken(self, key: ServiceKey, companion: Companion) -> bool:
        """Return whether a Service other than ``companion`` has this name."""
        return key in self.shapes or self.owners.get(key, companion) != companion

    def update(self, key: ServiceKey, manifest: Manifest | None) -> tuple[bool, set[Companion]]:
        """Store a Service, or remove it if ``manifest`` is None.

        Returns whether its shape changed, and the companions that it was or is.
        """
        shape = self.shapes.pop(key, None)
        companions = set[Companion]()
        if (former := self.owners.pop(key, None)) is not None:
            companions.add(former)
            del self._manifests[former][key.name]
            if not self._manifests[former]:
                del self._manifests[former]
        if manifest is not None and (companion := companion_of(manifest)) is not None:
            companions.add(companion)
            self.owners[key] = companion
            self._manifests.setdefault(companion, {})[key.name] = manifest
        elif manifest is not None:
            self.shapes[key] = shape_of(manifest)
        return shape != self.shapes.get(key), companions
