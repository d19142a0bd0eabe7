"""Summarizes the router's recorded routes for status and metrics, without routing again."""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from heapq import nsmallest
from itertools import groupby, islice
from operator import attrgetter

from clusters.model import Endpoint, ServiceKey
from clusters.policy import GLOBAL_DEFAULT, Affinity, read_policy
from clusters.runtime.clock import Clock
from clusters.runtime.fairness import in_turns, names_in_turns
from replicator.failover.controllers.client_routes import routes_with_clients
from replicator.failover.controllers.probe_source import ReportingSource
from replicator.failover.controllers.service_planner import ServicePlanner
from replicator.failover.routing.applicability import allows_fallback
from replicator.failover.routing.describe import describe
from replicator.failover.routing.doubts import Doubts
from replicator.failover.routing.faults import FAULTS, has_fault
from replicator.failover.routing.model import (
    DETAILS,
    Cause,
    DataPath,
    Output,
    Reachability,
    Reason,
    RouteOutcome,
    Summary,
    Verdict,
    VerdictScope,
)
from replicator.failover.routing.reasons import PARTIAL_REASONS, UNREACHABLE_REASONS
from replicator.formats.routing import (
    FailingServices,
    LocalEndpoints,
    LocalNodes,
    LocalZone,
    Members,
    PacketLoss,
    PathRow,
    Remainder,
    Restriction,
    RouteSummary,
    RoutingStatus,
    ServiceSample,
    ServiceWarning,
    UnreachableNodes,
    UnreachableZone,
    UnverifiedFamily,
)
from replicator.gossip.origins.decisions import DRAIN, EVACUATE, WEIGHT, Decision, Subject
from replicator.gossip.replication.decisions import Decisions
from replicator.reports.views.dependence import overloaded, unprobed_on_suspect, without_alternative
from replicator.reports.views.lossy_routes import Routes, kept_on, smallest_remainders
from replicator.reports.views.member_routes import drained_members, members_by_cluster
from replicator.reports.views.probed_ports import doubts_of
from replicator.reports.views.route_warnings import route_warnings
from replicator.reports.views.unverified_families import UnverifiedFamilies
from replicator.units import moment

MAX_NAMES = 5
MAX_GROUPS = 10
DECISION_KINDS = {Reason.DRAINED: DRAIN, Reason.ZERO_WEIGHT: WEIGHT}
_SEVERITY = {outcome: rank for rank, outcome in enumerate(RouteOutcome)}
_NOT_PROBED = DataPath(detail="it has not been probed yet")


def _age_order(summary: Summary) -> tuple[float, float]:
    """Order equal routes by the start of their fault, which can precede their last change."""
    starts = (summary.emptied.get(cluster, summary.since) for cluster in summary.causes)
    return summary.failing_since or min(starts, default=summary.since), summary.since


@dataclass(slots=True)
class _Group:
    """Services with the same outcome, active clusters and causes."""

    summary: Summary
    """The oldest of their summaries."""
    keys: set[ServiceKey] = field(default_factory=set)
    outputs: set[Output] = field(default_factory=set)
    nodes: dict[str, set[str]] = field(default_factory=dict)
    """The unreachable nodes of them all. Each service has its own, so these do not form groups."""

    def add(self, key: ServiceKey, output: Output, summary: Summary) -> None:
        self.keys.add(key)
        self.outputs.add(output)
        for cluster, names in summary.nodes.items():
            self.nodes.setdefault(cluster, set()).update(names)
        if _age_order(summary) < _age_order(self.summary):
            self.summary = summary

    @property
    def merged(self) -> Summary:
        """The summary with the nodes of all services."""
        nodes = {cluster: tuple(sorted(names)) for cluster, names in self.nodes.items()}
        return replace(self.summary, nodes=nodes)


