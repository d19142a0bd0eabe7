"""Builds the entries that ``doctor`` prints: one per root cause, ordered by harm to clients."""

from collections.abc import Mapping
from dataclasses import dataclass

from replicator.reports.diagnosis.codes import Kind, Trait
from replicator.reports.diagnosis.finding import Finding, Harm
from replicator.reports.diagnosis.grouping import group
from replicator.reports.diagnosis.impact import (
    Impact,
    impact_of,
    left_by_drain,
    stranded_by_drain,
    unable_to_write,
)
from replicator.reports.diagnosis.reports import Diagnosis, Reports, answered
from replicator.reports.diagnosis.root_causes import PLACES, RootCause, union_of
from replicator.reports.diagnosis.services import may_be_intended
from replicator.reports.diagnosis.wording import MAX_NAMES, names_of, words_of
from replicator.units import moment, plural

_BETWEEN_CLUSTERS = (
    Kind.REJECTED,
    Kind.PODS_UNREACHABLE,
    Kind.MTU,
    Kind.LOSS,
    Kind.LINK,
    Kind.BLOCKED,
)
_UNCERTAIN = (Kind.BLOCKED, Kind.FAMILY)
_HARMS = {
    Harm.FAILING: "failing",
    Harm.AT_RISK: "possibly failing",
    Harm.OUTDATED: "served from endpoints that are no longer updated",
    Harm.SERVED: "served by other endpoints",
}


@dataclass(frozen=True, slots=True)
class Entry:
    """One cause of findings.

    ``scope`` is cluster, path, zone, node, service, or agent for a problem that an agent reports
    about itself. ``clusters`` are where the fault is; for a path, its ends. ``parts`` are the
    first few failing zones, nodes or services. ``code`` is that of the finding that shows the
    cause. ``since`` is in Unix nanoseconds, or null if no agent knows.
    ``services`` counts each affected service once, as failing, at_risk, outdated or served.
    ``items`` are the positions of the findings in the list of all findings.
    """

    code: str
    scope: str
    clusters: list[str]
    parts: list[str]
    subject: str
    message: str
    since: str | None
    details: list[str]
    impact: str
    services: dict[str, int]
    cure: str
    exit_status: int
    seen_in: list[str]
    items: list[int]

    def headline(self) -> str:
        """Say what is wrong, where and since when."""
        label = "" if self.exit_status else "warning: "
        since = f" since {moment(int(self.since))}" if self.since else ""
        if since and self.code in {"services_affected", "clients_without_endpoints"}:
            since = f"; failing{since}"  # The message ends with the cause, which may be older.
        return f"{self.subject}: {label}{self.message}{since}"

    def lines(self) -> list[str]:
        """Return what is wrong, the effect on clients, the evidence and the next step."""
        rest = filter(None, (self.impact, *self.details, self.cure))
        return [self.headline(), *(f"    {line}" for line in rest)]


def entries_of(
    reports: Reports, clusters_by_finding: Mapping[Finding, list[str]], now_ns: int
) -> list[Entry]:
    """Build the report of ``doctor``: one entry per root cause, the most harmful to clients first.

    ``reports`` has each cluster's answer, and ``clusters_by_finding`` says which clusters report
    each finding.
    """
    groups = group(reports, clusters_by_finding)
    unwritten = unable_to_write(groups)
    positions = {
        finding.key or finding: number for number, finding in enumerate(clusters_by_finding)
    }
    ranked = []
    for cause in groups:
        impact = impact_of(cause, unwritten)
        words = words_of(cause, reports)
        findings = [seen.finding for seen in cause.members]
        status = max(finding.exit_status for finding in findings)
        scope, clusters = _place(cause)
        # Blocked probes are only a warning, but the services that depend on the path may fail.
        has_impact = (status and not cause.traces) or (cause.kind in _UNCERTAIN and impact)
        entry = Entry(
            code=cause.evidence[0].code,
            scope=scope,
            clusters=clusters,
            parts=_parts(cause),
            subject=words.subject,
            message=words.message,
            since=_since(cause, now_ns),
            details=list(words.details),
            impact=_impact_text(cause, impact, groups) if has_impact else "",
            services={
                harm.name.lower(): impact[harm].services.size if harm in impact else 0
                for harm in _HARMS
            },
            cure=_drain_advice(cause, groups, reports, words.cure),
            exit_status=status,
            seen_in=list(dict.fromkeys(seen.observer for seen in cause.members)),
            items=sorted({positions[finding.key or finding] for finding in findings}),
        )
        ranked.append((_rank(cause, impact, status), entry))
    return [entry for _, entry in sorted(ranked, key=lambda pair: pair[0], reverse=True)]


def _rank(cause: RootCause, impact: Impact, status: int) -> tuple[int, ...]:
    """Return a root cause's sort key: faults before warnings, and each by harm to clients."""
    if all(seen.facts.trace and not seen.facts.trace.fault for seen in cause.members):
        status = 0  # Unready pods fail the check, but must not push an outage down the list.
    # A lost API server and an impaired leader's node harm clients, but name no service.
    unnamed = Harm.OUTDATED if cause.kind is Kind.API_SERVER else Harm.NONE
    if cause.evidence[0].code == "leader_node_impaired":
        unnamed = Harm.AT_RISK
    harm = max(unnamed, *impact, *(seen.facts.harm for seen in cause.members))
    size = impact[harm].services.size if harm in impact else 0
    is_intended = bool(cause.traces) and not status and all(map(may_be_intended, cause.traces))
    is_urgent = harm > Harm.SERVED and not is_intended
    return bool(status), is_urgent, harm, size, status, bool(cause.traces)


