"""Plans the writes for one companion Service. No I/O.

The agent manages a companion's spec, its own label and annotations, and the owner reference. It
preserves allocated addresses and ports, and the metadata that others add.
"""

from collections import defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from clusters.companion_marks import (
    ANNOTATION_COMPANION,
    ANNOTATION_WRITER,
    LABEL_COMPANION,
    Companion,
    Purpose,
    is_node_companion_name,
    is_service_owner,
)
from clusters.model import ChangeOp, Manifest, Port, Remark, SliceChange
from clusters.names import is_dns_label, owners, texts
from clusters.policy import HEALTH_SERVICE
from clusters.runtime.json_values import mapping
from replicator.dataplane.companions.index import ServicePort, Shape, ports_of, shape_of
from replicator.dataplane.companions.ingress_annotations import with_copies

FAILING = "replicator.dev/health-check", "failing"
"""The selector label that fails a health companion's check, because no pod has it."""
KEEP_FIREWALL_CLOSED = {"kubernetes.digitalocean.com/firewall-managed": "false"}
"""Without this annotation, DigitalOcean opens a Service's node ports to the whole internet."""
_NEVER_WRITTEN = ("externalIPs", "externalName")


class Template(NamedTuple):
    """The Services that a companion is made from."""

    service: Shape
    pods: Shape
    """The Service that selects the pods: the backend, or else ``service`` itself."""
    writer: str
    """The value of :data:`ANNOTATION_WRITER`."""

    @property
    def exported_ports(self) -> list[ServicePort]:
        """The ports of ``pods`` that ``service`` lists. A backend may have private ones."""
        listed = {(port.name, port.protocol) for port in self.service.ports}
        return [port for port in self.pods.ports if (port.name, port.protocol) in listed]


def node_ports(observed: Manifest | None) -> dict[tuple[str, str], Port]:
    """Return the ports to publish for a node companion, by name and protocol."""
    return {
        (port.name, port.protocol): Port(
            port.name, port.node_port, port.protocol, port.app_protocol
        )
        for port in ports_of(observed or {})
        if port.node_port
    }


def with_node_ports(
    wanted: Sequence[ServicePort], known: Sequence[ServicePort]
) -> list[ServicePort]:
    """Give each port the node port of the known port with its name, target or else number."""
    assigned = list(wanted)
    free = {at: known_port for at, known_port in enumerate(known) if known_port.node_port}
    for field in ("name", "target", "port"):
        matches = defaultdict[tuple[str, object], deque[int]](deque)
        for at, known_port in free.items():
            matches[known_port.protocol, getattr(known_port, field)].append(at)
        for index, port in enumerate(assigned):
            if not port.node_port and (positions := matches[port.protocol, getattr(port, field)]):
                assigned[index] = port._replace(node_port=free.pop(positions.popleft()).node_port)
    return assigned


def node_change(
    companion: Companion,
    name: str,
    template: Template,
    ports: Sequence[ServicePort],
    observed: Manifest | None,
) -> SliceChange | None:
    """Return the write for a node companion with these ``ports``; None if it is up to date."""
    spec = _spec(template.pods, ports) | {"type": "NodePort", "externalTrafficPolicy": "Local"}
    if template.pods.publishes_not_ready:
        spec["publishNotReadyAddresses"] = True
    if (seconds := template.service.affinity_seconds) is not None:
        spec["sessionAffinity"] = "ClientIP"
        spec["sessionAffinityConfig"] = {"clientIP": {"timeoutSeconds": seconds}}
    return _change(companion, name, template, spec, observed)


def health_change(
    companion: Companion,
    name: str,
    template: Template,
    observed: Manifest | None,
    *,
    failing: bool,
) -> SliceChange | None:
    """Return the write for a health companion; None if it is up to date."""
    spec = _spec(template.pods, template.pods.ports)
    spec["type"] = "ClusterIP"
    if failing:
        spec["selector"][FAILING[0]] = FAILING[1]
    return _change(companion, name, template, spec, observed)


def consequence(change: SliceChange, observed: Manifest | None) -> str:
    """Say what other clusters see while a write of a node companion is refused; "" if nothing."""
    if observed is None:
        return "other clusters get no endpoints of this Service"
    before, after = shape_of(observed), shape_of(change.manifest)
    if before.selector != after.selector:
        return "other clusters still use the previous selector"
    targets = {(port.node_port, port.protocol): port.target for port in ports_of(observed)}
    ports = ports_of(change.manifest)
    if any(
        targets.get((port.node_port, port.protocol), port.target) != port.target for port in ports
    ):
        return "other clusters still use the previous target ports"
    missing = [f"port {port.name or port.port}" for port in ports if not port.node_port]
    missing += [family for family in after.families if family not in before.families]
    return f"other clusters cannot use {', '.join(missing)}" if missing else ""


