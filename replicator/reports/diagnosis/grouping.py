"""Groups the findings of all agents by root cause, so that ``doctor`` shows each fault once.

:func:`group` lists the steps, and why they run in that order.
"""

from collections.abc import Iterator, Mapping

from replicator.reports.diagnosis import cluster_causes, service_causes
from replicator.reports.diagnosis.cause_table import CauseTable
from replicator.reports.diagnosis.codes import Trait
from replicator.reports.diagnosis.finding import Facts, Finding, Harm, Sample, Symptom
from replicator.reports.diagnosis.reports import Diagnosis, Reports, answered
from replicator.reports.diagnosis.root_causes import Observation, RootCause


def group(reports: Reports, findings: Mapping[Finding, list[str]]) -> list[RootCause]:
    """Group the findings of all clusters by root cause, so that ``doctor`` shows each fault once.

    ``findings`` adds findings that no agent reports, such as failed queries. Each pass takes
    findings, which later passes no longer see, and can assign them only to causes that exist by
    then. Wide causes therefore come before the narrow ones that they can explain. No finding is
    dropped.
    """
    views = answered(reports)
    reported = [(name, finding) for name in views for finding in views[name].findings]
    known = {finding.key for _, finding in reported}
    for finding, (first_cluster, *_) in findings.items():
        if finding.key not in known:
            reported.append((first_cluster, finding))
    observations = [
        observation
        for name, finding in reported
        for observation in _observations(name, finding, reports)
    ]
    table = CauseTable(views, observations)

    # 1. Faults between clusters. TLS is first, or its failures would count as plain lost links.
    cluster_causes.add_tls_failures(table)
    cluster_causes.add_expired_certificates(table)
    cluster_causes.add_path_faults(table)

    # 2. Silent clusters. The cause may be one of step 1, or that cluster's API server or disk.
    cluster_causes.add_api_server_faults(table)
    cluster_causes.add_publishing_faults(table)
    cluster_causes.assign_link_effects(table)
    cluster_causes.assign_failed_queries(table, next(iter(reports), ""))

    # 3. Services without endpoints, which a cause of step 1 or 2 may have cut off. This claims
    # the probe findings that repeat them, before step 4 would report those again.
    service_causes.add_unserved_services(table)

    # 4. Zones, nodes and services that fail probes, unless step 1 or 2 explains that. Clients'
    # nodes follow, because they may be among the dead ones, and may absorb a cause of step 1.
    service_causes.add_failing_parts(table)
    service_causes.add_client_node_faults(table)

    # 5. All that is left. Rerouted services wait until now, because any cause may move them.
    service_causes.add_remaining(table)

    # 6. This removes causes of step 1 that steps 2 to 5 look up, so it must be last.
    cluster_causes.merge_outdated_pods(table)
    return table.causes


def _observations(observer: str, finding: Finding, reports: Reports) -> Iterator[Observation]:
    """Yield a finding once for each cluster that it concerns."""
    facts = Facts(finding.about or "", nodes=Sample(len(finding.nodes), finding.nodes))
    facts = finding.facts if isinstance(finding, Symptom) else facts
    view = reports.get(observer)
    for cluster in finding.clusters or [facts.cluster]:
        if finding.has(Trait.MOVES_NOTHING) and finding.exit_status and isinstance(view, Diagnosis):
            facts = facts._replace(harm=Harm.AT_RISK, services=view.serves.get(cluster, Sample()))
        yield Observation(observer, finding, facts._replace(cluster=cluster))
