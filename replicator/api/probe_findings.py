"""Derives findings from the probe verdicts in a status document."""

from __future__ import annotations

from collections.abc import Iterator

from clusters.problem import Code
from replicator.api.finding import CHECK_FAILED, Finding, named
from replicator.formats import Json
from replicator.units import moment

NODE_PORT_HINT = (
    "with node ports, check the firewall, masquerading, and that kube-proxy's nodePortAddresses "
    "covers the advertised addresses"
)
_RETURNS = "traffic returns automatically after at least 10 s of successful probes"
_SERVICE_FAULTS: dict[str, tuple[Code, str]] = {
    "unreachable": ("service_unreachable", "the service no longer accepts probes in {}"),
    "port_unreachable": ("service_port_unreachable", "a port no longer accepts probes in {}"),
    "endpoint_unreachable": ("service_endpoint_unreachable", "some endpoints fail probes in {}"),
    "unverified": ("service_unverified", "the service has never accepted a probe in {}"),
}
"""The code and the description, by the state of a group of services."""


def _of_zone(cluster: str, row: Json) -> Finding:
    subject = f"cluster {cluster}: zone {row['zone']} unreachable"
    message = f"{subject} since {moment(int(row['since']))}: "
    message += "its pods failed probes while another zone accepted them"
    cure = f"check that zone's nodes, and the routes and firewalls to its endpoints; {_RETURNS}"
    if row.get("withheld"):
        message += f"; clients in {cluster} still use it, because the leader itself may be cut "
        message += "off, or because another local zone is already set aside"
        cure = "check that zone's nodes, and the network of the leader's node"
        subject += " and in use"
    return Finding("zone_unreachable", message, cure, about=cluster, key=subject)


def of_services(cluster: str, row: Json) -> Finding:
    """Report services that fail probes in a cluster. It is a fault if clients need them there."""
    code, fault = _SERVICE_FAULTS.get(row["state"], _SERVICE_FAULTS["unreachable"])
    subject = f"{named(row['services'])}: {fault.format(cluster)}"
    endpoints = named(row["endpoints"]) if "endpoints" in row else ""
    parts = endpoints or ", ".join(row["ports"])
    where = f" ({parts})" if parts else ""
    since = f" (since {moment(int(row['since']))})" if row["since"] else ""
    contrast = (
        "other endpoints accept them" if endpoints else "that cluster is not known to be down"
    )
    message = f"{subject}{where}{since}, although {contrast}"
    if not row["in_use"]:
        message += f"; a failover to {cluster} may fail"
    elif not row.get("set_aside", row["state"] == "unreachable"):
        message += "; clients are still sent there, so requests may be failing"
    pods = "the pods at those addresses" if endpoints else f"its pods in {cluster}"
    cure = (
        f"check that {pods} listen, and the firewalls and NetworkPolicies on the "
        "way; if a policy blocks only the agent, allow the agent, annotate the Service with "
        'replicator.dev/probe: "false", or set probes.services to false'
    )
    status = CHECK_FAILED if row["in_use"] else 0
    return Finding(code, message, cure, status, key=f"{subject} {status}")


def of_packet_loss(cluster: str, loss: Json) -> Finding:
    """Report a cluster whose endpoints answer only some probes."""
    subject = f"cluster {cluster}: packet loss"
    whose = f"of {named(loss['only'])} " if loss["only"]["count"] else ""
    message = f"{subject} since {moment(int(loss['since']))}: about {loss['percent']}% of the "
    message += f"probes {whose}time out, at endpoints that answer at other times; "
    cure = f"check the links to {cluster}, and the load and conntrack tables of the nodes; "
    if loss["set_aside"]:
        message += "new connections avoid it where other clusters have enough endpoints"
        cure += _RETURNS
    else:
        message += "traffic moves only from 30%"
        cure += f"to move traffic now, run `replicator drain {cluster}`"
    return Finding("packet_loss", message, cure, key=subject)


def _of_blocked_path(path: Json) -> Finding:
    """Report a cluster that no probe has reached.

    A NetworkPolicy that blocks only the agent looks the same as a missing route, so this is a fault
    only while some clients have nowhere else to go.
    """
    name, at_risk = path["cluster"], path.get("at_risk")
    cure = (
        f"if clients cannot reach {name} either, add routes or set source.advertise to nodes "
        f"there ({NODE_PORT_HINT}); if only the agent is "
        f"blocked, allow it or list {name} in probes.exclude"
    )
    if at_risk and at_risk["count"]:
        message = f"{named(at_risk)}: clients depend on {name}, but none of its endpoints has "
        message += "accepted a probe, so requests may be failing"
        return Finding("traffic_to_unverified_cluster", message, cure, key=message)
    message = f"automatic failover is off for {name}: {path['detail']}"
    cure += f"; until a probe succeeds, an outage there needs `replicator drain {name}`"
    return Finding("path_unverified", message, cure, 0)


def _of_unreachable_path(path: Json) -> Finding:
    name = path["cluster"]
    since = f" since {moment(int(path['since']))}" if path["since"] else ""
    message = f"cluster {name}: pods unreachable{since}: {path['detail']}"
    cure = f"check the nodes of {name}, and the routes and firewalls to its endpoints"
    if path.get("recovering"):
        cure = "no action is needed; repeated outages lengthen this delay"
    elif "refused" in path["detail"]:
        cure += f"; {NODE_PORT_HINT}"
    return Finding("cluster_unreachable", message, cure, about=name)


def of_path(path: Json) -> Iterator[Finding]:
    """Report the verdicts on a remote cluster and its parts."""
    if path["state"] == "unreachable":
        yield _of_unreachable_path(path)
    elif path["blocked"]:
        yield _of_blocked_path(path)
    if loss := path.get("packet_loss"):
        yield of_packet_loss(path["cluster"], loss)
    yield from (_of_zone(path["cluster"], row) for row in path.get("unreachable_zones") or [])
    yield from (of_services(path["cluster"], row) for row in path.get("failing_services") or [])


def of_local_cluster(routing: Json) -> Iterator[Finding]:
    """Report the unreachable zones and endpoints of the agent's own cluster."""
    yield from (_of_zone(row["cluster"], row) for row in routing.get("local_zones") or [])
    yield from (of_services(row["cluster"], row) for row in routing.get("local_endpoints") or [])
