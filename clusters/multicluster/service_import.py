"""Plan the writes of one ServiceImport.

Spec and status are separate writes. Labels and annotations added by others are kept. Older CRDs
drop newer fields: every write includes them, but their absence alone never causes a write.
"""

from collections.abc import Mapping

from clusters import names
from clusters.addresses import IPV4, IPV6
from clusters.errors import lacks_family
from clusters.model import ChangeOp, ExportedService, Manifest, Port, ServiceKey, SliceChange
from clusters.multicluster.conditions import Condition, merge_conditions
from clusters.multicluster.merge import Merged, merge
from clusters.multicluster.offer import CLIENT_IP, HEADLESS
from clusters.multicluster.rejections import single_stack, without_rejected
from clusters.names import IMPORT_KIND, texts
from clusters.policy import PREFIX
from clusters.runtime.json_values import array, mapping

NO_CLUSTER_IP = "None"
_MAX_IPS = 2
_NEWER_SPEC = frozenset({"internalTrafficPolicy", "ipFamilies", "trafficDistribution"})
_NEWER_STATUS = frozenset({"conditions", "endpointSliceObjects"})
_OF_MANIFESTS = (
    PREFIX,
    "kubectl.kubernetes.io/last-applied-configuration",
    "meta.helm.sh/",
    "argocd.argoproj.io/",
    "kustomize.toolkit.fluxcd.io/",
)
"""The prefixes of labels and annotations that a user or a deployment tool sets."""


def _matches(stored: Manifest, wanted: Manifest, droppable: frozenset[str]) -> bool:
    """Whether ``stored`` equals ``wanted``, apart from missing ``droppable`` fields."""
    dropped = droppable.difference(stored)
    return stored == {name: value for name, value in wanted.items() if name not in dropped}


def _port(port: Port) -> Manifest:
    entry = {
        "name": port.name or None,
        "protocol": port.protocol,
        "appProtocol": port.app_protocol,
        "port": port.port,
    }
    return {name: value for name, value in entry.items() if value is not None}


def affinity(merged: Merged) -> Manifest:
    """Return the session affinity fields, which ServiceImport and Service share."""
    decider = merged.decider
    fields: Manifest = {"sessionAffinity": decider.affinity}
    if decider.affinity == CLIENT_IP:
        seconds = {"timeoutSeconds": decider.affinity_seconds}
        fields["sessionAffinityConfig"] = {"clientIP": seconds}
    return fields


def _addresses(derived: Manifest | None) -> tuple[list[str], list[str]]:
    """Return the ClusterIPs of a derived Service and their IP families, in matching order."""
    spec = _observed_spec(derived)
    ips, families = (_listed(spec.get(name)) for name in ("clusterIPs", "ipFamilies"))
    pairs = [] if is_headless(derived) else list(zip(ips, families, strict=False))[:_MAX_IPS]
    return [ip for ip, _ in pairs], [family for _, family in pairs]


def allocated_families(derived: Manifest | None) -> tuple[str, ...]:
    """Return the IP families in which a derived Service has a ClusterIP, the primary one first."""
    return tuple(_addresses(derived)[1])


def import_families(spec: Manifest) -> tuple[str, ...]:
    """Return the IP families in a ServiceImport's spec. Under older CRDs, only its IPs tell."""
    if families := spec.get("ipFamilies"):
        return tuple(families)
    return tuple(IPV6 if ":" in address else IPV4 for address in _listed(spec.get("ips")))


def is_headless(service: Manifest | None) -> bool:
    """Whether a derived Service is that of a headless import."""
    return _observed_spec(service).get("clusterIP") == NO_CLUSTER_IP


def _listed(value: object) -> list[str]:
    return [item for item in array(value) if isinstance(item, str)]


def _spec(merged: Merged, derived: Manifest | None) -> Manifest:
    decider = merged.decider
    ips, families = _addresses(derived)
    spec: Manifest = {
        "type": decider.type,
        "ports": [_port(port) for port in merged.ports],
        **affinity(merged),
        "internalTrafficPolicy": decider.internal_policy,
    }
    if decider.distribution is not None:
        spec["trafficDistribution"] = decider.distribution
    if families or decider.families:
        spec["ipFamilies"] = families or list(decider.families)
    if ips:
        spec["ips"] = ips
    return spec


def _metadata(key: ServiceKey, merged: Merged, derived: str | None) -> Manifest:
    labels = dict(merged.decider.labels)
    annotations = dict(merged.decider.annotations)
    annotations[names.ANNOTATION_EXPORTED] = names.exported_mark(labels, annotations)
    annotations[names.ANNOTATION_SINCE] = names.since_mark(merged.since)
    if derived is not None:
        annotations[names.ANNOTATION_DERIVED_SERVICE] = derived
    return {
        "name": key.name,
        "namespace": key.namespace,
        "labels": labels,
        "annotations": annotations,
    }


def _unmanaged(observed: Manifest, part: str, former: frozenset[str]) -> dict[str, str]:
    """Return the labels or annotations that other clients added to the ServiceImport."""
    managed = {names.ANNOTATION_EXPORTED, names.ANNOTATION_SINCE, *former}
    managed.add(names.ANNOTATION_DERIVED_SERVICE)
    return {name: text for name, text in texts(observed, part).items() if name not in managed}


