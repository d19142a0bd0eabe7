"""Judges CoreDNS's configuration for ``clusterset.local``, and says where a change would last."""

import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from posixpath import basename

from replicator.formats import Json
from replicator.reports.diagnosis.findings import Finding

RKE2 = "rke2-coredns-rke2-coredns"
"""The name of CoreDNS's Deployment and ConfigMap on RKE2."""
CUSTOM = "coredns-custom"
"""The ConfigMap for the user's additions on k3s and AKS, which restore their own Corefile."""
_EXAMPLE = "examples/coredns/custom.yaml"
_FIRST = "fix any CoreDNS version or RBAC finding first; then"
_MULTICLUSTER = re.compile(r"(?m)^\s*multicluster\b")
_IMPORT = re.compile(r"(?m)^\s*import\s+(\S+)")
_K3S_OWNER = "objectset.rio.cattle.io/owner-gvk"


def check_corefile(main: Json, custom: Json | None) -> Iterator[Finding]:
    """Check CoreDNS's own ConfigMap, with the files that it imports from ``coredns-custom``."""
    own = _without_comments("\n".join(main["data"].values()))
    patterns = [basename(path) for path in _IMPORT.findall(own)]
    additions = (custom or {}).get("data") or {}
    imported = [
        _without_comments(text)
        for name, text in additions.items()
        # A Deployment can also mount the whole Corefile from that ConfigMap.
        if name == "Corefile" or any(fnmatchcase(name, pattern) for pattern in patterns)
    ]
    whole = "\n".join([own, *imported])
    step = _lasting_change(main, custom, own)
    if _MULTICLUSTER.search(own) and _is_restored_by_k3s(main):
        message = "`multicluster` is set in CoreDNS's Corefile, which k3s restores at each start"
        cure = f"unless that line comes from a manifest of your own, undo the edit; then {step}"
        yield Finding("coredns_not_configured", message, cure)
    elif not _MULTICLUSTER.search(whole) and not _is_served_otherwise(whole):
        message = "ServiceImports exist, but CoreDNS is not configured to resolve them"
        yield Finding("coredns_not_configured", message, f"{_FIRST} {step}")


def _without_comments(text: str) -> str:
    return re.sub(r"#.*", "", text)


def _is_served_otherwise(corefile: str) -> bool:
    """Whether another plugin or DNS server handles the zone."""
    return "clusterset.local" in corefile and not re.search(r"kubernetes .*clusterset", corefile)


def _is_restored_by_k3s(config_map: Json) -> bool:
    return "Kind=Addon" in (config_map["metadata"].get("annotations") or {}).get(_K3S_OWNER, "")


def _lasting_change(main: Json, custom: Json | None, corefile: str) -> str:
    if main["metadata"]["name"] == RKE2:
        return (
            "add the values in examples/coredns/rke2.yaml to the HelmChartConfig "
            "kube-system/rke2-coredns, or create it from that file"
        )
    if not any(path.endswith("custom/*.server") for path in _IMPORT.findall(corefile)):
        return (
            "add the zone clusterset.local and the option `multicluster clusterset.local` to the "
            "Corefile's kubernetes plugin"
        )
    # `kubectl apply` would remove the keys that the user has applied before.
    command = f"patch configmap {CUSTOM} --namespace kube-system --patch-file {_EXAMPLE}"
    if custom is None:
        command = f"create --filename {_EXAMPLE}"
    step = f"run `kubectl {command}` in this cluster and restart CoreDNS"
    if (port := re.search(r"(?m)^\s*\.:(\d+)", corefile)) and port[1] != "53":
        step += f"; in that file, replace port 53 with {port[1]}, on which this CoreDNS listens"
    return step
