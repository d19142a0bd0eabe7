"""Reports the clusters, zones, nodes and services that fail an agent's probes.

``wording`` uses the same phrases for a fault that several agents report.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from clusters.runtime.problem import Code
from replicator.failover.routing.reasons import NEVER_WORKED
from replicator.reports.diagnosis.codes import RETURNS, rule_of
from replicator.reports.diagnosis.family_findings import of_family
from replicator.reports.diagnosis.finding import (
    CHECK_FAILED,
    Facts,
    Finding,
    Harm,
    Sample,
    Symptom,
    named,
)
from replicator.units import moment

if TYPE_CHECKING:
    from replicator.formats.routing import (
        FailingServices,
        PacketLoss,
        PathRow,
        RoutingStatus,
        ServiceSample,
        UnreachableNodes,
        UnreachableZone,
    )


NODE_PORT_HINT = (
    "with node ports, check the firewall, masquerading, and that kube-proxy's nodePortAddresses "
    "covers the advertised addresses"
)
NEVER_ACCEPTED = "never accepted a probe"
_LEADER_CUT_OFF = "the leader itself may be cut off"
_SKIP_PROBES = 'annotate the Service with replicator.dev/probe: "false"'
UNVERIFIED_CURE = (
    "if clients can connect, let firewalls and network policies admit the agent, or "
    f"{_SKIP_PROBES}; if they cannot, check its targetPort, that the pods listen, and that the "
    "ingress rules admit other clusters"
)
_SERVICE_CODES: dict[str, Code] = {
    "unreachable": "service_unreachable",
    "port_unreachable": "service_port_unreachable",
    "endpoint_unreachable": "service_endpoint_unreachable",
    "unverified": "service_unverified",
}


def places(noun: str, sample: Sample) -> str:
    """Name zones or nodes, as in ``nodes a, b``; empty if there are none or one has no name."""
    if not sample.size or "" in sample.names:
        return ""
    return f"{noun if sample.size == 1 else noun + 's'} {sample.listed()}"


def service_fault(code: str, facts: Facts, most: int) -> str:
    """Say which services, ports or endpoints fail probes, with up to ``most`` names of each."""
    names = facts.services.listed(most)
    if code == "service_unverified":
        fault = f"{names} {NEVER_ACCEPTED}"
    elif code == "service_port_unreachable":
        fault = f"a port of {names} no longer accepts probes"
    elif code == "service_endpoint_unreachable":
        fault = f"some endpoints of {names} fail probes"
    else:
        fault = f"{names} no longer {'accepts' if facts.services.size == 1 else 'accept'} probes"
    return f"{fault} ({facts.parts.listed(most)})" if facts.parts.size else fault


def only_node(facts: Facts) -> str:
    """Name the node of the failing pods; empty unless they all run on one."""
    return places("node", facts.nodes) if facts.nodes.size == 1 else ""


def service_cure(facts: Facts) -> str:
    """Return the next step for pods that no longer accept probes."""
    route = f"the route to {node}, " if (node := only_node(facts)) and not facts.refused else ""
    return f"check that the pods listen, {route}and the firewalls and network policies on the way"


def place_fault(facts: Facts, where: str = "") -> str:
    """Say which nodes are unreachable, or which zones if ``facts`` has no nodes."""
    return f"{places('node', facts.nodes) or places('zone', facts.zones)}{where} unreachable"


def place_cure(facts: Facts) -> str:
    """Return the next step for unreachable nodes, or for a zone if ``facts`` has no nodes."""
    if not facts.nodes.size:
        where = "in that zone"
        suspects = "that zone's nodes"
        targets = "its endpoints"
    elif facts.nodes.size == 1:
        where = "on that node"
        suspects = "that node"
        targets = "its pod CIDR"
    else:
        where = "on those nodes"
        suspects = "those nodes"
        targets = "their pod CIDRs"
    if facts.harm:  # Traffic never moved away.
        return f"check {suspects}, and the network of the leader's node"
    if facts.refused:
        return f"{refusal_cure(where)}; {RETURNS}"
    return f"check {suspects}, and the routes and firewalls to {targets}; {RETURNS}"


def loss_rate(percent: int, whose: str = "") -> str:
    """Say how many probes time out. ``whose`` limits that to some services, as in " of a/b"."""
    return f"{percent}% of the probes{whose} time out"


def why_traffic_stays(facts: Facts, most: int = 5) -> str:
    """Say why the services of overloaded or scarce pods stay on a path with severe loss."""
    if facts.overloaded:
        why = "the pods that would take the traffic time out too, or did in the last two minutes"
        why += ", which suggests overload"
    else:
        why = "the other clusters have too few endpoints"
        why += " that answer reliably" if facts.crowded else ""
    return f"the endpoints stay in use for {facts.services.listed(most)}, because {why}"


def loss_cure(links: str) -> str:
    """Return the next step for packet loss on ``links``, such as "the uplink of west"."""
    return f"check {links}, and the load and conntrack tables of the nodes"


def refusal_cure(where: str) -> str:
    """Return the next step for refused connections. ``where`` is a place, such as "in west"."""
    return f"check that the servers {where} listen, and that no firewall rejects connections"


def _of_place(code: Code, facts: Facts, evidence: str, why_used: str) -> Finding:
    """Report a zone or nodes. ``why_used`` is added if the cluster's clients still go there."""
    subject = f"cluster {facts.cluster}: {place_fault(facts)}"
    message = f"{subject} since {moment(facts.since_ns)}: {evidence}"
    if facts.harm:
        message += f"; clients in {facts.cluster} still use those pods, because {why_used}"
        subject += " and in use"
    return Symptom(code, message, place_cure(facts), about=facts.cluster, key=subject, facts=facts)