def _place(cause: RootCause) -> tuple[str, list[str]]:
    blamed = cause.suspect.blamed
    if cause.kind in _BETWEEN_CLUSTERS:
        return ("cluster", [blamed]) if blamed else ("path", cause.suspect.clusters)
    if cause.kind in PLACES:
        return cause.kind.value, [blamed]
    if cause.traces:
        return "service", sorted({name for trace in cause.traces for name in trace.clusters})
    if cause.kind in {Kind.UNVERIFIED, Kind.FAMILY}:
        return "service", sorted({seen.facts.cluster for seen in cause.evidence})
    scope = "node" if cause.evidence[0].finding.has(Trait.CLIENT_NODE) else "agent"
    return scope, sorted({seen.observer for seen in cause.evidence})


def _parts(cause: RootCause) -> list[str]:
    if cause.traces or cause.kind is Kind.FAMILY:
        return list(union_of(cause.evidence, "services").names)
    is_client = cause.evidence[0].finding.has(Trait.CLIENT_NODE)
    place = PLACES.get(Kind.NODE if is_client else cause.kind)
    return list(union_of(cause.evidence, place).names) if place else []


def _since(cause: RootCause, now_ns: int) -> str | None:
    """Return when a root cause began, in Unix nanoseconds, from the earliest time in its findings.

    Return None if no time is known, or if ``doctor`` quotes the finding's message, which states its
    own time.
    """
    if cause.kind is Kind.OTHER:
        return None
    facts = [seen.facts for seen in cause.evidence]
    times = [fact.since_ns for fact in facts if fact.since_ns]
    times += [now_ns - int(fact.seconds * 1e9) for fact in facts if fact.seconds]
    return str(min(times)) if times else None


def _may_have_unlisted_routes(cause: RootCause, groups: list[RootCause]) -> bool:
    """Whether the services that a fault has moved could be missing from abbreviated reports."""
    routes = (seen.facts for other in groups for seen in other.members if seen.facts.reasons)
    return any(
        not route.services.exact
        or (cause.suspect.blamed in dict(route.reasons) and not route.services.is_complete)
        for route in routes
    )


def _impact_text(cause: RootCause, impact: Impact, groups: list[RootCause]) -> str:
    if not impact:
        known = cause.kind in _BETWEEN_CLUSTERS or cause.kind in PLACES
        if not known or any(seen.facts.harm for seen in cause.members):
            return ""
        if _may_have_unlisted_routes(cause, groups):
            return ""
        return "no route has changed in the clusters that answered"
    return "; ".join(
        f"{'' if services.exact else 'at least '}{plural(services.size, 'service')} "
        f"{_HARMS[harm]} for clients in {names_of(clients)}"
        + (f" ({services.listed(MAX_NAMES)})" if services.names else "")
        for harm, (services, clients) in impact.items()
    )


def _drain_candidate(cause: RootCause, reports: Reports) -> tuple[str, str] | None:
    """Return a cluster that ``doctor`` could advise draining because of this fault, or None.

    Such a cluster still receives client traffic although requests to it are at risk of failing. The
    second value is a phrase for the advice, such as "if east is down".
    """
    blamed = cause.suspect.blamed
    if any(seen.facts.overloaded or seen.facts.crowded for seen in cause.members):
        return None
    if cause.is_dns_fault and not cause.has_lost_link:
        return None
    for seen in cause.members:
        cluster = seen.facts.cluster
        view = reports.get(seen.observer)
        is_immovable = isinstance(view, Diagnosis) and cluster in view.only_members
        if seen.facts.harm is not Harm.AT_RISK or is_immovable:
            continue
        if seen.code == "traffic_to_suspect_cluster":
            return cluster, f"if {cluster} is down"
        if seen.code in {"packet_loss", "path_mtu"} and cluster == blamed:
            return cluster, "to move the other clusters' clients meanwhile"
        unheard = not blamed and not isinstance(reports.get(cluster), Diagnosis)
        # A drain would also move the clients of a cluster that still reaches those pods.
        is_up = any(cluster in other.answering for other in answered(reports).values())
        if (
            seen.code == "traffic_to_silent_cluster"
            and (cluster == blamed or unheard)
            and not is_up
        ):
            return cluster, f"if {cluster} is down"
    return None


def _drain_advice(cause: RootCause, groups: list[RootCause], reports: Reports, cure: str) -> str:
    """Extend the advice in ``cure`` with ``replicator drain``, to move clients off a bad cluster.

    The command is suggested only if the clients are known to have somewhere else to go. Otherwise
    the advice names the services that do not, or suggests ``replicator impact``.
    """
    if (candidate := _drain_candidate(cause, reports)) is None:
        return cure
    cluster, when = candidate
    stranded = stranded_by_drain(cluster, reports)
    if stranded is not None and stranded.size:
        return f"{cure}; only {cluster} can serve {stranded.listed(MAX_NAMES)}"
    # The alternatives may be in a cluster that has a fault of its own.
    others = (other for other in groups if other is not cause and other.kind in _BETWEEN_CLUSTERS)
    if stranded is None or any(
        seen.finding.exit_status for other in others for seen in other.members
    ):
        return f"{cure}; `replicator impact {cluster}` shows where its traffic could go"
    cure += "; a drain outlasts the fault until you undrain it"
    if cause.kind in {Kind.LOSS, Kind.MTU} and (left := left_by_drain(cluster, reports)):
        cure = f"{cure}; {left}"
        when = "if those can take the load"
    return f"{cure}; {when}, run `replicator drain {cluster}`"
