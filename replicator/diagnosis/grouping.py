"""Gives each finding to the cause that explains it.

Causes are found from the widest to the narrowest: faults between clusters, zones, nodes, services,
and each agent's own problems. A finding that a wider cause explains starts no cause of its own.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from clusters.problem import Code
from replicator.diagnosis.attribution import Path, Suspect, attribute
from replicator.diagnosis.codes import Kind, Trait, codes_of, rule_of
from replicator.diagnosis.finding import Facts, Finding, Harm, Sample, Symptom
from replicator.diagnosis.findings import REFUSED
from replicator.diagnosis.reports import Diagnosis, Reports, answered
from replicator.diagnosis.services import continued, is_idle
from replicator.diagnosis.steps import Step, Trace
from replicator.diagnosis.tls_causes import TlsCause, tls_causes
from replicator.routing.reasons import wording_of

_BREAK_LINKS = (Kind.REJECTED, Kind.DARK, Kind.MTU, Kind.LOSS, Kind.LINK)
_LINKS = (Kind.REJECTED, Kind.LINK)
PLACES = {Kind.ZONE: "zones", Kind.NODE: "nodes", Kind.SERVICE: "services"}
"""The facts that name the failing parts of a cluster, the widest first."""
_PART_CODES = codes_of(*PLACES)
_EXPLAINED_BY = {
    Kind.REJECTED: (),
    Kind.DARK: (),
    Kind.MTU: (Kind.DARK,),
    Kind.LOSS: (Kind.DARK,),
    Kind.LINK: (Kind.REJECTED, Kind.DARK, Kind.MTU, Kind.LOSS),
    Kind.BLOCKED: (Kind.DARK,),
}
_HEAVY_LOSS = 30
"""From this percentage, loss can make single services and endpoints fail their probes."""


class Seen(NamedTuple):
    """A finding of one cluster's agent."""

    observer: str
    finding: Finding
    facts: Facts

    @property
    def code(self) -> Code:
        """The code of the finding."""
        return self.finding.code

    @property
    def kind(self) -> Kind:
        """The kind of cause that the finding is evidence of."""
        return Kind.REJECTED if self.finding.exit_status == REFUSED else rule_of(self.code).kind

    @property
    def path(self) -> Path:
        """The path concerned. That of a rejection leads to the cluster that is rejected."""
        if self.code == "certificate_refused":
            return self.facts.cluster, self.observer
        return self.observer, self.facts.cluster


@dataclass(slots=True, eq=False)
class Group:
    """The findings that have one cause."""

    kind: Kind
    suspect: Suspect
    evidence: list[Seen] = field(default_factory=list)
    """The findings that show the cause."""
    effects: list[Seen] = field(default_factory=list)
    """The findings that follow from it."""
    tls: TlsCause | None = None

    @property
    def traces(self) -> list[Trace]:
        """The distinct traces in the evidence."""
        return list(dict.fromkeys(seen.facts.trace for seen in self.evidence if seen.facts.trace))

    @property
    def members(self) -> list[Seen]:
        """All findings of the group."""
        return [*self.evidence, *self.effects]


def group(reports: Reports, found: Mapping[Finding, list[str]]) -> list[Group]:
    """Group the agents' findings, and the others in ``found``. Each is in at least one group."""
    views = answered(reports)
    reported = [(name, finding) for name in views for finding in views[name].findings]
    known = {finding.key for _, finding in reported}
    reported += [(found[finding][0], finding) for finding in found if finding.key not in known]
    seen = [each for name, finding in reported for each in _seen(name, finding, reports)]
    grouper = _Grouper(views, seen)
    grouper.handshakes()
    grouper.expired_certificates()
    for kind in _EXPLAINED_BY:
        grouper.paths(kind)
    grouper.api_servers()
    grouper.link_effects()
    grouper.failed_queries(next(iter(reports), ""))
    grouper.traced_services()
    grouper.parts()
    grouper.client_nodes()
    grouper.rest()
    grouper.outdated_pods()
    return grouper.groups


