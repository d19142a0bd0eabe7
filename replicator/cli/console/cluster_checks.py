"""Checks of one cluster's MCS CRDs, DNS setup and pod CIDRs, for ``doctor``.

They use the user's kubectl credentials, so the agent needs no access to kube-system or Nodes. CRD
and DNS findings leave the exit status at 0, because clients may not depend on them.
"""

import json
import re
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from clusters.runtime.fairness import names_in_turns
from replicator.cli.console.address_ranges import overlaps, read_ranges
from replicator.cli.console.cluster_access import kubectl
from replicator.cli.console.corefile import CUSTOM, RKE2, check_corefile
from replicator.cli.console.tables import tag_cluster
from replicator.errors import UnreachableError
from replicator.formats import Json
from replicator.reports.diagnosis.findings import Finding
from replicator.units import listed

if TYPE_CHECKING:
    from replicator.formats.items import EndpointItem

_GROUP = "multicluster.x-k8s.io"
_IMPORTS = f"serviceimports.{_GROUP}"
_EXPORTS = f"serviceexports.{_GROUP}"
_MIN_COREDNS = (1, 12, 2)
_TIMEOUT = "--request-timeout=10s"
_CACHES = ("node-local-dns", "nodelocaldns")
_COREDNS = ("coredns", RKE2)
_DNS_OBJECTS = (
    *(f"{kind}/{name}" for name in _COREDNS for kind in ("deployment", "configmap")),
    f"configmap/{CUSTOM}",
    *("deployment/kube-dns", "configmap/kube-dns"),
    *(f"{kind}/{name}" for name in _CACHES for kind in ("daemonset", "configmap")),
)
_VERIFY = "verify that pods resolve clusterset.local names"
_UPGRADE = "upgrade the CRDs to mcs-api v0.5.2 or later with the tool that installed them"
_CLUSTERSET_SUFFIX = ".svc.clusterset.local"
_CLUSTER_ZONES = (".cluster.local", ".in-addr.arpa")
_CLUSTER_DNS = "__PILLAR__CLUSTER__DNS__"
"""The cache replaces this with the address of the cluster's DNS Service."""


def check_cluster(context: str | None) -> Iterator[Finding]:
    """Check the cluster of a kubectl context, and report what could not be read."""
    try:
        crds = _get(context, "customresourcedefinitions", _IMPORTS, _EXPORTS)
        yield from _check_crds({crd["metadata"]["name"]: crd for crd in crds})
        has_imports = any(crd["metadata"]["name"] == _IMPORTS for crd in crds) and kubectl(
            context, "get", _IMPORTS, "--all-namespaces", "--output=name", _TIMEOUT
        )
        yield from _check_dns(context, has_imports=bool(has_imports))
    except UnreachableError as error:
        message = f"the CRD and CoreDNS checks are incomplete: {error.message}"
        yield Finding("setup_unchecked", message, "run doctor as a cluster administrator")


def check_addresses(
    context: str | None, cluster: str, endpoints: Iterable[EndpointItem]
) -> Iterator[Finding]:
    """Report the remote ``endpoints`` that ``cluster`` would route to its own pod network."""
    remote: dict[str, set[str]] = {}
    for item in endpoints:
        if (origin := tag_cluster(item)) != cluster:
            remote.setdefault(origin, set()).add(item["address"])
    if not remote:
        return
    ranges = read_ranges(context)
    if ranges.unread:
        message = f"the pod CIDRs were not checked: {ranges.unread[0]}"
        yield Finding("setup_unchecked", message, "run doctor as a cluster administrator")
        return
    for origin, addresses in sorted(remote.items()):
        if inside := list(overlaps(addresses, ranges.pod_cidrs)):
            more = f" and {len(inside) - 1} more" if inside[1:] else ""
            message = f"endpoints of {origin} cannot be used: they are inside this cluster's "
            message += f"pod CIDRs ({inside[0]}{more})"
            cure = f"set source.advertise to nodes in {origin}, or use distinct pod CIDRs"
            cure += "; a headless Service needs distinct CIDRs"
            yield Finding("addresses_overlap", message, cure, about=origin)


