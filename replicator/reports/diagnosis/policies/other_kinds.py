"""Finds the kinds of network policy that an API server serves and the check does not read."""

from collections.abc import Callable

from replicator.errors import UnreachableError
from replicator.formats import Json

_CALICO = "networkpolicies", "globalnetworkpolicies"
_KINDS = {
    "crd.projectcalico.org": _CALICO,
    "projectcalico.org": _CALICO,
    "cilium.io": ("ciliumnetworkpolicies", "ciliumclusterwidenetworkpolicies"),
    "crd.antrea.io": ("networkpolicies", "clusternetworkpolicies"),
    "policy.networking.k8s.io": (
        "adminnetworkpolicies",
        "baselineadminnetworkpolicies",
        "clusternetworkpolicies",
    ),
}
"""By API group. A group alone proves nothing: Tetragon and Retina use Cilium's on any CNI."""


def other_kinds(get: Callable[[str], Json]) -> tuple[str, ...]:
    """Return their names as kubectl takes them. ``get`` reads a path of API discovery."""
    kind_names: set[str] = set()
    for group in get("/apis")["groups"]:
        kinds = set(_KINDS.get(group["name"], ()))
        if not kinds:
            continue
        for version in group["versions"]:
            try:
                resources = get(f"/apis/{version['groupVersion']}")["resources"]
                served = kinds.intersection(resource["name"] for resource in resources)
            except UnreachableError:  # Policies still apply while an aggregated API is down.
                served = kinds
            kind_names.update(f"{kind}.{group['name']}" for kind in served)
    return tuple(sorted(kind_names))
