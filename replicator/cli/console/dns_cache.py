"""Reads from the Corefile of NodeLocal DNSCache where it sends ``clusterset.local``."""

import re

_NAME = ".svc.clusterset.local"
_CLUSTER_ZONES = (".cluster.local", ".in-addr.arpa")
_CLUSTER_DNS = "__PILLAR__CLUSTER__DNS__"
"""The cache replaces this with the address of the cluster's DNS Service."""


def forwards_clusterset(corefile: str) -> bool:
    """Whether the zone has its own upstream, or shares that of the cluster's zones."""
    upstreams = _upstreams(corefile)
    zone = max(filter(_NAME.endswith, upstreams), key=len, default="")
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