def _seen(observer: str, finding: Finding, reports: Reports) -> Iterator[Seen]:
    """Yield a finding once for each cluster that it concerns."""
    facts = Facts(finding.about or "", nodes=Sample(len(finding.nodes), finding.nodes))
    facts = finding.facts if isinstance(finding, Symptom) else facts
    view = reports.get(observer)
    for cluster in finding.clusters or [facts.cluster]:
        if finding.has(Trait.MOVES_NOTHING) and finding.exit_status and isinstance(view, Diagnosis):
            facts = facts._replace(harm=Harm.AT_RISK, services=view.serves.get(cluster, Sample()))
        yield Seen(observer, finding, facts._replace(cluster=cluster))


def _path_kind(one: Seen) -> Kind | None:
    return one.kind if one.facts.cluster else None


def has_expired(one: Seen) -> bool:
    """Whether a finding reports an expired certificate. The codes also cover other faults."""
    return one.finding.reason == "expired"


def union_of(members: Iterable[Seen], fact: str) -> Sample:
    """Combine one fact of several findings."""
    return Sample.union(getattr(seen.facts, fact) for seen in members)


def _repeats(other: Seen, traced: Seen, found: Trace) -> bool:
    """Whether another finding of the same agent reports the broken step of a trace."""
    if other.observer != traced.observer:
        return False
    if found.step == Step.NOT_WRITTEN:
        return other.finding.has(Trait.BLOCKS_WRITES)
    repeats = found.step == Step.REFUSED and other.kind is Kind.UNVERIFIED
    return repeats and other.facts.services.within(traced.facts.services)


def _shows(seen: Seen, cause: TlsCause) -> bool:
    if seen.kind is Kind.CLOCK or (seen.code == "certificate_ends" and has_expired(seen)):
        suspects = [cause.suspect.blamed] if cause.suspect.blamed else cause.suspect.clusters
        return cause.is_about_time and any(name in suspects for name in seen.path)
    is_lost = _path_kind(seen) in _LINKS or seen.finding.has(Trait.GONE)
    # A certificate that is out of date fails on every link, also on those not yet inspected.
    same_holder = cause.is_about_time and seen.path[1] == cause.suspect.blamed
    if same_holder and _path_kind(seen) is Kind.REJECTED:
        return True
    return is_lost and cause.suspect.joins(*seen.path)


def _at(cluster: str) -> Suspect:
    return Suspect(frozenset(), cluster)


