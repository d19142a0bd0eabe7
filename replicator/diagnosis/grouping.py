"""Groups the findings of all agents by root cause, so that ``doctor`` shows each fault once.

:func:`group` lists the steps, and why they run in that order.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from clusters.problem import Code
from replicator.diagnosis.attribution import Path, Suspect, attribute
from replicator.diagnosis.codes import Kind, Trait, codes_of
from replicator.diagnosis.finding import Facts, Finding, Harm, Sample, Symptom
from replicator.diagnosis.reports import Diagnosis, Reports, answered
from replicator.diagnosis.root_causes import PLACES, Observation, RootCause, has_expired, union_of
from replicator.diagnosis.services import is_idle, split_by_export_cause
from replicator.diagnosis.steps import Step, Trace
from replicator.diagnosis.tls_causes import TlsCause, tls_causes
from replicator.routing.reasons import PARTIAL_REASONS, wording_of

_BREAK_LINKS = (Kind.REJECTED, Kind.PODS_UNREACHABLE, Kind.MTU, Kind.LOSS, Kind.LINK)
_LINKS = (Kind.REJECTED, Kind.LINK)
_PART_CODES = codes_of(*PLACES)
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
_HEAVY_LOSS = 30
"""From this percentage, loss can make single services and endpoints fail their probes."""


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
    reported += [
        (findings[finding][0], finding) for finding in findings if finding.key not in known
    ]
    seen = [
        observation
        for name, finding in reported
        for observation in _observations(name, finding, reports)
    ]
    grouper = _Grouper(views, seen)

    # 1. Faults between clusters. TLS is first, or its failures would count as plain lost links.
    grouper.add_tls_failures()
    grouper.add_expired_certificates()
    for kind in _EXPLAINED_BY:
        grouper.add_path_faults(kind)

    # 2. Silent clusters. The cause may be one of step 1, or that cluster's API server or disk.
    grouper.add_api_server_faults()
    grouper.add_publishing_faults()
    grouper.assign_link_effects()
    grouper.assign_failed_queries(next(iter(reports), ""))

    # 3. Services without endpoints, which a cause of step 1 or 2 may have cut off. This claims
    # the probe findings that repeat them, before step 4 would report those again.
    grouper.add_unserved_services()

    # 4. Zones, nodes and services that fail probes, unless step 1 or 2 explains that. Clients'
    # nodes follow, because they may be among the dead ones, and may absorb a cause of step 1.
    grouper.add_failing_parts()
    grouper.add_client_node_faults()

    # 5. All that is left. Rerouted services wait until now, because any cause may move them.
    grouper.add_remaining()

    # 6. This removes causes of step 1 that steps 2 to 5 look up, so it must be last.
    grouper.merge_outdated_pods()
    return grouper.causes


def _observations(observer: str, finding: Finding, reports: Reports) -> Iterator[Observation]:
    """Yield a finding once for each cluster that it concerns."""
    facts = Facts(finding.about or "", nodes=Sample(len(finding.nodes), finding.nodes))
    facts = finding.facts if isinstance(finding, Symptom) else facts
    view = reports.get(observer)
    for cluster in finding.clusters or [facts.cluster]:
        if finding.has(Trait.MOVES_NOTHING) and finding.exit_status and isinstance(view, Diagnosis):
            facts = facts._replace(harm=Harm.AT_RISK, services=view.serves.get(cluster, Sample()))
        yield Observation(observer, finding, facts._replace(cluster=cluster))


def _path_kind(observation: Observation) -> Kind | None:
    return observation.kind if observation.facts.cluster else None


def _repeats(other: Observation, traced: Observation, trace: Trace) -> bool:
    """Whether ``other`` only repeats why, as the same agent says, a service has no endpoint."""
    if other.observer != traced.observer:
        return False
    if trace.step == Step.NOT_WRITTEN:
        return other.finding.has(Trait.BLOCKS_WRITES)
    if other.kind is Kind.FAMILY and not (
        other.facts.cluster in trace.clusters and other.facts.family in trace.clients
    ):
        return False
    repeats = trace.step == Step.REFUSED and other.kind in {Kind.UNVERIFIED, Kind.FAMILY}
    return repeats and other.facts.services.within(traced.facts.services)


def _shows(seen: Observation, cause: TlsCause) -> bool:
    is_out_of_date = seen.code in {"certificate_ends", "not_yet_valid"} and seen.finding.reason
    if seen.kind is Kind.CLOCK or is_out_of_date:
        suspects = [cause.suspect.blamed] if cause.suspect.blamed else cause.suspect.clusters
        return cause.is_about_time and any(name in suspects for name in seen.path)
    is_lost = _path_kind(seen) in _LINKS or seen.finding.has(Trait.GONE)
    # A certificate that is out of date fails on every link, also on those not yet inspected.
    same_holder = cause.is_about_time and seen.path[1] == cause.suspect.blamed
    if same_holder and _path_kind(seen) is Kind.REJECTED:
        return True
    return is_lost and cause.suspect.joins(*seen.path)


def _blaming(cluster: str) -> Suspect:
    return Suspect(frozenset(), cluster)


class _Grouper:
    """Sorts findings into root causes for :func:`group`, and holds those not yet assigned."""

    def __init__(self, views: Mapping[str, Diagnosis], seen: list[Observation]) -> None:
        self._views = views
        self._unassigned = seen
        self._named: dict[object, RootCause] = {}
        self._faulty_links = {
            observation.path for observation in seen if _path_kind(observation) in _LINKS
        }
        self.causes: list[RootCause] = []

    def _take(self, chosen: Iterable[Observation]) -> list[Observation]:
        taken = list(chosen)
        gone = set(taken)
        self._unassigned = [
            observation for observation in self._unassigned if observation not in gone
        ]
        return taken

    def _take_coded(self, *codes: Code) -> list[Observation]:
        """Remove and return the unassigned findings with these codes, in the order of the codes."""
        return self._take(
            observation
            for code in codes
            for observation in self._unassigned
            if observation.code == code
        )

    def _cause_named(self, name: object, kind: Kind, suspect: Suspect) -> RootCause:
        if name not in self._named:
            self._named[name] = RootCause(kind, suspect)
            self.causes.append(self._named[name])
        return self._named[name]

    def _of_kind(self, kinds: Collection[Kind]) -> list[RootCause]:
        return [cause for cause in self.causes if cause.kind in kinds]

    def _cause_on_path(self, path: Path, kinds: Collection[Kind]) -> RootCause | None:
        """Return a known cause of these kinds for a failure from one cluster to another.

        A fault of the target cluster is preferred, then one between the two, then one of the
        source.
        """
        groups = self._of_kind(kinds)
        (source, target) = path
        matches = (
            *(cause for cause in groups if cause.suspect.blamed == target),
            *(cause for cause in groups if cause.suspect.joins(source, target)),
            *(cause for cause in groups if cause.suspect.blamed == source),
        )
        return matches[0] if matches else None

    # ---- faults between clusters ---------------------------------------------------------------

    def add_tls_failures(self) -> None:
        """Create a cause for each reason why TLS handshakes between agents fail.

        Agents up to release 1.5 report too little for this.
        """
        left = list(self._unassigned)  # One link can fail for two causes.
        for cause in tls_causes({name: view.tls for name, view in self._views.items()}):
            if evidence := self._take(seen for seen in left if _shows(seen, cause)):
                self.causes.append(RootCause(Kind.REJECTED, cause.suspect, evidence, tls=cause))

    def add_expired_certificates(self) -> None:
        """Create a cause for each cluster whose agent has an expired certificate.

        An agent that finds several peers' certificates expired blames none: its clock could be
        wrong.
        """
        rejections = [
            observation
            for observation in self._unassigned
            if _path_kind(observation) is Kind.REJECTED
        ]
        expired = {observation.path for observation in rejections if has_expired(observation)}
        # If an agent's own clock is wrong, the certificates of all its peers seem expired.
        holders = {to for at, to in expired if sum(at == other for other, _ in expired) == 1}
        own = self._take(
            observation
            for observation in self._unassigned
            if observation.code == "certificate_ends" and has_expired(observation)
        )
        for holder in sorted(holders | {observation.observer for observation in own}):
            evidence = [observation for observation in own if observation.observer == holder]
            evidence += self._take(
                observation for observation in rejections if observation.path[1] == holder
            )
            if evidence:
                self._cause_named(
                    (Kind.REJECTED, holder), Kind.REJECTED, _blaming(holder)
                ).evidence += evidence

    def _working(self, kind: Kind, seen: list[Observation]) -> set[Path]:
        """Return the (source, target) pairs of clusters known to be free of this kind of fault."""
        views = self._views
        if kind in _LINKS or all(observation.code == "link_mtu" for observation in seen):
            links = {(name, peer) for name in views for peer in views[name].linked}
            faulty = {*self._faulty_links, *(observation.path for observation in seen)}
            links = {path for path in links if path not in faulty and path[::-1] not in faulty}
            return links | {(target, source) for source, target in links}
        return {(name, other) for name in views for other in views[name].reached}

    def add_path_faults(self, kind: Kind) -> None:
        """Assign one kind of failure between clusters to a known wider cause, or to a new one."""
        seen = self._take(
            observation for observation in self._unassigned if _path_kind(observation) is kind
        )
        for suspect in attribute(
            {observation.path for observation in seen}, self._working(kind, seen)
        ):
            members = [observation for observation in seen if observation.path in suspect.paths]
            wider = self._of_kind(_EXPLAINED_BY[kind])
            if cause := next(
                (candidate for candidate in wider if self._absorbs(candidate, suspect, kind)), None
            ):
                cause.effects += members
            else:
                located = suspect._replace(blamed=suspect.blamed or self._refusing(members))
                self._cause_named((kind, suspect), kind, located).evidence += members

    def _refusing(self, seen: list[Observation]) -> str:
        """Return the cluster that refuses all these probes and its own agent's too, if any."""
        local = (
            observation
            for observation in self._unassigned
            if observation.observer == observation.facts.cluster
        )
        own = {
            observation.observer
            for observation in local
            if observation.code == "service_unreachable" and observation.facts.refused
        }
        cluster = seen[0].facts.cluster
        is_refused = all(
            observation.facts.refused and observation.facts.cluster == cluster
            for observation in seen
        )
        return cluster if is_refused and cluster in own else ""

    def _absorbs(self, cause: RootCause, suspect: Suspect, kind: Kind) -> bool:
        """Whether ``cause`` also explains the failing cluster-to-cluster paths in ``suspect``.

        If lost agent connections show which cluster is at fault, ``cause`` is updated to blame it.
        """
        known = cause.suspect
        blamed = suspect.blamed
        if known.blamed:
            shared = all(known.blamed in path for path in suspect.paths)
            return blamed == known.blamed or (not blamed and shared)
        if not blamed:
            return all(known.joins(*path) for path in suspect.paths)
        if kind is not Kind.LINK or not all(blamed in path for path in known.paths):
            return False
        working = self._working(cause.kind, cause.evidence) - known.paths
        is_observer = all(source == blamed for source, _ in known.paths)
        if any(
            target == blamed or (is_observer and source == blamed) for source, target in working
        ):
            return False
        cause.suspect = known._replace(blamed=blamed)
        return True

    def add_api_server_faults(self) -> None:
        """Create a cause for each agent that has trouble with its API server."""
        for code in codes_of(Kind.API_SERVER):
            chosen = (observation for observation in self._unassigned if observation.code == code)
            for observation in self._take(
                candidate for candidate in chosen if candidate.observer in self._views
            ):
                name = Kind.API_SERVER, observation.observer
                self._cause_named(
                    name, Kind.API_SERVER, _blaming(observation.observer)
                ).evidence.append(observation)
        for cause in self._of_kind([Kind.API_SERVER]):
            own = (
                observation
                for observation in self._unassigned
                if observation.observer == cause.suspect.blamed
            )
            cause.effects += self._take(
                observation for observation in own if observation.finding.has(Trait.API_EFFECT)
            )

    def add_publishing_faults(self) -> None:
        """Create a cause for each running agent whose journal fails, or that cannot publish."""
        for failure in self._take_coded("journal_failing"):
            name = _UNPUBLISHED, failure.observer
            cause = self._cause_named(name, Kind.OTHER, _blaming(""))
            cause.evidence.append(failure)
            own = (other for other in self._unassigned if other.observer == failure.observer)
            cause.effects += self._take(
                observation for observation in own if observation.code == "checkpoint_failing"
            )
        for observation in self._take_coded("not_publishing"):
            name = _UNPUBLISHED, observation.facts.cluster
            known = self._named.get(
                (Kind.API_SERVER, observation.facts.cluster)
            ) or self._named.get(name)
            if known:
                known.effects.append(observation)
            else:
                self._cause_named(name, Kind.OTHER, _blaming("")).evidence.append(observation)

    def assign_link_effects(self) -> None:
        """Assign missing or late updates from a cluster to the fault that cuts off its agent."""
        effects = (
            observation
            for observation in self._unassigned
            if observation.finding.has(Trait.LINK_EFFECT) and observation.facts.cluster
        )
        # A lost cluster can start the cause that explains the other effects.
        for seen in sorted(effects, key=lambda seen: not seen.finding.has(Trait.GONE)):
            if cause := self._cause_of_silence(seen):
                cause.effects += self._take([seen])
            elif seen.finding.has(Trait.GONE):
                name = Kind.LINK, seen.facts.cluster
                self._cause_named(
                    name, Kind.LINK, _blaming(seen.facts.cluster)
                ).evidence += self._take([seen])

    def assign_failed_queries(self, asker: str) -> None:
        """Assign each failed status query to a lost connection between agents, or to a new cause.

        The agent of ``asker`` sent the queries. One can fail before any agent reports the loss.
        """
        unlinked = []
        for observation in [
            candidate for candidate in self._unassigned if candidate.observer not in self._views
        ]:
            if cause := self._cause_on_path(
                (observation.observer, observation.observer), _BREAK_LINKS
            ):
                cause.effects += self._take([observation])
            elif observation.code in {"no_link", "silent"} and asker in self._views:
                self._take([observation])
                unlinked.append(
                    Observation(asker, observation.finding, Facts(observation.observer))
                )
        for suspect in attribute(
            {observation.path for observation in unlinked}, self._working(Kind.LINK, unlinked)
        ):
            members = [observation for observation in unlinked if observation.path in suspect.paths]
            if cause := self._cause_on_path((asker, asker), _BREAK_LINKS):
                cause.effects += members
            else:
                self._cause_named((Kind.LINK, suspect), Kind.LINK, suspect).evidence += members

    def _cause_of_silence(self, observation: Observation) -> RootCause | None:
        """Return the known cause that stops a cluster's direct or relayed updates to an agent."""
        cause = self._cause_on_path(observation.path, _BREAK_LINKS)
        cause = cause or self._named.get((Kind.API_SERVER, observation.facts.cluster))
        cause = cause or self._named.get((_UNPUBLISHED, observation.facts.cluster))
        if cause or not observation.finding.has(Trait.UNHEARD):
            return cause
        for other in self._of_kind(_BREAK_LINKS):
            lost = {member.path for member in other.members if _path_kind(member) in _LINKS}
            if any(
                observation.observer in path or observation.facts.cluster in path for path in lost
            ):
                return other
        return None

    # ---- services without endpoints ------------------------------------------------------------

    def add_unserved_services(self) -> None:
        """Assign services without endpoints to the fault that cuts them off, or a new cause."""
        views = self._views.items()
        unexported = {name: view.unexported for name, view in views if view.unexported is not None}
        traced = {seen: seen.facts.trace for seen in self._unassigned if seen.facts.trace}
        for seen in self._take(traced):
            if not seen.facts.harm:
                cause = self._cause_named(Kind.UNPROTECTED, Kind.UNPROTECTED, _blaming(""))
                cause.evidence.append(seen)
                cause.effects += self._take(
                    other for other in self._unassigned if _repeats(other, seen, traced[seen])
                )
                continue
            for trace, services in split_by_export_cause(
                traced[seen], seen.facts.services, unexported
            ).items():
                part = seen._replace(facts=seen.facts._replace(trace=trace, services=services))
                wider = dict.fromkeys(filter(None, self._cutting_off(seen.observer, trace)))
                for cause in wider:
                    cause.effects.append(part)
                if not wider:
                    name = Step.NO_PODS if is_idle(trace) else trace._replace(details=())
                    cause = self._cause_named(name, Kind.UNSERVED, _blaming(""))
                    cause.evidence.append(part)
                    cause.effects += self._take(
                        observation
                        for observation in self._unassigned
                        if _repeats(observation, part, trace)
                    )

    def _cutting_off(self, observer: str, trace: Trace) -> Iterator[RootCause | None]:
        for cluster in trace.clusters:
            api_server = self._named.get((Kind.API_SERVER, cluster))
            if trace.step == Step.NOT_WRITTEN:
                yield api_server
            elif trace.step == Step.NOT_HEARD:
                yield self._cause_on_path((observer, cluster), _BREAK_LINKS) or api_server
            elif trace.step == Step.UNREACHABLE:
                yield self._cause_on_path((observer, cluster), [Kind.PODS_UNREACHABLE])

    # ---- faults within a cluster ---------------------------------------------------------------

    def add_failing_parts(self) -> None:
        """Group the zones, nodes and services that fail probes by cluster, widest first."""
        verdicts = self._take_coded(*_PART_CODES)
        # Observers with a working path come first: what they see fail, no path outage explains.
        for observation in sorted(
            verdicts, key=lambda seen: self._unreachable_path_behind(seen) is not None
        ):
            if cause := self._wider_cause(observation):
                cause.effects.append(observation)
                continue
            name = observation.code, observation.facts.cluster
            self._cause_named(
                name, observation.kind, _blaming(observation.facts.cluster)
            ).evidence.append(observation)
        for observation in self._take_coded(*codes_of(Kind.UNVERIFIED)):
            self._cause_named(Kind.UNVERIFIED, Kind.UNVERIFIED, _blaming("")).evidence.append(
                observation
            )
        for observation in self._take_coded(*codes_of(Kind.FAMILY)):
            fault = observation.facts.family, observation.finding.reason, observation.facts.harm
            self._cause_named(fault, Kind.FAMILY, _blaming("")).evidence.append(observation)

    def _unreachable_path_behind(self, seen: Observation) -> RootCause | None:
        """Return the outage between clusters that would explain a failing zone, node or pod.

        The outage can be in one direction only.
        """
        view = self._views.get(seen.observer)
        if view and seen.facts.cluster in view.answering:
            return None
        if confirmed := self._named.get((seen.code, seen.facts.cluster)):
            place = PLACES[seen.kind]
            if getattr(seen.facts, place).within(union_of(confirmed.evidence, place)):
                return None
        return self._cause_on_path(seen.path, [Kind.PODS_UNREACHABLE])

    def _wider_cause(self, observation: Observation) -> RootCause | None:
        """Return a known cause that explains a failing zone, node or service, such as an outage."""
        facts = observation.facts
        if cause := self._unreachable_path_behind(observation):
            return cause
        for kind, place in PLACES.items():
            if (code := codes_of(kind)[0]) == observation.code:
                break
            cause = self._named.get((code, facts.cluster))
            if cause and getattr(facts, place).within(union_of(cause.evidence, place)):
                return cause
        if observation.kind is not Kind.SERVICE or observation.observer == facts.cluster:
            return None
        cause = self._cause_on_path(observation.path, [Kind.LOSS])
        if cause and any(other.facts.percent >= _HEAVY_LOSS for other in cause.evidence):
            return cause
        # The pods of a silent cluster come and go, while its endpoints stay as they were.
        for cause in self.causes:
            silent = (member for member in cause.members if member.finding.has(Trait.UNHEARD))
            is_gone = cause.kind in _LINKS and cause.suspect.blamed == facts.cluster
            # Without any link, no relay delivers the cluster's new pods either.
            is_cut_off = not self._views[observation.observer].linked and any(
                seen.kind in _LINKS and set(seen.path) == set(observation.path)
                for seen in cause.evidence
            )
            if is_gone or is_cut_off or any(other.path == observation.path for other in silent):
                return cause
        return None

    def add_client_node_faults(self) -> None:
        """Create a cause for clients' nodes that cannot reach a cluster which other nodes reach."""
        for observation in self._take_coded("node_without_route"):
            dead = self._named.get(("node_unreachable", observation.observer))
            if dead and observation.facts.nodes.within(union_of(dead.evidence, "nodes")):
                dead.effects.append(observation)
                continue
            cause = self._cause_named(
                (observation.code, observation.observer), Kind.OTHER, _blaming("")
            )
            cause.evidence.append(observation)
            # Other nodes get through, so a leader that alone does not is on such a node.
            unreachable = self._cause_on_path(observation.path, [Kind.PODS_UNREACHABLE])
            if unreachable and {other.observer for other in unreachable.evidence} == {
                observation.observer
            }:
                cause.effects += unreachable.members
                self.causes.remove(unreachable)

    def add_remaining(self) -> None:
        """Group all other findings by code, and assign each rerouted service to its causes."""
        routes = self._take_coded(
            "services_affected", "traffic_to_suspect_cluster", "traffic_to_failing_members"
        )
        for observation in self._take_coded(*codes_of(Kind.CLOCK)):
            self._cause_named(Kind.CLOCK, Kind.CLOCK, _blaming("")).evidence.append(observation)
        first: dict[str, str] = {}
        for observation in self._take(self._unassigned):
            where = observation.finding.about or first.setdefault(
                observation.finding.key, observation.observer
            )
            own = observation.finding.key if observation.finding.has(Trait.OWN_ENTRY) else ""
            name = observation.code, where if observation.finding.exit_status else own
            self._cause_named(name, Kind.OTHER, _blaming("")).evidence.append(observation)
        for observation in routes:
            causes = list(dict.fromkeys(self._causes_of_route(observation)))
            for cause in causes:
                cause.effects.append(observation)
            for cause in self._of_kind([Kind.NODE, Kind.SERVICE]):
                if cause not in causes:
                    cause.effects += _also_moved_by(cause, observation)
            if not causes:
                self._cause_named(
                    (observation.code, observation.observer), Kind.OTHER, _blaming("")
                ).evidence.append(observation)

    def merge_outdated_pods(self) -> None:
        """Treat a cluster's unreachable pods as an effect of a rejected connection to its agent.

        That agent is running but cannot send updates, so the probed addresses could be outdated.
        """
        for unreachable in self._of_kind([Kind.PODS_UNREACHABLE]):
            for cause in self._of_kind([Kind.REJECTED]):
                if all(self._stops_updates(cause, seen.path) for seen in unreachable.evidence):
                    cause.effects += unreachable.members
                    self.causes.remove(unreachable)
                    break

    def _stops_updates(self, cause: RootCause, path: Path) -> bool:
        """Whether a cause keeps a cluster's endpoint updates from an agent, with no known relay."""
        observer, target = path
        views = self._views
        relays = (view for view in views.values() if {observer, target} <= view.linked)
        is_broken = any(set(seen.path) == set(path) for seen in cause.evidence)
        return is_broken and target not in views[observer].linked and not any(relays)

    def _causes_of_route(self, route: Observation) -> Iterator[RootCause]:
        """Yield the root cause of each fault for which a service was rerouted."""
        wanted = [(name, wording_of(reason).codes) for name, reason in route.facts.reasons]
        if route.code == "traffic_to_suspect_cluster":
            wanted = [(route.facts.cluster, tuple(_PART_CODES))]
        if route.code == "traffic_to_failing_members":
            wanted = [(route.facts.cluster, ("cluster_unreachable", *_PART_CODES, "packet_loss"))]
        for cluster, codes in wanted:
            matches = [
                (not _shares_services(route, member), codes.index(member.code), number)
                for number, cause in enumerate(self.causes)
                for member in cause.members
                if member.code in codes
                and member.observer == route.observer
                and member.facts.cluster in {cluster, ""}
            ]
            if matches:
                yield self.causes[min(matches)[-1]]
            elif codes and (cause := self._cause_on_path((route.observer, cluster), _BREAK_LINKS)):
                yield cause


def _also_moved_by(cause: RootCause, route: Observation) -> Iterator[Observation]:
    """Yield the part of a rerouted group of services that failing nodes or pods affect.

    A route names only the widest outage in each cluster, but a narrower one can lie beside it.
    """
    if dict(route.facts.reasons).get(cause.suspect.blamed) not in PARTIAL_REASONS:
        return
    avoided = (
        seen
        for seen in cause.evidence
        if seen.code in {"node_unreachable", "service_endpoint_unreachable"}
        if seen.observer == route.observer and not seen.facts.harm
    )
    shared = route.facts.services.intersection(union_of(avoided, "services"))
    if shared.size:
        yield route._replace(facts=route.facts._replace(services=shared))


def _shares_services(observation: Observation, other: Observation) -> bool:
    return not set(observation.facts.services.names).isdisjoint(other.facts.services.names)
