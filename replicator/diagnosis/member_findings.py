"""Reports database pods that stay in a headless Service's DNS although they may be down."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING

from replicator.diagnosis.finding import Facts, Finding, Harm, Sample, Symptom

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
            lost = services if is_dark else Sample.of(row.get("lost"))
            pods = Sample.of(row.get("pods"))
            facts = Facts(name, harm=Harm.AT_RISK, services=services, parts=pods, lost=lost)
            cure = members_cure(name, pods, lost.names)
            yield Symptom("traffic_to_failing_members", message, cure, key=message, facts=facts)


def members_cure(cluster: str, pods: Sample, lost: Sequence[str]) -> str:
    """Return advice on dead ``pods`` that stay in a headless Service's DNS.

    A drain of the Service removes the names of all its members in the cluster, so it is offered
    only for the ``lost`` services, which have no working member there.
    """
    cure = f"repair {pods.listed() or 'those members'} or the network to {cluster}"
    cure += "; clients of a second Service avoid dead members"
    if lost:
        drains = (
            shlex.join(("replicator", "drain", cluster, "--service", service)) for service in lost
        )
        commands = ", ".join(f"`{command}`" for command in drains)
        cure += f"; if no cluster can reach any of the service's members there, {commands} "
        cure += "removes their names until you undrain it"
    return cure