@dataclass(frozen=True, slots=True)
class RoutingReport:
    """Reports client impact. The size of a report does not grow with the number of services."""

    planner: ServicePlanner
    decisions: Decisions
    clock: Clock
    failures: Callable[[str], Mapping[VerdictScope, Cause]] = lambda _: {}
    """Returns how the latest probes of a cluster and of its parts have failed."""
    families: UnverifiedFamilies | None = None
    waiting: Container[ServiceKey] = ()
    """The services that wait for their namespace."""

    def status(self) -> RoutingStatus:
        """Return the ``routing`` part of the status document."""
        served = list(self._served())
        groups = self._groups(served)
        counts = Counter({kind: len(keys) for kind, keys in _by_outcome(groups).items()})
        abnormal = [group for group in groups if group.summary.outcome is not RouteOutcome.NORMAL]
        shown = abnormal[:MAX_GROUPS]
        rest = abnormal[MAX_GROUPS:]
        omitted = {key for group in rest for key in group.keys}.difference(
            *(shown_group.keys for shown_group in shown)
        )
        clusters = self.planner.inventory.remote_clusters()
        restrictions = self._restrictions()
        router = self.planner.router
        prober = self.families.prober if self.families else None
        doubts = doubts_of(router, prober)
        sole = without_alternative(router, doubts)
        routes = [(key, summary) for key, _, summary in served]
        left = smallest_remainders(routes)
        return {
            "outcomes": {
                outcome.value: counts[outcome, True] + counts[outcome, False]
                for outcome in RouteOutcome
            },
            "affected": [
                {
                    **self.summary(min(group.keys), group.merged),
                    "outputs": sorted(output.value for output in group.outputs),
                    "services": _sample(group.keys),
                }
                for group in shown
            ],
            "affected_omitted": len(omitted),
            "paths": [
                self._path_row(name, groups, doubts, sole.get(name, ()), left.get(name))
                for name in clusters
            ],
            "local_zones": self._local_zones(),
            "local_nodes": self._local_nodes(),
            "local_endpoints": self._local_endpoints(),
            "members": self._members(routes),
            "drained_members": [
                {"cluster": name, "services": _sample(keys)}
                for name, keys in drained_members(router, restrictions).items()
            ],
            "warnings": list(self._warnings()),
            "restrictions": [self._restriction(decision) for decision in restrictions[:MAX_GROUPS]],
            "restrictions_omitted": len(restrictions[MAX_GROUPS:]),
            "fallback_candidate": self._fallback_candidate(groups),
            "fallback_on_calico": self._fallback_on_calico(groups),
            "cilium": bool(self.planner.inventory.has_cilium),
        }

    def by_outcome(self) -> dict[tuple[RouteOutcome, bool], set[ServiceKey]]:
        """Group services by their worst outcome and by whether a fault causes it."""
        return _by_outcome(self._groups(self._served()))

    def summary(self, key: ServiceKey, summary: Summary) -> RouteSummary:
        """Render a route summary, dated by its causes where possible: they outlive restarts."""
        times = {cluster: self._cause_time(key, summary, cluster) for cluster in summary.causes}
        observed = self._wall_ns(summary.since)
        since = max((at or observed for at in times.values()), default=observed)
        is_start = bool(times) and all(times.values())
        if summary.failing_since is not None:
            since = min(since, self._wall_ns(summary.failing_since))
            is_start = True
        known = {cluster: moment(at) for cluster, at in times.items() if at}
        dated = describe(summary, known)
        if not known:
            label = "failing" if is_start else "route unchanged"
            dated = f"{dated.removesuffix('.')} ({label} since {moment(since)})."
        return {
            "outcome": summary.outcome.value,
            "active": list(summary.active),
            "causes": {cluster: reason.value for cluster, reason in summary.causes.items()},
            "fault": has_fault(summary),
            "since": str(since),
            "since_is_start": is_start,
            "message": describe(summary),
            "dated_message": dated,
            "still_listed": summary.still_listed,
        }

    def _wall_ns(self, monotonic: float) -> int:
        return self.clock.wall_ns() - int((self.clock.monotonic() - monotonic) * 1e9)

    def path(self, cluster: str) -> DataPath:
        """Return the probe verdict on a remote cluster."""
        path = self.planner.router.reported_path(cluster) or _NOT_PROBED
        return _NOT_PROBED if path == DataPath() else path

    def current_path(self, cluster: str) -> DataPath:
        """Like :meth:`path`, but say how probes fail now instead of at the time of the verdict."""
        path = self.path(cluster)
        if path.state is Reachability.UNREACHABLE and not path.recovering:
            if cause := self.failures(cluster).get(VerdictScope()):
                return replace(path, cause=cause, detail=DETAILS[cause])
        elif path.cause is Cause.NO_ANSWER and self._refuses(cluster, [VerdictScope()]):
            return replace(path, detail=DETAILS[Cause.REFUSED])
        return path

    def _refuses(self, cluster: str, scopes: Iterable[VerdictScope]) -> bool:
        failures = self.failures(cluster)
        return {failures[scope] for scope in scopes if scope in failures} == {Cause.REFUSED}

    def decision(self, kind: str, cluster: str, key: ServiceKey) -> Decision | None:
        """Return the decision of this kind that has moved the traffic of a cluster's service."""
        holding = self.decisions.holding
        specific = holding.get((kind, Subject(cluster, key.namespace, key.name)))
        whole = holding.get((kind, Subject(cluster)))
        if specific is None or specific.setting == "undrained":
            return whole
        # A service's weight overrides the cluster's, but a second drain finds the traffic gone.
        if whole is not None and whole.has_effect and kind == DRAIN:
            return min(specific, whole, key=attrgetter("at"))
        return specific

    def _restrictions(self) -> list[Decision]:
        """Return the drains and weights in force: cluster-wide ones first, then namespaces in turn.

        Those of a forgotten cluster are left out, because they have no effect and cannot be ended.
        """
        in_force = (
            decision
            for decision in self.decisions.holding.values()
            if decision.kind in {DRAIN, WEIGHT}
            and decision.has_effect
            and not self.decisions.forgotten(decision.subject.cluster)
        )
        ordered = sorted(in_force, key=lambda decision: decision.topic)
        shared = in_turns(ordered, lambda decision: decision.subject.namespace)
        return sorted(shared, key=lambda decision: bool(decision.subject.service))

    def _restriction(self, decision: Decision) -> Restriction:
        subject = decision.subject
        decisions = self.decisions
        evacuated = decision.kind == DRAIN and (EVACUATE, subject) in decisions.holding
        ends = decisions.ends(decision) if decision.chain else 0
        return {
            "kind": EVACUATE if evacuated else decision.kind,
            "cluster": subject.cluster,
            "service": None if subject.key is None else str(subject.key),
            "setting": decision.setting,
            "by": decision.by,
            "at": str(decision.at),
            "ends": str(ends) if ends else None,
            "reason": decision.reason,
        }

    def _fallback_candidate(self, groups: list[_Group]) -> str | None:
        inventory = self.planner.inventory
        is_automatic = inventory.settings.fallback == "auto"
        withheld = is_automatic and inventory.has_cilium and not inventory.fallback
        return self._first_with_fallback(groups) if withheld else None

    def _fallback_on_calico(self, groups: list[_Group]) -> str | None:
        inventory = self.planner.inventory
        is_automatic = inventory.settings.fallback == "auto" and inventory.fallback
        return self._first_with_fallback(groups) if is_automatic and inventory.has_calico else None

    def _first_with_fallback(self, groups: list[_Group]) -> str | None:
        """Return a service that gets fallback endpoints while they are on."""
        inventory = self.planner.inventory
        keys = {key for group in groups if Output.GLOBAL in group.outputs for key in group.keys}
        for key in sorted(keys):
            local = inventory.source.local(key)
            if local.global_service is not None and allows_fallback(local, Output.GLOBAL):
                policy, _ = read_policy(local.global_service.annotations, GLOBAL_DEFAULT)
                if policy.fallback and policy.affinity is not Affinity.NONE:
                    return str(key)
        return None

    def _cause_time(self, key: ServiceKey, summary: Summary, cluster: str) -> int:
        reason = summary.causes[cluster]
        if reason is Reason.NO_READY_ENDPOINTS and cluster in summary.emptied:
            return self._wall_ns(summary.emptied[cluster])
        if reason is Reason.PACKET_LOSS:
            return self.path(cluster).loss.since_ns
        if reason is Reason.ENDPOINT_UNREACHABLE:
            verdicts = self.path(cluster).verdicts.items()
            return max(
                (verdict.since_ns for scope, verdict in verdicts if scope.service == key), default=0
            )
        if reason in UNREACHABLE_REASONS or reason is Reason.NEVER_ANSWERED:
            return max(map(self.path(cluster).since, _scopes(key, summary, cluster)))
        if reason in FAULTS:
            inventory = self.planner.inventory
            heard = self.planner.router.stale_since().get(cluster, 0)
            limit = inventory.settings.stale.limit(inventory.stale_policy(key))
            if reason is Reason.STALE and self._never_worked(cluster):
                limit = min(limit, inventory.settings.stale.after)
            return heard and min(heard + int(limit * 1e9), self.clock.wall_ns())
        decision = self.decision(DECISION_KINDS.get(reason, ""), cluster, key)
        # A decision that renews another one is younger than the route.
        return 0 if decision is None else min(decision.at, self._wall_ns(summary.since))

    def _never_worked(self, cluster: str) -> bool:
        strangers = self.planner.inventory.staleness.strangers
        return cluster in strangers and self.path(cluster).unanswered

    def _served(self) -> Iterator[tuple[ServiceKey, Output, Summary]]:
        for key in self.planner.router.summaries:
            for output, summary in routes_with_clients(self.planner, self.waiting, key).items():
                yield key, output, summary

    def _routes(self) -> Routes:
        return ((key, summary) for key, _, summary in self._served())

    def _groups(self, served: Iterable[tuple[ServiceKey, Output, Summary]]) -> list[_Group]:
        """Group all routes, worst first. Among equally bad ones, namespaces take turns."""
        groups: dict[object, _Group] = {}
        for key, output, summary in served:
            causes = *summary.causes.items(), *summary.zones.items(), summary.still_listed
            shape = summary.outcome, summary.active, *causes
            group = groups.get(shape) or groups.setdefault(shape, _Group(summary))
            group.add(key, output, summary)
        largest = sorted(
            groups.values(),
            key=lambda candidate: (-len(candidate.keys), describe(candidate.summary)),
        )
        shared = in_turns(
            largest, lambda candidate: (_worst_first(candidate), _namespaces(candidate.keys))
        )
        return sorted(shared, key=_worst_first)

    def _path_row(
        self,
        cluster: str,
        groups: list[_Group],
        doubts: Doubts,
        sole: Collection[ServiceKey],
        left: Remainder | None,
    ) -> PathRow:
        path = self.current_path(cluster)
        serves = set[ServiceKey]()
        at_risk = set[ServiceKey]()
        for group in groups:
            if _serves(group.summary, cluster):
                serves |= group.keys
                active = group.summary.active
                if all(self.path(name).cause is Cause.NO_ANSWER for name in active):
                    at_risk |= group.keys
                elif path.unanswered:
                    kept = group.keys - path.never_answered  # Those have a finding of their own.
                    at_risk.update(
                        key for key in kept if doubts.fails_only_there(cluster, key, active)
                    )
        unprobed = unprobed_on_suspect(self.planner.router, cluster, serves)
        row: PathRow = {
            "cluster": cluster,
            "state": path.state.value,
            "since": str(path.since_ns) if path.since_ns else None,
            "detail": path.detail,
            "cause": path.cause.value,
            "blocked": path.cause is Cause.NO_ANSWER,
            "unanswered": path.unanswered,
            "never_worked": self._never_worked(cluster),
            "refused": self._refuses(cluster, [VerdictScope()]),
            "recovering": path.recovering,
            "serves": _sample(serves),
            "at_risk": _sample(at_risk),
            "without_alternative": _sample(sole),
            "suspect": unprobed is not None,
            "unprobed": _sample(unprobed or ()),
            "unreachable_zones": [self._zone(cluster, scope) for scope in _zones(path)],
            "unreachable_nodes": self._nodes(
                cluster, [scope for scope in path.verdicts if scope.node]
            ),
            "failing_services": self.failing_services(cluster),
            "packet_loss": self.packet_loss(cluster),
            "drain_leaves": left,
        }
        if path.never_answered:
            row["never_answered"] = _sample(path.never_answered)
        if self.families and self.families.of_cluster(cluster):
            used = (group.keys for group in groups if cluster in group.summary.active)
            row["unverified_families"] = self.unverified_families(cluster, set().union(*used))
        return row

    def unverified_families(
        self, cluster: str, used: set[ServiceKey], only: ServiceKey | None = None
    ) -> list[UnverifiedFamily]:
        """Group the services that have never accepted a probe in one IP family of a cluster.

        Only those in ``used`` can have clients there.
        """
        rows: list[UnverifiedFamily] = []
        if self.families is None:
            return rows
        for (family, state), services in self.families.of_cluster(cluster).items():
            keys = services & {only} if only else services
            active = self.families.in_use(cluster, family, keys & used)
            rows += [
                {
                    "family": family,
                    "state": state.value,
                    "in_use": in_use,
                    "services": _sample(selected),
                }
                for in_use, selected in ((True, active), (False, keys - active))
                if selected
            ]
        return rows

    def packet_loss(self, cluster: str, routes: Routes | None = None) -> PacketLoss | None:
        """Describe the loss on the path to a reachable cluster, and what ``routes`` do about it.

        The default is all routes that have clients.
        """
        path = self.path(cluster)
        if not path.loss.percent or path.state is not Reachability.REACHABLE:
            return None
        kept = kept_on(cluster, self._routes() if routes is None else routes)
        busy = {key for key, why in kept if self.planner.router.local_cluster in why.congested}
        return {
            "percent": path.loss.percent,
            "since": str(path.loss.since_ns),
            "set_aside": path.loss.severe and not kept,
            "only": _sample(path.loss.services),
            "overloaded": _sample(
                busy if path.loss.severe else overloaded(self.planner.router, cluster)
            ),
            "kept": _sample({key for key, _ in kept}),
            "crowded": _sample({key for key, why in kept if why.congested}),
        }

    def _members(self, routes: Routes) -> list[Members]:
        return [
            {
                "cluster": name,
                "services": _sample(members.services),
                "failing": _sample(members.failing),
                "lost": _sample(members.lost),
                "pods": _name_sample(members.pods),
                "only": members.only,
            }
            for name, members in members_by_cluster(routes).items()
        ]

    def _local_endpoints(self) -> list[LocalEndpoints]:
        cluster = self.planner.router.local_cluster
        return [{"cluster": cluster, **row} for row in self.failing_services(cluster)]

    def _local_zones(self) -> list[LocalZone]:
        cluster = self.planner.router.local_cluster
        path = self.path(cluster)
        return [
            {
                "cluster": cluster,
                **self._zone(cluster, scope),
                "withheld": path.verdicts[scope].withheld,
            }
            for scope in _zones(path)
        ]

    def _zone(self, cluster: str, scope: VerdictScope) -> UnreachableZone:
        return {
            "zone": scope.zone,
            "since": str(self.path(cluster).since(scope)),
            "refused": self._refuses(cluster, [scope]),
        }

    def _local_nodes(self) -> list[LocalNodes]:
        cluster = self.planner.router.local_cluster
        verdicts = self.path(cluster).verdicts
        rows: list[LocalNodes] = []
        for withheld in (False, True):
            scopes = [
                scope
                for scope, verdict in verdicts.items()
                if scope.node and verdict.withheld is withheld
            ]
            if nodes := self._nodes(cluster, scopes):
                rows.append({"cluster": cluster, "withheld": withheld, **nodes})
        return rows

    def _nodes(self, cluster: str, scopes: list[VerdictScope]) -> UnreachableNodes | None:
        """Describe unreachable nodes, unless their whole cluster is unreachable."""
        path = self.path(cluster)
        router = self.planner.router
        if not scopes or path.state is Reachability.UNREACHABLE:
            return None
        names = {scope.node for scope in scopes}
        keys = router.nodes.services_on(cluster, names) & router.summaries.keys()
        endpoints = (
            endpoint for key in keys for endpoint in ReportingSource(router).imported(cluster, key)
        )
        return {
            "count": len(names),
            "names": nsmallest(MAX_NAMES, names),
            "since": str(min(map(path.since, scopes))),
            "services": _sample(keys),
            "zones": _name_sample(
                {endpoint.zone or "" for endpoint in endpoints if endpoint.node in names}
            ),
            "refused": self._refuses(cluster, scopes),
        }

    def failing_services(
        self, cluster: str, only: ServiceKey | None = None
    ) -> list[FailingServices]:
        """Group the services that fail in a cluster, unless the whole cluster does."""
        path = self.path(cluster)
        source = ReportingSource(self.planner.router)
        unchecked = self.families.cannot_probe(cluster) if self.families else ()
        answers = path.state is Reachability.REACHABLE
        groups = defaultdict[tuple[str, bool], dict[VerdictScope, ServiceKey]](dict)
        if path.state is not Reachability.UNREACHABLE:
            for scope, verdict in path.verdicts.items():
                if (key := scope.service) is None or only not in {None, key}:
                    continue
                if (key in unchecked or key in path.never_answered) and not verdict.unreachable:
                    continue
                explained = scope.address and VerdictScope(service=key) in path.verdicts
                # A verdict waits for a while for a deleted service, in case it is created again.
                current = source.probeable(cluster, key) if verdict.unreachable else answers
                if current and not explained:
                    groups[_service_state(scope, verdict), source.in_use(cluster, key)][scope] = key
        rows: list[FailingServices] = []
        for (state, in_use), scopes in sorted(groups.items()):
            keys = set(scopes.values())
            details = list(scopes) if len(keys) == 1 else []
            since = max(map(path.since, details)) if details else min(map(path.since, scopes))
            failing = {scope.address for scope in scopes if scope.address}
            places = [
                endpoint
                for key in keys
                for endpoint in source.probeable(cluster, key)
                if endpoint.ready and (not failing or endpoint.address in failing)
            ]
            rows.append(
                {
                    "state": state,
                    "in_use": in_use,
                    "set_aside": path.set_aside >= scopes.keys(),
                    "since": str(since) if since and state != "unverified" else None,
                    "ports": _failing_ports(scopes, places),
                    "endpoints": _name_sample(failing),
                    "zones": _name_sample({endpoint.zone or "" for endpoint in places}),
                    "nodes": _name_sample({endpoint.node or "" for endpoint in places}),
                    "services": _sample(keys),
                    "refused": self._refuses(cluster, scopes),
                }
            )
        return rows

    def _warnings(self) -> Iterator[ServiceWarning]:
        """List a few messages per reason, so that one common warning cannot hide another."""
        reasons = defaultdict[str, dict[str, set[ServiceKey]]](dict)
        planned = self.planner.warnings
        pairs = ((key, warning) for key in planned for warning in planned[key])
        for key, warning in (*pairs, *route_warnings(self.planner.router)):
            reasons[warning.reason].setdefault(warning.message, set()).add(key)
        for reason, messages in sorted(reasons.items()):
            rows = in_turns(sorted(messages.items()), lambda row: _namespaces(row[1]))
            for text, keys in rows[:MAX_NAMES]:
                yield {"reason": reason, "message": text, "services": _sample(keys)}
            if rest := {key for _, keys in rows[MAX_NAMES:] for key in keys}:
                text = (
                    f"More {reason} warnings. Run `replicator explain NAMESPACE/SERVICE` on each."
                )
                yield {"reason": reason, "message": text, "services": _sample(rest)}


