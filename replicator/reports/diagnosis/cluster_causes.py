"""The steps of ``grouping`` that explain faults between clusters, and silent clusters."""

from collections import Counter

from replicator.reports.diagnosis.attribution import Path, Suspect, attribute
from replicator.reports.diagnosis.cause_table import (
    BREAK_LINKS,
    LINK_FAULTS,
    CauseTable,
    path_kind,
    paths_of,
)
from replicator.reports.diagnosis.codes import Kind, Trait, codes_of
from replicator.reports.diagnosis.finding import Facts
from replicator.reports.diagnosis.root_causes import Observation, RootCause, has_expired
from replicator.reports.diagnosis.tls_causes import TlsCause, tls_causes

_EXPLAINED_BY = {
    Kind.REJECTED: (),
    Kind.PODS_UNREACHABLE: (),
    Kind.MTU: (Kind.PODS_UNREACHABLE,),
    Kind.LOSS: (Kind.PODS_UNREACHABLE,),
    Kind.LINK: (Kind.REJECTED, Kind.PODS_UNREACHABLE, Kind.MTU, Kind.LOSS),
    Kind.BLOCKED: (Kind.PODS_UNREACHABLE,),
}
"""For each kind of failing path, the kinds that can explain it. Those must be listed earlier."""
_UNPUBLISHED = "unpublished"


def add_tls_failures(table: CauseTable) -> None:
    """Create a cause for each reason why TLS handshakes between agents fail."""
    observations = list(table.unassigned)  # One link can fail for two causes.
    for cause in tls_causes({name: view.tls for name, view in table.views.items()}):
        evidence = [observation for observation in observations if _shows(observation, cause)]
        if table.take(evidence):
            table.causes.append(RootCause(Kind.REJECTED, cause.suspect, evidence, tls=cause))


def _shows(observation: Observation, cause: TlsCause) -> bool:
    suspect = cause.suspect
    is_about_dates = observation.code in {"certificate_ends", "not_yet_valid"}
    if observation.kind is Kind.CLOCK or (is_about_dates and observation.finding.reason):
        suspects = [suspect.blamed] if suspect.blamed else suspect.clusters
        return cause.is_about_time and any(name in suspects for name in observation.path)
    source, target = observation.path
    # A certificate that is out of date fails on every link, also on those not yet inspected.
    is_same_holder = cause.is_about_time and target == suspect.blamed
    if is_same_holder and path_kind(observation) is Kind.REJECTED:
        return True
    is_lost = path_kind(observation) in LINK_FAULTS or observation.finding.has(Trait.GONE)
    return is_lost and suspect.joins(source, target)


def add_expired_certificates(table: CauseTable) -> None:
    """Create a cause for each cluster whose agent has an expired certificate."""
    rejections = table.where(lambda observation: path_kind(observation) is Kind.REJECTED)
    expired = paths_of(filter(has_expired, rejections))
    complaints = Counter(source for source, _ in expired)
    # If an agent's own clock is wrong, the certificates of all its peers seem expired.
    holders = {target for source, target in expired if complaints[source] == 1}
    admissions = table.take_where(
        lambda observation: observation.code == "certificate_ends" and has_expired(observation)
    )
    holders.update(admission.observer for admission in admissions)
    for holder in sorted(holders):
        evidence = [admission for admission in admissions if admission.observer == holder]
        evidence += table.take(rejection for rejection in rejections if rejection.target == holder)
        if evidence:
            table.add((Kind.REJECTED, holder), Kind.REJECTED, *evidence, blame=holder)


def add_path_faults(table: CauseTable) -> None:
    """Assign each failure between clusters to a known wider cause, or to a new one."""
    for kind in _EXPLAINED_BY:
        _add_path_faults_of(table, kind)


def _add_path_faults_of(table: CauseTable, kind: Kind) -> None:
    failures = table.take_where(lambda observation: path_kind(observation) is kind)
    for suspect in attribute(paths_of(failures), _working(table, kind, failures)):
        evidence = [failure for failure in failures if failure.path in suspect.paths]
        for wider in table.of_kind(_EXPLAINED_BY[kind]):
            if _absorbs(table, wider, suspect, kind):
                wider.effects += evidence
                break
        else:
            located = suspect._replace(blamed=suspect.blamed or _refusing(table, evidence))
            table.add((kind, suspect), kind, *evidence, blame=located)


def _working(table: CauseTable, kind: Kind, failures: list[Observation]) -> set[Path]:
    """Return the paths that are known to be free of this kind of fault."""
    views = table.views
    concerns_links = kind in LINK_FAULTS or all(failure.code == "link_mtu" for failure in failures)
    if not concerns_links:
        return {(name, other) for name in views for other in views[name].reached}
    # One link carries both directions.
    links = _both_ways({(name, peer) for name in views for peer in views[name].linked})
    return links - _both_ways(table.faulty_links | paths_of(failures))


def _both_ways(paths: set[Path]) -> set[Path]:
    return paths | {(target, source) for source, target in paths}


def _refusing(table: CauseTable, failures: list[Observation]) -> str:
    """Return the cluster that refuses all these probes and its own agent's too, if any."""
    cluster = failures[0].facts.cluster

    def is_refusal(observation: Observation) -> bool:
        return observation.facts.refused and observation.facts.cluster == cluster

    own_refusals = filter(is_refusal, table.reported_by(cluster))
    refuses_itself = any(refusal.code == "service_unreachable" for refusal in own_refusals)
    return cluster if refuses_itself and all(map(is_refusal, failures)) else ""


