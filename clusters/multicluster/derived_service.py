"""Plans the derived Service, whose ClusterIP is the clusterset IP of an import.

The Service has no selector; kube-proxy routes it through the imported slices that carry its name.
The ServiceImport owns it. Allocated IPs and families are never changed, except to request a second
family when the winning export is dual-stack, or when no export has the first. A selector or
external address added by another client is removed, because it would redirect traffic.
``trafficDistribution`` is never set: it has no effect without zone hints, and each API server
version accepts different values. A value that an admission policy sets causes no write.

A headless import has a headless derived Service. It exists only for DNS: a reverse lookup of an
imported pod returns a name under this Service, and clients expect that name to resolve.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence

from clusters import names
from clusters.errors import lacks_family
from clusters.model import ChangeOp, Endpoint, Manifest, Port, ServiceKey, SliceChange
from clusters.multicluster.merge import Merged
from clusters.multicluster.offer import CLIENT_IP
from clusters.multicluster.rejections import without_rejected
from clusters.multicluster.service_import import (
    NO_CLUSTER_IP,
    affinity,
    allocated_families,
    is_headless,
)
from clusters.names import LABEL_SERVICE, label_value, owned_by, owners, texts
from clusters.reading.combining import port_sets
from clusters.runtime.json_values import array, mapping

_ALLOCATED = ("clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy")
"""Fields that the API server sets at creation."""
_NEVER_WRITTEN = ("selector", "externalIPs", "externalName", "loadBalancerIP")
_DUAL = "PreferDualStack"
_CONTAINER_PORT_NAME = re.compile(r"(?=.{1,15}$)(?=.*[a-z])[a-z0-9]+(-[a-z0-9]+)*")
"""The API server's rule for a named ``targetPort``; a Service port's own name may be longer."""


def _port(port: Port) -> Manifest:
    entry: Manifest = {"port": port.port, "protocol": port.protocol}
    if port.name:
        entry["name"] = port.name
    if port.app_protocol is not None:
        entry["appProtocol"] = port.app_protocol
    return entry


def _families(merged: Merged, refusal: str) -> Manifest:
    """Request a single IP family explicitly; for dual-stack, let the cluster choose and order."""
    families = merged.decider.families
    offered = {family for offer in merged.offers.values() for family in offer.families}
    if len(families) > 1 or (len(offered) > 1 and lacks_family(refusal)):
        return {"ipFamilyPolicy": _DUAL}
    return {"ipFamilyPolicy": "SingleStack", "ipFamilies": list(families)} if families else {}


def _spec(merged: Merged) -> Manifest:
    return {
        "type": "ClusterIP",
        **({"clusterIP": NO_CLUSTER_IP} if merged.headless else {}),
        "ports": [_port(port) for port in merged.ports],
        **affinity(merged),
        "internalTrafficPolicy": merged.decider.internal_policy,
    }


def _fresh(key: ServiceKey, owner: Manifest | None) -> Manifest:
    metadata: Manifest = {
        "name": names.derived_name(key),
        "namespace": key.namespace,
        "labels": {LABEL_SERVICE: label_value(key.name)},
        "annotations": {names.ANNOTATION_DERIVED: key.name},
    }
    if owner is not None:
        metadata["ownerReferences"] = [owner]
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata}


def derived_change(
    key: ServiceKey,
    merged: Merged,
    observed: Manifest | None,
    owner: Manifest | None,
    refusal: str = "",
    *,
    endpoints: Iterable[Sequence[Endpoint]],
) -> SliceChange | None:
    """Return the write for the derived Service, or None if it is up to date.

    ``owner`` is the owner reference to the ServiceImport, or None if that does not exist yet.
    ``refusal`` is the error from the previous write, or "". ``endpoints`` are those of the slices.
    """
    refusal = refusal if f"Service {key.namespace}/" in refusal else ""
    fresh = _fresh(key, owner)
    wanted = without_rejected(_spec(merged), refusal)
    wanted = _with_target_ports(wanted, endpoints, observed)
    if observed is None:
        spec = wanted if merged.headless else {**wanted, **_families(merged, refusal)}
        return SliceChange(ChangeOp.CREATE, {**fresh, "spec": spec})
    if is_headless(observed) != merged.headless:
        return SliceChange(ChangeOp.DELETE, observed)  # ``clusterIP`` is immutable.
    metadata = dict(observed["metadata"])
    metadata.pop("managedFields", None)
    for part in ("labels", "annotations"):
        metadata[part] = {**texts(observed, part), **fresh["metadata"][part]}
    references = owned_by(observed, owner)
    if references:
        metadata["ownerReferences"] = references
    else:
        metadata.pop("ownerReferences", None)
    spec = {**wanted, **_allocated(observed, merged)}
    before = mapping(observed.get("spec"))
    same = (
        all(metadata[part] == texts(observed, part) for part in ("labels", "annotations"))
        and references == owners(observed)
        and _normalized(before) == _normalized(spec)
    )
    if same:
        return None
    return SliceChange(ChangeOp.UPDATE, {**observed, **fresh, "metadata": metadata, "spec": spec})


def derived_repair(
    observed: Manifest, owner: Manifest | None, endpoints: Iterable[Sequence[Endpoint]]
) -> SliceChange | None:
    """Return the write that corrects only the derived Service's owner and target ports."""
    references = owned_by(observed, owner)
    before = mapping(observed.get("spec"))
    spec = _with_target_ports(before, endpoints, observed)
    if references == owners(observed) and _normalized(spec) == _normalized(before):
        return None
    metadata = {**observed["metadata"], "ownerReferences": references}
    return SliceChange(ChangeOp.UPDATE, {**observed, "metadata": metadata, "spec": spec})