def _service_state(scope: VerdictScope, verdict: Verdict) -> str:
    if scope.address:
        return "endpoint_unreachable"
    return "port_unreachable" if scope.port else verdict.state.value


def _failing_ports(scopes: Mapping[VerdictScope, ServiceKey], pods: list[Endpoint]) -> list[str]:
    """Name the failing ports of one service, or the failing IP families of several."""
    ports = [scope for scope in scopes if scope.port]
    if len(set(scopes.values())) == 1:
        return sorted(f"{scope.port} over {scope.family}" for scope in ports)
    has_both_families = bool(ports) and len({pod.family for pod in pods}) > 1
    return sorted({f"over {scope.family}" for scope in ports}) if has_both_families else []


def _zones(path: DataPath) -> list[VerdictScope]:
    return sorted(scope for scope in path.verdicts if scope.kind == "zone")


def _scopes(key: ServiceKey, summary: Summary, cluster: str) -> list[VerdictScope]:
    """Return the scopes whose verdicts make a cluster the cause of a route."""
    if summary.causes[cluster] in {Reason.SERVICE_UNREACHABLE, Reason.NEVER_ANSWERED}:
        return [VerdictScope(service=key)]
    if cluster in summary.nodes:
        return [VerdictScope(node=node) for node in summary.nodes[cluster]]
    return [VerdictScope(zone=zone) for zone in summary.zones.get(cluster, ())] or [VerdictScope()]


