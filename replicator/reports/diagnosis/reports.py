"""Reads what each cluster's agent reports, and merges equal findings."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, NamedTuple

from replicator.errors import ReplicatorError, UnreachableError
from replicator.reports.diagnosis.document import has_source_directory, routing_of
from replicator.reports.diagnosis.finding import CHECK_FAILED, INCOMPLETE, Finding, Sample, Symptom
from replicator.reports.diagnosis.findings import assess, findings_of, notices_of
from replicator.reports.diagnosis.services import unexported_of
from replicator.reports.diagnosis.steps import Trace
from replicator.reports.diagnosis.tls_causes import differing_bundles
from replicator.reports.diagnosis.tls_facts import TlsFacts, tls_facts
from replicator.reports.diagnosis.undrain_advice import without_undrain
from replicator.units import listed, natural_order

if TYPE_CHECKING:
    from replicator.formats.routing import PathRow
    from replicator.reports.diagnosis.document import StatusResponse


class Remainder(NamedTuple):
    """How many ``endpoints`` a service would keep after a cluster's drain, of its ``total`` now."""

    service: str
    endpoints: int
    total: int


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """One agent's report: its findings, and the clusters that it reaches and routes to."""

    version: str
    findings: list[Finding]
    notices: list[Finding]
    linked: frozenset[str] = frozenset()
    """The peers that it is connected to."""
    reached: frozenset[str] = frozenset()
    """The clusters whose pods accept its probes."""
    serves: Mapping[str, Sample] = field(default_factory=dict)
    """The services whose clients go to each remote cluster."""
    without_alternative: Mapping[str, Sample] = field(default_factory=dict)
    """Those that could go nowhere else."""
    answering: frozenset[str] = frozenset()
    """The reached clusters in which some pods are known not to be failing their probes."""
    relayed: frozenset[str] = frozenset()
    """The clusters that it hears from, but is not meant to connect to."""
    unexported: Mapping[str, Trace | None] | None = None
    """Why it does not export each service that only others export; None for a standby."""
    tls: TlsFacts = field(default_factory=TlsFacts)
    drain_leaves: Mapping[str, Remainder] = field(default_factory=dict)
    """The worst case for each cluster whose drain would leave a service too few endpoints."""
    only_members: frozenset[str] = frozenset()
    """The clusters in which its clients use only database members, which no drain moves."""
    members: Mapping[str, Sample] = field(default_factory=dict)
    """The services whose members in each cluster have DNS names for its clients."""
    has_source_directory: bool = False
    unanswered: frozenset[str] = frozenset()
    """The clusters in which no pod accepts its probes."""
    failing: frozenset[tuple[str, str]] = frozenset()
    """The first clusters and services of which no pod accepts them."""


type Reports = Mapping[str, Diagnosis | ReplicatorError]
"""Each cluster's report, or why it is missing. The first cluster has queried the others."""


def diagnosis_of(status: StatusResponse) -> Diagnosis:
    """Extract the findings and the connectivity of one agent from its status document.

    A malformed document raises here, and not later while agents are compared. The findings are
    derived again, because their JSON lacks the details that grouping by cause needs. Reported
    findings with other codes, as from a newer agent, are kept.
    """
    version = str(status["agent"]["version"])
    reported = findings_of(status)
    assessed = assess(status)
    codes = {finding.code for finding in assessed}
    paths = {str(row["cluster"]): row for row in routing_of(status).get("paths") or []}
    peers = status.get("peers") or []
    members = routing_of(status).get("members") or []
    reached = frozenset(name for name, row in paths.items() if row["state"] == "reachable")
    fresh = (row for row in status.get("clusters") or [] if row.get("state") == "fresh")
    chosen = {row.get("cluster") for row in peers if row.get("state") != "not_chosen"}
    return Diagnosis(
        version,
        [*assessed, *(finding for finding in reported if finding.code not in codes)],
        notices_of(status),
        frozenset(str(row.get("cluster")) for row in peers if row.get("state") == "connected"),
        reached,
        {name: Sample.of(row["serves"]) for name, row in paths.items()},
        {name: Sample.of(row["without_alternative"]) for name, row in paths.items()},
        answering=frozenset(name for name in reached if not paths[name]["suspect"]),
        relayed=frozenset(str(row.get("cluster")) for row in fresh) - chosen,
        unexported=unexported_of(status),
        tls=tls_facts(status),
        has_source_directory=has_source_directory(status),
        unanswered=frozenset(
            name for name, row in paths.items() if row["blocked"] or row["state"] == "unreachable"
        ),
        failing=frozenset(
            (name, service) for name, row in paths.items() for service in _failing_services(row)
        ),
        only_members=frozenset(str(row["cluster"]) for row in members if row["only"]),
        members={str(row["cluster"]): Sample.of(row["services"]) for row in members},
        drain_leaves={
            name: Remainder(str(left["service"]), int(left["endpoints"]), int(left["of"]))
            for name, row in paths.items()
            if (left := row["drain_leaves"])
        },
    )


def _failing_services(path: PathRow) -> Iterator[str]:
    yield from Sample.of(path.get("never_answered")).names
    for row in path["failing_services"]:
        if row["state"] != "endpoint_unreachable":
            yield from Sample.of(row["services"]).names