def _get(context: str | None, *arguments: str) -> list[Json]:
    text = kubectl(context, "get", *arguments, "--ignore-not-found", "--output=json", _TIMEOUT)
    answer = json.loads(text or '{"items": []}')
    return list(answer.get("items", [answer]))


def _check_crds(crds: dict[str, Json]) -> Iterator[Finding]:
    for name in (_EXPORTS, _IMPORTS):
        if name not in crds:
            # The whole directory would fail on the CRD that exists.
            file = f"/{name.partition('.')[0]}.yaml" if crds else ""
            cure = "to use ServiceExports, "
            cure += f"run `kubectl create --filename deploy/chart/files/crds{file}` in this cluster"
            yield Finding("crd_missing", f"CRD {name} is not installed", cure)
            continue
        served = {
            version["name"]: version
            for version in crds[name]["spec"]["versions"]
            if version["served"]
        }
        if "v1beta1" not in served:
            message = f"CRD {name} serves {', '.join(served) or 'no version'} but not v1beta1"
            yield Finding("crd_outdated", message, _UPGRADE)
        elif name == _IMPORTS and '"endpointSliceObjects"' not in json.dumps(served["v1beta1"]):
            yield Finding("crd_outdated", f"CRD {name} lacks status.endpointSliceObjects", _UPGRADE)


def _check_dns(context: str | None, *, has_imports: bool) -> Iterator[Finding]:
    try:
        dns_objects = _get(context, *_DNS_OBJECTS, "--namespace=kube-system")
    except UnreachableError:
        if has_imports or _headless_global_services(context):
            raise
        return

    def named(*names: str) -> list[Json]:
        return [manifest for manifest in dns_objects if manifest["metadata"]["name"] in names]

    if any(map(_runs_kube_dns, dns_objects)) and (services := _headless_global_services(context)):
        message = "kube-dns runs here and reads only the Endpoints API, so its answers for "
        message += f"{listed(names_in_turns(services))} have no remote pod"
        cure = "if pods still resolve names through kube-dns, move them to a DNS server that reads "
        cure += "EndpointSlices, such as CoreDNS; ignore this on GKE 1.36 or later, "
        cure += "whose kube-dns reads them"
        yield Finding("kube_dns_in_use", message, cure)
    if not has_imports:
        return
    yield from _check_coredns(context, dns_objects)
    # The cache adds a block for each stub domain in the ConfigMap of kube-dns.
    stubs = (manifest.get("data", {}).get("stubDomains", "") for manifest in named("kube-dns"))
    if not any("clusterset.local" in text for text in stubs):
        for name in _CACHES:
            yield from _check_cache(name, {manifest["kind"]: manifest for manifest in named(name)})


def _runs_kube_dns(manifest: Json) -> bool:
    """Judge by the image, because some distributions run CoreDNS under the old name."""
    if manifest["kind"] != "Deployment" or manifest["spec"].get("replicas") == 0:
        return False
    containers = manifest["spec"]["template"]["spec"]["containers"]
    return any(re.search(r"kube-?dns", container["image"]) for container in containers)


def _headless_global_services(context: str | None) -> list[str]:
    from clusters.reading.opt_in import GLOBAL_ANNOTATION, is_true  # noqa: PLC0415 - slow to load

    services = _get(context, "services", "--all-namespaces")
    headless = (
        service["metadata"] for service in services if service["spec"].get("clusterIP") == "None"
    )
    return [
        f"{metadata['namespace']}/{metadata['name']}"
        for metadata in headless
        if is_true(metadata.get("annotations") or {}, GLOBAL_ANNOTATION)
    ]


def _check_cache(name: str, by_kind: dict[str, Json]) -> Iterator[Finding]:
    """Check NodeLocal DNSCache, whose stock Corefile sends other zones to the node's resolver."""
    if "DaemonSet" not in by_kind:
        return
    corefile = "\n".join(by_kind.get("ConfigMap", {}).get("data", {}).values())
    if not corefile:
        message = f"the DNS cache was not checked: kube-system has no ConfigMap {name}"
        yield Finding("setup_unchecked", message, _VERIFY)
    elif not _forwards_clusterset(corefile):
        message = "ServiceImports exist, but NodeLocal DNSCache does not forward clusterset.local "
        message += "to the cluster's DNS"
        cure = f"in the ConfigMap kube-system/{name}, copy the Corefile's block `in-addr.arpa:53`, "
        cure += "and name the copy `clusterset.local:53`; if your provider reverts that edit, "
        cure += "add clusterset.local to stubDomains in the ConfigMap kube-system/kube-dns"
        yield Finding("dns_cache_not_configured", message, cure)