def is_failing(observed: Manifest) -> bool:
    """Return whether a health companion is switched to fail its check."""
    return FAILING in shape_of(observed).selector


def template_of(observed: Manifest, service: Shape, writer: str) -> Template:
    """Recover the template of a health companion whose backend is missing."""
    shape = shape_of(observed)
    selector = tuple(item for item in shape.selector if item != FAILING)
    return Template(service, shape._replace(selector=selector), writer)


def health_name_warnings(service: str, name: str) -> Iterator[Remark]:
    """Warn if ``name`` cannot be the name of a health companion of ``service``.

    Whether a name may start with a digit depends on the API server, so it decides that.
    """
    if name == service or not is_dns_label(name) or is_node_companion_name(name):
        yield Remark(
            "InvalidHealthService",
            f"Annotation {HEALTH_SERVICE} has the invalid value {name[:80]!r}; set it to an unused "
            f"Service name, such as {service[:56]}-health. An existing health Service is kept.",
        )


def _spec(pods: Shape, ports: Sequence[ServicePort]) -> Manifest:
    spec: Manifest = {"selector": dict(pods.selector), "ports": [*map(_port, ports)]}
    if pods.families:
        policy = "RequireDualStack" if len(pods.families) > 1 else "SingleStack"
        spec |= {"ipFamilies": list(pods.families), "ipFamilyPolicy": policy}
    return spec


def _port(port: ServicePort) -> Manifest:
    names = "name", "protocol", "port", "targetPort", "appProtocol", "nodePort"
    return {name: value for name, value in zip(names, port, strict=True) if value}


def _change(
    companion: Companion, name: str, template: Template, spec: Manifest, observed: Manifest | None
) -> SliceChange | None:
    key = companion.service
    before = observed or {"metadata": {}}
    owner = {"apiVersion": "v1", "kind": "Service", "name": key.name, "uid": template.service.uid}
    others = [reference for reference in owners(before) if not is_service_owner(reference)]
    marks = {ANNOTATION_COMPANION: f"{key.name}/{name}", ANNOTATION_WRITER: template.writer}
    annotations = texts(before, "annotations")
    if companion.purpose is Purpose.NODES:
        annotations = annotations | KEEP_FIREWALL_CLOSED
    else:
        annotations = with_copies(annotations, dict(template.service.annotations))
    metadata = before["metadata"] | {
        "namespace": key.namespace,
        "name": name,
        "labels": texts(before, "labels") | {LABEL_COMPANION: companion.purpose.value},
        "annotations": annotations | marks,
        "ownerReferences": owners(before) if owner in owners(before) else [*others, owner],
    }
    manifest = {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}
    if observed is None:
        return SliceChange(ChangeOp.CREATE, manifest)
    if metadata.get("deletionTimestamp") is not None:
        return None
    if _needs_replacement(observed, spec, companion.purpose):
        return SliceChange(ChangeOp.DELETE, observed)
    if metadata == observed["metadata"] and _managed(manifest) == _managed(observed):
        return None
    if addresses := mapping(observed.get("spec")).get("clusterIPs"):
        kept = addresses[: len(spec.get("ipFamilies") or addresses)]
        spec |= {"clusterIP": kept[0], "clusterIPs": kept}
    return SliceChange(ChangeOp.UPDATE, manifest)


def _needs_replacement(observed: Manifest, spec: Manifest, purpose: Purpose) -> bool:
    """Whether an immutable field differs: the primary IP family, or the lack of a cluster IP."""
    shape = shape_of(observed)
    families = zip(shape.families[:1], spec.get("ipFamilies", ()), strict=False)
    return any(old != new for old, new in families) or (shape.headless and purpose is Purpose.NODES)


def _managed(manifest: Manifest) -> tuple[object, ...]:
    """Return the fields of the spec that the agent controls, with defaults applied."""
    spec: Mapping[str, object] = mapping(manifest.get("spec"))
    shape = shape_of(manifest)
    return (
        *(shape.selector, ports_of(manifest), shape.families, shape.affinity_seconds),
        *(shape.publishes_not_ready, spec.get("type"), spec.get("externalTrafficPolicy")),
        spec.get("internalTrafficPolicy") or "Cluster",
        *(spec.get(name) or None for name in _NEVER_WRITTEN),
    )