def import_change(
    key: ServiceKey,
    merged: Merged,
    observed: Manifest | None,
    derived: Manifest | None,
    refusal: str = "",
    lost_policy: Mapping[str, str] | None = None,
) -> SliceChange | None:
    """Return the write for the ServiceImport's metadata and spec, or None if up to date.

    ``derived`` is the existing derived Service, if any. ``refusal`` is the previous write error.
    ``lost_policy`` has the annotations of a deleted ServiceImport, which this one gets back.
    """
    name = names.derived_name(key) if needs_ip(merged) else None
    own_refusal = refusal if IMPORT_KIND in refusal else ""
    fresh: Manifest = {
        "apiVersion": names.API_VERSION,
        "kind": IMPORT_KIND,
        "metadata": _metadata(key, merged, name),
        "spec": without_rejected(_spec(merged, derived if name else None), own_refusal),
    }
    fresh["metadata"]["annotations"].update(lost_policy or {})
    if observed is None:
        return SliceChange(ChangeOp.CREATE, fresh)
    metadata = dict(observed["metadata"])
    metadata.pop("managedFields", None)
    former = names.exported_names(observed)
    for part, gone in zip(("labels", "annotations"), former, strict=True):
        metadata[part] = {**_unmanaged(observed, part, gone), **fresh["metadata"][part]}
    same = all(metadata[part] == texts(observed, part) for part in ("labels", "annotations"))
    stored = _observed_spec(observed)
    # internalTrafficPolicy is always written, so it shows whether the CRD has the newer fields.
    droppable = frozenset() if "internalTrafficPolicy" in stored else _NEWER_SPEC
    if _holds_one_ip(stored, fresh["spec"].get("ips", [])):
        fresh["spec"] = single_stack(fresh["spec"])
    if same and _matches(stored, fresh["spec"], droppable):
        return None
    return SliceChange(ChangeOp.UPDATE, {**observed, **fresh, "metadata": metadata})


def _holds_one_ip(stored: Manifest, ips: list[str]) -> bool:
    """Whether an import has the first of two IPs, under a CRD that may have room for no more."""
    return len(ips) > 1 and "ipFamilies" not in stored and stored.get("ips") == ips[:1]


def is_unmanaged(observed: Manifest) -> bool:
    """Whether a ServiceImport that is not ours shows no work of another controller either.

    Submariner's have a status but no IP. A headless one may have neither, so it counts only if it
    shows that it comes from a manifest.
    """
    spec = _observed_spec(observed)
    if spec.get("ips") or any(mapping(observed.get("status")).values()):
        return False
    marks = {**texts(observed, "labels"), **texts(observed, "annotations")}
    return spec.get("type") != HEADLESS or any(name.startswith(_OF_MANIFESTS) for name in marks)


def needs_derived(merged: Merged) -> bool:
    """Return whether the import needs a derived Service, for its clusterset IP or for DNS."""
    return merged.headless or needs_ip(merged)


def needs_ip(merged: Merged) -> bool:
    """Return whether the service needs a clusterset IP: it has ports and is not headless."""
    return not merged.headless and bool(merged.ports)


def _observed_spec(manifest: Manifest | None) -> Manifest:
    return {} if manifest is None else mapping(manifest.get("spec"))


def described_by(observed: Manifest) -> Merged | None:
    """Read an import's own spec as if it were the only export."""
    return merge({"": ExportedService(properties=tuple(_observed_spec(observed).items()))})


def address_change(observed: Manifest, derived: Manifest) -> SliceChange | None:
    """Return the write that gives an import the derived Service's IPs and changes nothing else."""
    spec = _observed_spec(observed)
    (ips, families) = _addresses(derived)
    if not ips or spec.get("ips") == ips or _holds_one_ip(spec, ips):
        return None
    spec = {**spec, "ips": ips, "ipFamilies": families}
    return SliceChange(ChangeOp.UPDATE, {**observed, "spec": spec})


def status_change(
    merged: Merged | None, observed: Manifest, *, refusal: str, now: str
) -> SliceChange | None:
    """Return the status update, if any, for a ServiceImport whose spec is up to date.

    ``merged`` is None if the service has no export. ``refusal`` is the error from writing the
    derived Service, or "".
    """
    existing = mapping(observed.get("status"))
    status = {
        **existing,
        "clusters": [{"cluster": cluster} for cluster in (merged.offers if merged else ())],
        # Tells gateways that backends are found in EndpointSlices, even while there are none.
        "endpointSliceObjects": "Present",
        "conditions": merge_conditions(
            existing.get("conditions"),
            [_ready(merged, observed, refusal)],
            now=now,
            generation=observed["metadata"].get("generation"),
        ),
    }
    if _matches(existing, status, _NEWER_STATUS):
        return None
    return SliceChange(ChangeOp.UPDATE, {**observed, "status": status}, subresource="status")


def _ready(merged: Merged | None, observed: Manifest, refusal: str) -> Condition:
    if merged is None:
        message = "no cluster exports this service"
        return Condition("Ready", status=False, reason="Pending", message=message)
    if merged.headless or _observed_spec(observed).get("ips"):
        return Condition("Ready", status=True, reason="Ready")
    if lacks_family(refusal):
        return Condition("Ready", status=False, reason="IPFamilyNotSupported", message=refusal)
    waiting = (
        "waiting for the derived Service to get a ClusterIP"
        if merged.ports
        else "the exported Service has no ports"
    )
    return Condition("Ready", status=False, reason="Pending", message=refusal or waiting)