def _place_facts(cluster: str, row: UnreachableZone | UnreachableNodes) -> Facts:
    harm = Harm.AT_RISK if row.get("withheld") else Harm.NONE
    return Facts(cluster, int(row["since"]), harm=harm, refused=row["refused"])


def _of_zone(cluster: str, row: UnreachableZone) -> Finding:
    facts = _place_facts(cluster, row)._replace(zones=Sample(1, (str(row["zone"]),)))
    evidence = "its pods failed probes while another zone accepted them"
    why_used = f"{_LEADER_CUT_OFF}, or because another local zone is already set aside"
    return _of_place("zone_unreachable", facts, evidence, why_used)


def _of_nodes(cluster: str, row: UnreachableNodes) -> Finding:
    facts = _place_facts(cluster, row)._replace(
        services=Sample.of(row["services"]), zones=Sample.of(row["zones"]), nodes=Sample.of(row)
    )
    its = "its" if facts.nodes.size == 1 else "their"
    evidence = f"{its} pods fail probes while other nodes accept them"
    if facts.services.size:
        evidence += f" ({named(row['services'])})"
    return _of_place("node_unreachable", facts, evidence, _LEADER_CUT_OFF)


def of_services(cluster: str, row: FailingServices) -> Finding:
    """Report services whose pods in ``cluster`` fail the agent's connection probes.

    The finding is a fault if the pods accepted probes before and clients need them, else a warning.
    """
    code = _SERVICE_CODES.get(row["state"], "service_unreachable")
    endpoints = Sample.of(row.get("endpoints"))
    facts = Facts(
        cluster,
        int(row["since"] or 0),
        services=Sample.of(row["services"]),
        zones=Sample.of(row["zones"]),
        nodes=Sample.of(row["nodes"]),
        parts=endpoints
        if endpoints.size
        else Sample(len(row["ports"]), tuple(map(str, row["ports"]))),
        refused=row["refused"],
    )
    most = max(len(facts.services.names), len(facts.parts.names))
    message = f"cluster {cluster}: {service_fault(code, facts, most)}"
    if facts.since_ns:
        message += f" since {moment(facts.since_ns)}"
    if endpoints.size:
        message += ", although other endpoints accept them"
    else:
        message += ", although that cluster is not known to be down"
    if not row["in_use"]:
        message += f"; a failover to {cluster} may fail"
    elif code == "service_unverified":
        message += "; it has no automatic failover of its own"
    elif not row["set_aside"]:
        message += "; clients are still sent there, so requests may be failing"
        facts = facts._replace(harm=Harm.AT_RISK)
    cure = f"{service_cure(facts)}; if a policy blocks only the agent, allow the agent, or "
    cure += _SKIP_PROBES
    status = CHECK_FAILED if row["in_use"] else 0
    if code == "service_unverified":
        cure, status = UNVERIFIED_CURE, 0
    key = f"{named(row['services'])}: {code} in {cluster} {status}"
    return Symptom(code, message, cure, status, key=key, facts=facts)


def of_packet_loss(cluster: str, loss: PacketLoss, serves: ServiceSample | None = None) -> Finding:
    """Report packet loss to a cluster. ``serves`` are the services whose clients still go there."""
    kept = Sample.of(loss["kept"])
    crowded = Sample.of(loss["crowded"])
    overloaded = Sample.of(loss["overloaded"])
    only = Sample.of(loss["only"])
    facts = Facts(cluster, int(loss["since"]), parts=only, percent=int(loss["percent"]))
    if overloaded.size:
        facts = facts._replace(harm=Harm.AT_RISK, services=overloaded, overloaded=True)
    elif kept.size:
        facts = facts._replace(
            harm=Harm.AT_RISK, services=kept, kept=True, crowded=bool(crowded.size)
        )
    elif not loss["set_aside"] and (served := Sample.of(serves)).size:
        facts = facts._replace(harm=Harm.AT_RISK, services=only if only.size else served)

    subject = f"cluster {cluster}: packet loss"
    rate = loss_rate(facts.percent, f" of {named(loss['only'])}" if only.size else "")
    message = f"{subject} since {moment(facts.since_ns)}: about {rate}, "
    message += "at endpoints that answer at other times; "
    cure = loss_cure(f"the links to {cluster}") + "; the loss may be at either end of the path"
    if facts.overloaded:
        message += why_traffic_stays(facts)
        cure = "add pods to those services, or reduce their load; if the timeouts remain, "
        cure += f"check the links to {cluster}"
    elif facts.kept:
        message += why_traffic_stays(facts)
    elif loss["set_aside"]:
        message += "new connections avoid it"
        cure += f"; {RETURNS}"
    else:
        message += "traffic moves only from 30%"
    return Symptom("packet_loss", message, cure, key=subject, facts=facts)