def is_node_local(merged: Merged, observed: Manifest | None) -> bool:
    """Whether kube-proxy uses only a node's own endpoints, now or after the next write."""
    written = mapping(mapping(observed).get("spec")).get("internalTrafficPolicy")
    return not merged.headless and "Local" in (merged.decider.internal_policy, written)


def only_retargets(change: SliceChange | None, observed: Manifest | None) -> bool:
    """Whether a write changes nothing in the derived Service's spec other than target ports."""
    if change is None or observed is None or change.op is not ChangeOp.UPDATE:
        return False
    reverted = _with_target_ports(change.manifest["spec"], (), observed)
    return _normalized(reverted) == _normalized(mapping(observed.get("spec")))


def _allocated(observed: Manifest, merged: Merged) -> Manifest:
    before = mapping(observed.get("spec"))
    kept = {name: before[name] for name in _ALLOCATED if name in before}
    needs_both = len(merged.decider.families) > 1 or merged.lacks(allocated_families(observed))
    if needs_both and not merged.headless:
        kept["ipFamilyPolicy"] = _DUAL
    return kept


def _normalized(spec: Manifest) -> list[object]:
    """Normalize the managed fields of a Service spec for comparison, applying defaults."""
    ports = spec.get("ports") or []
    config = spec.get("sessionAffinityConfig") if spec.get("sessionAffinity") == CLIENT_IP else None
    return [
        [_port_fields(port) for port in ports] if isinstance(ports, list) else None,
        spec.get("type"),
        spec.get("sessionAffinity") or "None",
        config,
        spec.get("internalTrafficPolicy") or "Cluster",
        spec.get("ipFamilyPolicy"),
        *(spec.get(name) or None for name in _NEVER_WRITTEN),
    ]


def _port_fields(port: object) -> object:
    if not isinstance(port, dict):
        return None
    fields = [port.get(name) or None for name in ("name", "port", "appProtocol", "nodePort")]
    return [*fields, port.get("protocol") or "TCP", port.get("targetPort") or port.get("port")]


def _with_target_ports(
    spec: Manifest, endpoints: Iterable[Sequence[Endpoint]], observed: Manifest | None
) -> Manifest:
    """Return a Service spec with the target ports of these endpoints, one sequence per cluster.

    A port without endpoints keeps the value that it has in the ``observed`` Service.

    kube-proxy ignores the field, but ingress controllers expect it to match the slices. It is
    therefore the endpoints' port number, or a name if their numbers differ, as in a Service with a
    selector. Endpoints that are turned off count too, so that a failover never has to update the
    Service.
    """
    numbers = defaultdict[str, set[int]](set)
    for port in (
        port for of_cluster in endpoints for ports in port_sets(of_cluster) for port in ports or ()
    ):
        if port.port is not None:
            numbers[port.name].add(port.port)
    before = _ports_by_name(mapping(observed).get("spec"))
    ports = _ports_by_name(spec)

    def target(name: str, port: Manifest) -> object:
        current = before.get(name, {}).get("targetPort") or port.get("port")
        if not numbers[name]:
            return current
        if len(numbers[name]) == 1:
            return min(numbers[name])
        # ingress-nginx dials the number only if there are several ports, and F5's controller
        # cannot resolve a name without a selector.
        if len(ports) == 1 and isinstance(current, int) and current in numbers[name]:
            return current
        return name if _CONTAINER_PORT_NAME.fullmatch(name) else f"port-{port.get('port')}"

    targeted = [{**port, "targetPort": target(name, port)} for name, port in ports.items()]
    return {**spec, "ports": targeted}


def _ports_by_name(spec: object) -> dict[str, Manifest]:
    ports = map(mapping, array(mapping(spec).get("ports")))
    return {str(port.get("name") or ""): port for port in ports}