def _serves(summary: Summary, cluster: str) -> bool:
    """Whether clients go to a cluster, or to its reachable part, other than as a last resort."""
    impaired = summary.causes.get(cluster) in PARTIAL_REASONS or cluster in summary.kept_lossy
    partly = impaired and summary.outcome is not RouteOutcome.LAST_RESORT
    # Pods that never answered get their full share if min-ready needs them.
    is_unimpaired = summary.causes.get(cluster) in {None, Reason.NEVER_ANSWERED}
    return cluster in summary.active and (partly or is_unimpaired)


def _worst_first(group: _Group) -> tuple[bool, int]:
    summary = group.summary
    return not has_fault(summary), -_SEVERITY[summary.outcome]


def _namespaces(keys: Iterable[ServiceKey]) -> frozenset[str]:
    return frozenset(map(attrgetter("namespace"), keys))


def _by_outcome(groups: list[_Group]) -> dict[tuple[RouteOutcome, bool], set[ServiceKey]]:
    services: dict[tuple[RouteOutcome, bool], set[ServiceKey]] = {}
    seen = set[ServiceKey]()
    for group in sorted(groups, key=lambda group: -_SEVERITY[group.summary.outcome]):
        kind = group.summary.outcome, has_fault(group.summary)
        services.setdefault(kind, set()).update(group.keys - seen)
        seen |= group.keys
    return services


def _sample(keys: Collection[ServiceKey]) -> ServiceSample:
    """Count services and name a few. Only candidates are ranked, as there can be thousands."""
    namespaces = islice(groupby(sorted(keys), attrgetter("namespace")), MAX_NAMES)
    candidates = [key for _, members in namespaces for key in islice(members, MAX_NAMES)]
    return {"count": len(keys), "names": names_in_turns(candidates)[:MAX_NAMES]}


def _name_sample(names: Collection[str]) -> ServiceSample:
    return {"count": len(names), "names": names_in_turns(names)[:MAX_NAMES]}