def _of_blocked_path(path: PathRow, *, kubernetes: bool) -> Finding:
    """Report a remote cluster in which no pod has ever accepted a probe from this agent.

    A NetworkPolicy that blocks only the agent looks the same as a missing route, so the finding is
    a fault only while some clients have nowhere else to go.
    """
    name = path["cluster"]
    at_risk = path["at_risk"]
    cure = f"if clients cannot reach {name} either, add routes"
    if path["refused"]:
        cure = refusal_cure(f"in {name}")
    elif kubernetes:
        cure += " or set source.advertise to nodes there, which headless Services cannot use"
    if kubernetes:
        cure += f" ({NODE_PORT_HINT})"
    cure += f"; if only the agent is blocked, allow it or list {name} in probes.exclude"
    if path["never_worked"]:
        cure += f"; {name} is {NEVER_WORKED}"
    elif path["unanswered"]:
        cure += f"; under affinity local, {name} comes last unless a failover list names it"
    facts = Facts(name)
    if (served := Sample.of(path["serves"])).size:
        facts = Facts(name, harm=Harm.AT_RISK, services=served)
    if at_risk and at_risk["count"]:
        message = f"{named(at_risk)}: clients depend on {name}, but none of its endpoints has "
        message += "accepted a probe, so requests may be failing"
        return Symptom("traffic_to_unverified_cluster", message, cure, key=message, facts=facts)
    message = f"automatic failover is off for {name}: {path['detail']}"
    if served.size:
        message += f"; it gets traffic of {named(path['serves'])}, which may be failing"
    if not path["never_worked"]:
        cure += "; until a probe succeeds, an outage there moves no traffic"
    return Symptom("path_unverified", message, cure, key=name, facts=facts)


def _of_unreachable_path(path: PathRow, *, kubernetes: bool) -> Finding:
    name = path["cluster"]
    since = f" since {moment(int(path['since']))}" if path["since"] else ""
    message = f"cluster {name}: pods unreachable{since}: {path['detail']}"
    cure = rule_of("cluster_unreachable").step.format(name)
    if path["recovering"]:
        cure = "no action is needed; repeated outages lengthen this delay"
    elif path["cause"] == "refused":
        cure = refusal_cure(f"in {name}") + (f"; {NODE_PORT_HINT}" if kubernetes else "")
    facts = Facts(name, int(path["since"] or 0), detail=str(path["detail"]))
    reason = path["cause"]
    facts = facts._replace(recovering=bool(path["recovering"]), refused=reason == "refused")
    return Symptom("cluster_unreachable", message, cure, about=name, reason=reason, facts=facts)


def _of_unprobed(cluster: str, services: Sample) -> Finding:
    message = f"{services.listed()}: clients stay on {cluster}, where they cannot be probed "
    message += "and everything that can be probed fails, so requests may be failing"
    cure = f"check whether {cluster} is down; `replicator impact {cluster}` shows the alternatives"
    facts = Facts(cluster, harm=Harm.AT_RISK, services=services)
    return Symptom("traffic_to_suspect_cluster", message, cure, key=message, facts=facts)


def of_path(path: PathRow, *, kubernetes: bool) -> Iterator[Finding]:
    """Report what probes found in a remote cluster: outages, packet loss and blocked pods."""
    if path["state"] == "unreachable":
        yield _of_unreachable_path(path, kubernetes=kubernetes)
    elif path["blocked"]:
        yield _of_blocked_path(path, kubernetes=kubernetes)
    if loss := path["packet_loss"]:
        yield of_packet_loss(path["cluster"], loss, path["serves"])
    if (unprobed := Sample.of(path["unprobed"])).size:
        yield _of_unprobed(path["cluster"], unprobed)
    if nodes := path["unreachable_nodes"]:
        yield _of_nodes(path["cluster"], nodes)
    yield from (_of_zone(path["cluster"], row) for row in path.get("unreachable_zones") or [])
    yield from (of_services(path["cluster"], row) for row in path["failing_services"])
    yield from (of_family(path["cluster"], row) for row in path.get("unverified_families") or [])


def of_local_cluster(routing: RoutingStatus) -> Iterator[Finding]:
    """Report the unreachable zones, nodes and endpoints of the agent's own cluster."""
    yield from (_of_zone(row["cluster"], row) for row in routing.get("local_zones") or [])
    yield from (_of_nodes(row["cluster"], row) for row in routing.get("local_nodes") or [])
    yield from (of_services(row["cluster"], row) for row in routing.get("local_endpoints") or [])