class _Grouper:
    """Moves findings from ``_left`` into ``groups``, one level at a time."""

    def __init__(self, views: Mapping[str, Diagnosis], seen: list[Seen]) -> None:
        self._views, self._left = views, seen
        self._named: dict[object, Group] = {}
        self._faulty_links = {one.path for one in seen if _path_kind(one) in _LINKS}
        self.groups: list[Group] = []

    def _take(self, chosen: Iterable[Seen]) -> list[Seen]:
        taken = list(chosen)
        gone = set(taken)
        self._left = [one for one in self._left if one not in gone]
        return taken

    def _coded(self, *codes: Code) -> list[Seen]:
        """Take the findings with these codes, in the order of the codes."""
        return self._take(one for code in codes for one in self._left if one.code == code)

    def _start(self, name: object, kind: Kind, suspect: Suspect) -> Group:
        if name not in self._named:
            self._named[name] = Group(kind, suspect)
            self.groups.append(self._named[name])
        return self._named[name]

    def _of_kind(self, kinds: Collection[Kind]) -> list[Group]:
        return [one for one in self.groups if one.kind in kinds]

    def _covering(self, path: Path, kinds: Collection[Kind]) -> Group | None:
        """Return the cause at the far end of a path, on the path, or at its near end."""
        groups, (source, target) = self._of_kind(kinds), path
        matches = (
            *(one for one in groups if one.suspect.blamed == target),
            *(one for one in groups if one.suspect.joins(source, target)),
            *(one for one in groups if one.suspect.blamed == source),
        )
        return matches[0] if matches else None

    # ---- faults between clusters ---------------------------------------------------------------

    def handshakes(self) -> None:
        """Explain the links that fail in TLS. Agents up to release 1.5 report too little."""
        left = list(self._left)  # One link can fail for two causes.
        for cause in tls_causes({name: view.tls for name, view in self._views.items()}):
            if evidence := self._take(seen for seen in left if _shows(seen, cause)):
                self.groups.append(Group(Kind.REJECTED, cause.suspect, evidence, tls=cause))

    def expired_certificates(self) -> None:
        """Blame the holder of an expired certificate, unless one agent finds several expired."""
        rejections = [one for one in self._left if _path_kind(one) is Kind.REJECTED]
        expired = {one.path for one in rejections if has_expired(one)}
        # If an agent's own clock is wrong, the certificates of all its peers seem expired.
        holders = {to for at, to in expired if sum(at == other for other, _ in expired) == 1}
        own = self._take(o for o in self._left if o.code == "certificate_ends" and has_expired(o))
        for holder in sorted(holders | {one.observer for one in own}):
            evidence = [one for one in own if one.observer == holder]
            evidence += self._take(o for o in rejections if o.path[1] == holder)
            if evidence:
                self._start(
                    (Kind.REJECTED, holder), Kind.REJECTED, _at(holder)
                ).evidence += evidence

    def _working(self, kind: Kind, seen: list[Seen]) -> set[Path]:
        """Return the paths on which a fault of this kind would have been noticed."""
        views = self._views
        if kind in _LINKS or all(one.code == "link_mtu" for one in seen):
            links = {(name, peer) for name in views for peer in views[name].linked}
            faulty = {*self._faulty_links, *(one.path for one in seen)}
            links = {path for path in links if path not in faulty and path[::-1] not in faulty}
            return links | {(target, source) for source, target in links}
        return {(name, other) for name in views for other in views[name].reached}

    def paths(self, kind: Kind) -> None:
        """Attribute the faulty paths of one kind."""
        seen = self._take(one for one in self._left if _path_kind(one) is kind)
        for suspect in attribute({one.path for one in seen}, self._working(kind, seen)):
            members = [one for one in seen if one.path in suspect.paths]
            wider = self._of_kind(_EXPLAINED_BY[kind])
            if cause := next((one for one in wider if self._absorbs(one, suspect, kind)), None):
                cause.effects += members
            else:
                self._start((kind, suspect), kind, suspect).evidence += members

    def _absorbs(self, cause: Group, suspect: Suspect, kind: Kind) -> bool:
        """Whether a cause explains other faulty paths. Lost links can show which end it is at."""
        known, blamed = cause.suspect, suspect.blamed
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

    def api_servers(self) -> None:
        """Collect each agent's trouble with its API server."""
        for code in codes_of(Kind.API_SERVER):
            chosen = (one for one in self._left if one.code == code)
            for one in self._take(one for one in chosen if one.observer in self._views):
                name = Kind.API_SERVER, one.observer
                self._start(name, Kind.API_SERVER, _at(one.observer)).evidence.append(one)
        for cause in self._of_kind([Kind.API_SERVER]):
            own = (one for one in self._left if one.observer == cause.suspect.blamed)
            cause.effects += self._take(one for one in own if one.finding.has(Trait.API_EFFECT))

    def link_effects(self) -> None:
        """Explain stale clusters, late changes and the traffic that stays."""
        effects = (s for s in self._left if s.finding.has(Trait.LINK_EFFECT) and s.facts.cluster)
        # A lost cluster can start the cause that explains the other effects.
        for seen in sorted(effects, key=lambda seen: not seen.finding.has(Trait.GONE)):
            if cause := self._silencing(seen):
                cause.effects += self._take([seen])
            elif seen.finding.has(Trait.GONE):
                name = Kind.LINK, seen.facts.cluster
                self._start(name, Kind.LINK, _at(seen.facts.cluster)).evidence += self._take([seen])

    def failed_queries(self, asker: str) -> None:
        """Explain the missing views. A query can fail before an agent reports the lost link."""
        unlinked = []
        for one in [one for one in self._left if one.observer not in self._views]:
            if cause := self._covering((one.observer, one.observer), _BREAK_LINKS):
                cause.effects += self._take([one])
            elif one.code in {"no_link", "silent"} and asker in self._views:
                self._take([one])
                unlinked.append(Seen(asker, one.finding, Facts(one.observer)))
        for suspect in attribute(
            {one.path for one in unlinked}, self._working(Kind.LINK, unlinked)
        ):
            members = [one for one in unlinked if one.path in suspect.paths]
            if cause := self._covering((asker, asker), _BREAK_LINKS):
                cause.effects += members
            else:
                self._start((Kind.LINK, suspect), Kind.LINK, suspect).evidence += members

    def _silencing(self, one: Seen) -> Group | None:
        """Return why an agent does not hear from a cluster, whose state may come by a relay."""
        cause = self._covering(one.path, _BREAK_LINKS)
        cause = cause or self._named.get((Kind.API_SERVER, one.facts.cluster))
        if cause or not one.finding.has(Trait.UNHEARD):
            return cause
        for other in self._of_kind(_BREAK_LINKS):
            lost = {m.path for m in other.members if _path_kind(m) in _LINKS}
            if any(one.observer in path or one.facts.cluster in path for path in lost):
                return other
        return None

    # ---- services without endpoints ------------------------------------------------------------

    def traced_services(self) -> None:
        """Give each traced service to the fault that cuts it off, or else to its broken step."""
        views = self._views.items()
        unexported = {name: view.unexported for name, view in views if view.unexported is not None}
        traced = {seen: seen.facts.trace for seen in self._left if seen.facts.trace}
        for seen in self._take(traced):
            if not seen.facts.harm:
                cause = self._start(Kind.UNPROTECTED, Kind.UNPROTECTED, _at(""))
                cause.evidence.append(seen)
                cause.effects += self._take(
                    other for other in self._left if _repeats(other, seen, traced[seen])
                )
                continue
            for found, services in continued(traced[seen], seen.facts.services, unexported).items():
                part = seen._replace(facts=seen.facts._replace(trace=found, services=services))
                wider = dict.fromkeys(filter(None, self._cutting_off(seen.observer, found)))
                for cause in wider:
                    cause.effects.append(part)
                if not wider:
                    name = Step.NO_PODS if is_idle(found) else found._replace(details=())
                    cause = self._start(name, Kind.UNSERVED, _at(""))
                    cause.evidence.append(part)
                    cause.effects += self._take(o for o in self._left if _repeats(o, part, found))

    def _cutting_off(self, observer: str, found: Trace) -> Iterator[Group | None]:
        for cluster in found.clusters:
            api_server = self._named.get((Kind.API_SERVER, cluster))
            if found.step == Step.NOT_WRITTEN:
                yield api_server
            elif found.step == Step.NOT_HEARD:
                yield self._covering((observer, cluster), _BREAK_LINKS) or api_server
            elif found.step == Step.UNREACHABLE:
                yield self._covering((observer, cluster), [Kind.DARK])

    # ---- faults within a cluster ---------------------------------------------------------------

    def parts(self) -> None:
        """Group the verdicts on zones, nodes and services by cluster."""
        verdicts = self._coded(*_PART_CODES)
        # Observers with a working path come first: what they see fail, no dark path explains.
        for one in sorted(verdicts, key=lambda seen: self._darkening(seen) is not None):
            if cause := self._containing(one):
                cause.effects.append(one)
                continue
            name = one.code, one.facts.cluster
            self._start(name, one.kind, _at(one.facts.cluster)).evidence.append(one)
        for one in self._coded(*codes_of(Kind.UNVERIFIED)):
            self._start(Kind.UNVERIFIED, Kind.UNVERIFIED, _at("")).evidence.append(one)

    def _darkening(self, seen: Seen) -> Group | None:
        """Return the dark paths that may cause a verdict. Only one direction may be dark."""
        view = self._views.get(seen.observer)
        if view and seen.facts.cluster in view.answering:
            return None
        if confirmed := self._named.get((seen.code, seen.facts.cluster)):
            place = PLACES[seen.kind]
            if getattr(seen.facts, place).within(union_of(confirmed.evidence, place)):
                return None
        return self._covering(seen.path, [Kind.DARK])

    def _containing(self, one: Seen) -> Group | None:
        """Return the wider cause that makes a part of a cluster fail its probes."""
        facts = one.facts
        if cause := self._darkening(one):
            return cause
        for kind, place in PLACES.items():
            if (code := codes_of(kind)[0]) == one.code:
                break
            cause = self._named.get((code, facts.cluster))
            if cause and getattr(facts, place).within(union_of(cause.evidence, place)):
                return cause
        if one.kind is not Kind.SERVICE or one.observer == facts.cluster:
            return None
        cause = self._covering(one.path, [Kind.LOSS])
        if cause and any(other.facts.percent >= _HEAVY_LOSS for other in cause.evidence):
            return cause
        # The pods of a silent cluster come and go, while its endpoints stay as they were.
        for cause in self.groups:
            silent = (m for m in cause.members if m.finding.has(Trait.UNHEARD))
            is_gone = cause.kind in _LINKS and cause.suspect.blamed == facts.cluster
            # Without any link, no relay delivers the cluster's new pods either.
            is_cut_off = not self._views[one.observer].linked and any(
                seen.kind in _LINKS and set(seen.path) == set(one.path) for seen in cause.evidence
            )
            if is_gone or is_cut_off or any(other.path == one.path for other in silent):
                return cause
        return None

    def client_nodes(self) -> None:
        """Group the nodes that cannot reach a cluster which other nodes reach."""
        for one in self._coded("node_without_route"):
            dead = self._named.get(("node_unreachable", one.observer))
            if dead and one.facts.nodes.within(union_of(dead.evidence, "nodes")):
                dead.effects.append(one)
                continue
            cause = self._start((one.code, one.observer), Kind.OTHER, _at(""))
            cause.evidence.append(one)
            # Other nodes get through, so a leader that alone does not is on such a node.
            dark = self._covering(one.path, [Kind.DARK])
            if dark and {other.observer for other in dark.evidence} == {one.observer}:
                cause.effects += dark.members
                self.groups.remove(dark)

    def rest(self) -> None:
        """Group the other problems by code, and give each affected route to its causes."""
        routes = self._coded(
            "services_affected", "traffic_to_suspect_cluster", "traffic_to_failing_members"
        )
        for one in self._coded(*codes_of(Kind.CLOCK)):
            self._start(Kind.CLOCK, Kind.CLOCK, _at("")).evidence.append(one)
        first: dict[str, str] = {}
        for one in self._take(self._left):
            where = one.finding.about or first.setdefault(one.finding.key, one.observer)
            own = one.finding.key if one.finding.has(Trait.OWN_ENTRY) else ""
            name = one.code, where if one.finding.exit_status else own
            self._start(name, Kind.OTHER, _at("")).evidence.append(one)
        for one in routes:
            causes = list(dict.fromkeys(self._rerouting(one)))
            for cause in causes:
                cause.effects.append(one)
            if not causes:
                self._start((one.code, one.observer), Kind.OTHER, _at("")).evidence.append(one)

    def outdated_pods(self) -> None:
        """Give dark paths to a rejected link: its far end answers, and may have new pods."""
        for dark in self._of_kind([Kind.DARK]):
            for cause in self._of_kind([Kind.REJECTED]):
                if all(self._stops_updates(cause, seen.path) for seen in dark.evidence):
                    cause.effects += dark.members
                    self.groups.remove(dark)
                    break

    def _stops_updates(self, cause: Group, path: Path) -> bool:
        """Whether a cause breaks the link on a path, and no peer is known to relay instead."""
        observer, target = path
        views = self._views
        relays = (view for view in views.values() if {observer, target} <= view.linked)
        is_broken = any(set(seen.path) == set(path) for seen in cause.evidence)
        return is_broken and target not in views[observer].linked and not any(relays)

    def _rerouting(self, route: Seen) -> Iterator[Group]:
        """Yield the cause of each fault that a route names."""
        wanted = [(name, wording_of(reason).codes) for name, reason in route.facts.reasons]
        if route.code == "traffic_to_suspect_cluster":
            wanted = [(route.facts.cluster, tuple(_PART_CODES))]
        if route.code == "traffic_to_failing_members":
            wanted = [(route.facts.cluster, ("cluster_unreachable", *_PART_CODES, "packet_loss"))]
        for cluster, codes in wanted:
            matches = [
                (not _shares_services(route, one), codes.index(one.code), number)
                for number, cause in enumerate(self.groups)
                for one in cause.members
                if one.code in codes
                and one.observer == route.observer
                and one.facts.cluster in {cluster, ""}
            ]
            if matches:
                yield self.groups[min(matches)[-1]]
            elif codes and (cause := self._covering((route.observer, cluster), _BREAK_LINKS)):
                yield cause


def _shares_services(one: Seen, other: Seen) -> bool:
    return not set(one.facts.services.names).isdisjoint(other.facts.services.names)
