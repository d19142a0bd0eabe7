"""Reports database pods that stay in DNS although they may be down, or are healthy but left out."""

import shlex
from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING

from replicator.reports.diagnosis.finding import Facts, Finding, Harm, Sample, Symptom

if TYPE_CHECKING:
    from replicator.formats.routing import RoutingStatus


def of_members(routing: RoutingStatus, silent: Collection[str | None]) -> Iterator[Finding]:
    """Report StatefulSet pods that could be down but stay in a headless Service's DNS records.

    Such pods fail probes, or their cluster seems down. ``silent`` are the clusters whose heartbeats
    have stopped.
    """
    paths = {path["cluster"]: path for path in routing.get("paths") or []}
    for row in routing.get("members") or []:
        name = str(row["cluster"])
        path = paths.get(row["cluster"])
        suspect, state = (path.get("suspect"), path.get("state")) if path else (False, None)
        is_dark = name in silent and state != "reachable"
        if (services := Sample.of(row["services" if suspect or is_dark else "failing"])).size:
            message = f"{services.listed()}: the members in {name} keep their DNS names, "
            message += "so clients of the shared name still get addresses that may be dead"
            # A whole cluster returns with its members, which a drain would keep from rejoining.
            is_up = state == "reachable" and name not in silent
            lost = Sample.of(row["lost"]) if is_up else Sample()
            pods = Sample.of(row["pods"])
            facts = Facts(name, harm=Harm.AT_RISK, services=services, parts=pods, lost=lost)
            cure = members_cure(name, pods, lost.names)
            yield Symptom("traffic_to_failing_members", message, cure, key=message, facts=facts)


def of_drained_members(routing: RoutingStatus, silent: Collection[str | None]) -> Iterator[Finding]:
    """Warn of healthy members that cannot rejoin, because a drain has outlasted its cause."""
    paths = routing.get("paths") or []
    reached = {path["cluster"] for path in paths if path["state"] == "reachable"}
    for row in routing.get("drained_members") or []:
        name = str(row["cluster"])
        if name in silent and name not in reached:
            continue
        services = Sample.of(row["services"])
        message = f"the ready members of {services.listed()} in {name} have no DNS names "
        message += "because of a drain, so their peers cannot reach them"
        commands = _commands("undrain", name, services.names)
        cure = f"unless you have removed them from their database, run {commands}"
        yield Symptom("members_drained", message, cure, about=name, key=message)


def staying_clients(routing: RoutingStatus, cluster: str) -> str:
    """Return a clause on the clients that a drain of a whole cluster leaves on its members."""
    for row in routing.get("members") or []:
        if row["cluster"] == cluster:
            services = Sample.of(row["services"]).listed()
            return f", but clients that dial the members of {services} stay"
    return ""


def _commands(verb: str, cluster: str, services: Sequence[str]) -> str:
    lines = (shlex.join(("replicator", verb, cluster, "--service", name)) for name in services)
    return ", ".join(f"`{line}`" for line in lines)


def members_cure(cluster: str, pods: Sample, lost: Sequence[str]) -> str:
    """Return advice on dead ``pods`` that stay in a headless Service's DNS.

    A drain of the Service removes the names of all its members in the cluster, so it is offered
    only for the ``lost`` services, which have no working member in a cluster that is up.
    """
    cure = f"repair {pods.listed() or 'those members'} or the network to {cluster}"
    cure += "; clients that dial members, as Kafka's do, can stay until their own timeout, and "
    cure += "only traffic through a second Service of those pods avoids dead members"
    if lost:
        cure += "; members without names cannot rejoin until you undrain them, so only if they "
        cure += f"are gone for long, remove their names with {_commands('drain', cluster, lost)}"
    return cure
