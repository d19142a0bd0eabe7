"""Reports database pods that stay in a headless Service's DNS although they may be down."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator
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
        name, path = str(row["cluster"]), paths.get(row["cluster"])
        suspect, state = (path.get("suspect"), path.get("state")) if path else (False, None)
        may_be_down = suspect or (name in silent and state != "reachable")
        if (services := Sample.of(row["services" if may_be_down else "failing"])).size:
            message = f"{services.listed()}: the members in {name} keep their DNS names, "
            message += "so clients of the shared name still get addresses that may be dead"
            facts = Facts(name, harm=Harm.AT_RISK, services=services)
            cure = members_cure(name, services)
            yield Symptom("traffic_to_failing_members", message, cure, key=message, facts=facts)


def members_cure(cluster: str, services: Sample) -> str:
    """Return advice on keeping clients from dead pods that stay in a headless Service's DNS.

    The advice drains the one Service, because draining the whole cluster leaves those DNS records.
    """
    service = services.names[0] if services.size == 1 else "NAMESPACE/SERVICE"
    command = shlex.join(("replicator", "drain", cluster, "--service", service))
    return f"give clients a second Service, or run `{command}`, which removes those names"
