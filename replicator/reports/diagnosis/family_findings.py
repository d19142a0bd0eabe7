"""Reports an IP family that clients use, and that probes have not shown to work."""

from replicator.formats.routing import FamilyState, UnverifiedFamily
from replicator.reports.diagnosis.finding import Facts, Finding, Harm, Sample, Symptom


def cannot_check(family: str, agent: str = "the agent") -> str:
    """Say that an agent's own pod is why probes of an IP family fail."""
    return (
        f"{agent} cannot check {family}, because its own pod has no {family} connectivity; "
        f"whether {family} clients reach other clusters is unknown"
    )


def never_accepted(services: str, family: str, state: str, source: str = "") -> str:
    """Say that services fail probes in an IP family. ``source`` names the probing clusters."""
    subject = f"a port of {services}" if state == FamilyState.PORT_NEVER_ACCEPTED else services
    verb = "did not yet accept" if state == FamilyState.UNDECIDED else "never accepted"
    return f"{subject} {verb} a probe over {family}" + (f" from {source}" if source else "")


def consequence(family: str, *, in_use: bool) -> str:
    """Say what an unverified IP family means for the clients."""
    return f"{family} clients " + ("may be failing" if in_use else "may fail after a failover")


def of_family(cluster: str, row: UnverifiedFamily) -> Finding:
    """Report an IP family of a remote cluster. It is a warning, as only probes may be blocked."""
    family = str(row["family"])
    state = str(row["state"])
    services = Sample.of(row["services"])
    if state == FamilyState.UNCHECKED:
        cure = f"give the agent's pods an {family} address and route, and allow their {family} "
        cure += "egress; a pod that is older than the cluster's second family must be recreated"
        return Finding("family_unchecked", cannot_check(family), cure)
    message = never_accepted(f"{services.listed()} in {cluster}", family, state)
    message += f", so {consequence(family, in_use=row['in_use'])}"
    cure = f"check the {family} routes, firewalls and network policies on the way, and that the "
    cure += f"pods listen on {family}; if a policy blocks only the agent, allow the agent, or "
    cure += 'annotate the Service with replicator.dev/probe: "false"'
    harm = Harm.AT_RISK if row["in_use"] else Harm.NONE
    facts = Facts(cluster, harm=harm, services=services, family=family)
    return Symptom("family_unverified", message, cure, reason=state, key=message, facts=facts)