def _absorbs(table: CauseTable, cause: RootCause, suspect: Suspect, kind: Kind) -> bool:
    """Whether ``cause`` also explains the failing cluster-to-cluster paths in ``suspect``.

    If lost agent connections show which cluster is at fault, ``cause`` is updated to blame it.
    """
    known = cause.suspect
    blamed = suspect.blamed
    if known.blamed:
        is_on_every_path = all(known.blamed in path for path in suspect.paths)
        return blamed == known.blamed or (not blamed and is_on_every_path)
    if not blamed:
        return all(known.joins(*path) for path in suspect.paths)
    if kind is not Kind.LINK or not all(blamed in path for path in known.paths):
        return False
    working = _working(table, cause.kind, cause.evidence) - known.paths
    is_only_observer = all(source == blamed for source, _ in known.paths)
    for source, target in working:
        # A working path in the direction that fails clears the cluster.
        if target == blamed or (is_only_observer and source == blamed):
            return False
    cause.suspect = known._replace(blamed=blamed)
    return True


def add_api_server_faults(table: CauseTable) -> None:
    """Create a cause for each agent that has trouble with its API server."""
    for code in codes_of(Kind.API_SERVER):
        for observation in list(table.unassigned):
            observer = observation.observer
            if observation.code == code and observer in table.views:
                table.take([observation])
                table.add((Kind.API_SERVER, observer), Kind.API_SERVER, observation, blame=observer)
    for cause in table.of_kind([Kind.API_SERVER]):
        own = table.reported_by(cause.suspect.blamed)
        cause.effects += table.take(
            effect for effect in own if effect.finding.has(Trait.API_EFFECT)
        )


def add_publishing_faults(table: CauseTable) -> None:
    """Create a cause for each running agent whose journal fails, or that cannot publish."""
    for failure in table.take_coded("journal_failing"):
        cause = table.add((_UNPUBLISHED, failure.observer), Kind.OTHER, failure)
        own = table.reported_by(failure.observer)
        cause.effects += table.take(effect for effect in own if effect.code == "checkpoint_failing")
    for observation in table.take_coded("not_publishing"):
        cluster = observation.facts.cluster
        if known := _cause_within(table, cluster):
            known.effects.append(observation)
        else:
            table.add((_UNPUBLISHED, cluster), Kind.OTHER, observation)


def _cause_within(table: CauseTable, cluster: str) -> RootCause | None:
    """Return the known fault of a cluster's API server or journal."""
    return table.named((Kind.API_SERVER, cluster)) or table.named((_UNPUBLISHED, cluster))


def assign_link_effects(table: CauseTable) -> None:
    """Assign missing or late updates from a cluster to the fault that cuts off its agent."""
    effects = table.where(
        lambda effect: effect.finding.has(Trait.LINK_EFFECT) and effect.facts.cluster
    )
    # A lost cluster can start the cause that explains the other effects.
    for effect in sorted(effects, key=lambda effect: not effect.finding.has(Trait.GONE)):
        cluster = effect.facts.cluster
        if cause := _cause_of_silence(table, effect):
            cause.effects += table.take([effect])
        elif effect.finding.has(Trait.GONE):
            table.add((Kind.LINK, cluster), Kind.LINK, *table.take([effect]), blame=cluster)


def _cause_of_silence(table: CauseTable, effect: Observation) -> RootCause | None:
    """Return the known cause that stops a cluster's direct or relayed updates to an agent."""
    direct = table.on_path(effect.path, BREAK_LINKS) or _cause_within(table, effect.facts.cluster)
    if direct or not effect.finding.has(Trait.UNHEARD):
        return direct
    # Any lost link at either end may have been the one that relayed the updates.
    for cause in table.of_kind(BREAK_LINKS):
        lost = paths_of(link for link in cause.members if path_kind(link) in LINK_FAULTS)
        if any(effect.observer in path or effect.facts.cluster in path for path in lost):
            return cause
    return None


def assign_failed_queries(table: CauseTable, asker: str) -> None:
    """Assign each failed status query to a lost connection between agents, or to a new cause.

    The agent of ``asker`` sent the queries. One can fail before any agent reports the loss.
    """
    unlinked = []
    for query in table.where(lambda observation: observation.observer not in table.views):
        if cause := table.on_path((query.observer, query.observer), BREAK_LINKS):
            cause.effects += table.take([query])
        elif query.code in {"no_link", "silent"} and asker in table.views:
            table.take([query])
            unlinked.append(Observation(asker, query.finding, Facts(query.observer)))
    for suspect in attribute(paths_of(unlinked), _working(table, Kind.LINK, unlinked)):
        queries = [query for query in unlinked if query.path in suspect.paths]
        if cause := table.on_path((asker, asker), BREAK_LINKS):
            cause.effects += queries
        else:
            table.add((Kind.LINK, suspect), Kind.LINK, *queries, blame=suspect)


def merge_outdated_pods(table: CauseTable) -> None:
    """Treat a cluster's unreachable pods as an effect of a rejected connection to its agent.

    That agent is running but cannot send updates, so the probed addresses could be outdated.
    """
    for unreachable in table.of_kind([Kind.PODS_UNREACHABLE]):
        for cause in table.of_kind([Kind.REJECTED]):
            if all(_stops_updates(table, cause, path) for path in paths_of(unreachable.evidence)):
                table.absorb(cause, unreachable)
                break


def _stops_updates(table: CauseTable, cause: RootCause, path: Path) -> bool:
    """Whether a cause keeps a cluster's endpoint updates from an agent, with no known relay."""
    observer, target = path
    has_relay = any({observer, target} <= view.linked for view in table.views.values())
    is_broken = path in _both_ways(paths_of(cause.evidence))
    return is_broken and target not in table.views[observer].linked and not has_relay