def failing_from(reports: Reports, cluster: str, service: str) -> list[str]:
    """Return the other clusters whose probes do not reach a service's pods in ``cluster``."""
    return sorted(
        name
        for name, view in answered(reports).items()
        if cluster in view.unanswered or (cluster, service) in view.failing
    )


def answered(reports: Reports) -> dict[str, Diagnosis]:
    """Return the reports of the agents that answered the status query of ``doctor``, by cluster."""
    return {name: report for name, report in reports.items() if isinstance(report, Diagnosis)}


def with_unasked(reports: Reports, clusters: Iterable[str]) -> Reports:
    """Add the clusters that were not queried, so that no advice assumes a complete view."""
    unasked = UnreachableError("there is no link", cure="", code="no_link")
    return {**reports, **{name: unasked for name in clusters if name not in reports}}


def cross_checked(reports: Reports) -> Reports:
    """Withhold each agent's advice to undrain a cluster whose pods any agent cannot reach."""
    views = answered(reports)
    checked = dict(reports)
    findings = (finding for view in views.values() for finding in view.findings)
    down = {finding.about for finding in findings if finding.code == "cluster_unreachable"}
    for name, view in views.items():
        checked[name] = replace(
            view,
            findings=[without_undrain(finding, down) for finding in view.findings],
            notices=[without_undrain(notice, down) for notice in view.notices],
        )
    return checked


def unchecked(reports: Reports) -> list[str]:
    """Return the clusters that ``doctor`` cannot query, as its agent hears them only via others."""
    asker = next(iter(reports), "")
    views = answered(reports)
    names = views[asker].relayed.intersection(reports) - views.keys() if asker in views else set()
    # A cluster that used to dial in stays fresh for a while, although nothing relays it.
    return sorted(names) if any(view.linked & names for view in views.values()) else []


def notices_in(reports: Reports) -> dict[Finding, list[str]]:
    """Return each distinct informational note, such as a drain, with the clusters reporting it."""
    merged = merge({name: view.notices for name, view in answered(reports).items()})
    notices = {_with_doubt(notice, reports): seen for notice, seen in merged.items()}
    if names := unchecked(reports):
        message = f"not checked, because only relays connect them to this cluster: {listed(names)}"
        notices[Finding("clusters_unchecked", message, clusters=tuple(names))] = list(reports)[:1]
    return notices


def _has_moved(notice: Finding) -> bool | None:
    return notice.facts.has_moved if isinstance(notice, Symptom) else None


def _with_doubt(notice: Finding, reports: Reports) -> Finding:
    """Call an evacuation complete only if every cluster says that its own clients have moved."""
    if _has_moved(notice) is None or notice.services:
        return notice
    moved = {
        name
        for name, view in answered(reports).items()
        if any(own.key == notice.key and _has_moved(own) for own in view.notices)
    }
    if not (unknown := listed(sorted(reports.keys() - moved))):
        return notice
    message = notice.message.replace(" is evacuated ", " may be only partly evacuated ", 1)
    return replace(notice, message=f"{message}: it is unknown whether clients in {unknown} moved")


def merge(reported: Mapping[str, list[Finding]]) -> dict[Finding, list[str]]:
    """Merge the findings in which clusters report the same fault, and list those clusters.

    Such findings have equal keys. The merged finding has the highest of their exit statuses.
    """
    merged: dict[str, tuple[Finding, list[str]]] = {}
    for cluster, findings in reported.items():
        for finding in findings:
            first, seen = merged.get(finding.key, (finding, []))
            worst = max(first.exit_status, finding.exit_status)
            if _knows_more(finding, cluster, first):
                first = finding
            merged[finding.key] = (replace(first, exit_status=worst), [*seen, cluster])
    return {finding: list(dict.fromkeys(seen)) for finding, seen in merged.values()}


def _knows_more(notice: Finding, reporter: str, first: Finding) -> bool:
    """Whether a notice names clients that an evacuation left. The evacuated cluster has most."""
    leaves_clients = notice.code == "cluster_excluded" and bool(notice.services)
    return leaves_clients and (not first.services or notice.about == reporter)


def examine(reports: Reports) -> dict[Finding, list[str]]:
    """Return each distinct fault or warning of all agents, with the clusters that report it.

    An agent's failure to answer is included only if no other finding is about its cluster.
    """
    views = answered(reports)
    versions: dict[str, list[str]] = {}
    for cluster, view in views.items():
        versions.setdefault(view.version, []).append(cluster)
    findings = merge({name: view.findings for name, view in views.items()})
    explained = {finding.about for finding in findings}.union(unchecked(reports))
    for cluster, result in reports.items():
        if isinstance(result, ReplicatorError) and cluster not in explained:
            message = f"no answer: {result.message}"
            # A peer without a link is a fault in itself, even before its agent reports that.
            status = CHECK_FAILED if result.code == "no_link" else INCOMPLETE
            gap = Finding(result.code, message, result.cure, status, key=f"query {cluster}")
            findings[gap] = [cluster]
    if len(versions) > 1:
        ordered = sorted(versions, key=natural_order)
        text = "; ".join(f"{version} in {', '.join(versions[version])}" for version in ordered)
        findings[Finding("versions_differ", f"versions differ: {text}")] = ["all"]
    return findings | differing_bundles({name: view.tls for name, view in views.items()})
