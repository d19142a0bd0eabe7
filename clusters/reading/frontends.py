"""Reads the addresses and ports at which kube-proxy accepts a Service's connections."""

from clusters.model import Frontend, Manifest
from clusters.runtime.json_values import array, mapping


def frontends_of(manifest: Manifest) -> tuple[Frontend, ...]:
    """Return the cluster IPs, load balancer IPs and node ports that can reach remote endpoints.

    ``externalIPs`` are left out, because a tenant can set them to another Service's address.
    """
    spec = mapping(manifest.get("spec"))
    external = spec.get("externalTrafficPolicy") != "Local"
    addresses = []
    if spec.get("internalTrafficPolicy") != "Local":
        addresses += array(spec.get("clusterIPs")) or [spec.get("clusterIP")]
    if external:
        balancer = mapping(mapping(manifest.get("status")).get("loadBalancer"))
        addresses += [mapping(ingress).get("ip") for ingress in array(balancer.get("ingress"))]
    addresses = [
        address for address in addresses if isinstance(address, str) and address not in {"", "None"}
    ]
    frontends = []
    for port in map(mapping, array(spec.get("ports"))):
        name = str(port.get("name") or "")
        protocol = str(port.get("protocol") or "TCP")
        if isinstance(port.get("port"), int):
            frontends += [Frontend(name, protocol, address, port["port"]) for address in addresses]
        if external and isinstance(port.get("nodePort"), int):
            frontends.append(Frontend(name, protocol, "", port["nodePort"]))
    return tuple(frontends)