def _check_coredns(context: str | None, dns_objects: list[Json]) -> Iterator[Finding]:
    objects = {
        (manifest["kind"], manifest["metadata"]["name"]): manifest for manifest in dns_objects
    }
    custom = objects.get(("ConfigMap", CUSTOM))
    for name in _COREDNS:
        deployment = objects.get(("Deployment", name))
        config = objects.get(("ConfigMap", name), custom)
        if deployment and config and config.get("data"):
            yield from check_corefile(config, custom)
            yield from _check_coredns_pod(context, deployment["spec"]["template"]["spec"])
            return
    message = "DNS was not checked: kube-system has no coredns Deployment and ConfigMap"
    yield Finding("setup_unchecked", message, _VERIFY)


def _check_coredns_pod(context: str | None, pod: Json) -> Iterator[Finding]:
    for container in pod["containers"]:
        tag = re.search(r"coredns:v?(\d+)\.(\d+)\.(\d+)", container["image"])
        if tag and tuple(map(int, tag.groups())) < _MIN_COREDNS:
            message = f"CoreDNS {'.'.join(tag.groups())} has no built-in multicluster support"
            yield Finding("coredns_outdated", message, "upgrade CoreDNS to 1.12.2 or later")
    account = pod.get("serviceAccountName", "default")
    if not all(_may_read_imports(context, account, verb) for verb in ("list", "watch")):
        message = f"CoreDNS (service account kube-system/{account}) cannot read ServiceImports"
        cure = f"grant it list and watch on {_IMPORTS} in a ClusterRole"
        yield Finding("coredns_forbidden", message, cure)


def _may_read_imports(context: str | None, account: str, verb: str) -> bool:
    """Ask the API server with a SubjectAccessReview, which stores nothing."""
    accounts = "system:serviceaccounts"
    spec = {
        "user": f"system:serviceaccount:kube-system:{account}",
        "groups": ["system:authenticated", accounts, f"{accounts}:kube-system"],
        "resourceAttributes": {"group": _GROUP, "resource": "serviceimports", "verb": verb},
    }
    review = {"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec}
    options = "--filename=-", "--validate=false", "--output=jsonpath={.status.allowed}", _TIMEOUT
    return kubectl(context, "create", *options, given=json.dumps(review)) == "true"


def _forwards_clusterset(corefile: str) -> bool:
    """Whether the zone has its own upstream, or shares that of the cluster's zones."""
    upstreams = _upstreams(corefile)
    zone = max(filter(_CLUSTERSET_SUFFIX.endswith, upstreams), key=len, default="")
    cluster_dns = {
        _CLUSTER_DNS,
        *(upstreams[cluster_zone] for cluster_zone in _CLUSTER_ZONES if cluster_zone in upstreams),
    }
    if upstreams.keys() == {""}:  # The cluster's own names take the same way.
        return True
    upstream = upstreams.get(zone, "")
    is_nodes_resolver = upstream in {"/etc/resolv.conf", "__PILLAR__UPSTREAM__SERVERS__"}
    return upstream in cluster_dns or ("clusterset" in zone and not is_nodes_resolver)


def _upstreams(corefile: str) -> dict[str, str]:
    """Return the first upstream of each forwarded zone, by its suffix. The root's is empty."""
    upstreams = dict[str, str]()
    zones = list[str]()
    depth = 0
    for line in re.sub(r"#.*", "", corefile).splitlines():
        match line.replace(",", " ").split():
            case [*keys, "{"] if not depth:
                zones = keys
            case ["forward", source, upstream, *_]:
                upstreams |= dict.fromkeys(
                    map(_suffix, zones if source == "." else [source]), upstream
                )
        depth += line.count("{") - line.count("}")
    return upstreams


def _suffix(key: str) -> str:
    return f".{key.removeprefix('dns://').partition(':')[0]}".rstrip(".").lower()
