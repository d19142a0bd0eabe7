"""Says what is wrong, and what to do next, for each kind of root cause that ``doctor`` shows."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from clusters.runtime.fairness import in_turns, names_in_turns, namespaces_of
from replicator.failover.routing.reasons import Reason, wording_of
from replicator.gossip.protocol.renewal_advice import renewal_commands
from replicator.reports.diagnosis.attribution import Suspect
from replicator.reports.diagnosis.codes import Kind, Trait, rule_of
from replicator.reports.diagnosis.family_findings import consequence, never_accepted
from replicator.reports.diagnosis.finding import Facts, Sample, Symptom
from replicator.reports.diagnosis.member_findings import members_cure
from replicator.reports.diagnosis.probe_findings import (
    NEVER_ACCEPTED,
    NODE_PORT_HINT,
    UNVERIFIED_CURE,
    loss_cure,
    loss_rate,
    only_node,
    place_cure,
    place_fault,
    places,
    refusal_cure,
    service_cure,
    service_fault,
    why_traffic_stays,
)
from replicator.reports.diagnosis.reports import Reports, answered
from replicator.reports.diagnosis.root_causes import Observation, RootCause, has_expired, union_of
from replicator.reports.diagnosis.steps import Step
from replicator.units import listed, plural

MAX_NAMES = 3
"""Longer lists are abbreviated."""
_MAX_QUOTED = 2
_SHORTAGES = (Reason.NO_READY_ENDPOINTS, Reason.TERMINATING, Reason.BELOW_MIN_READY)
_COMPARE = "`replicator doctor` in another cluster shows the other side"


class Words(NamedTuple):
    """The text of a ``doctor`` entry, apart from its time and its effect on clients."""

    subject: str
    message: str
    cure: str
    details: tuple[str, ...] = ()


def names_of(names: Iterable[str]) -> str:
    """List a few names, and count the rest."""
    return listed(list(dict.fromkeys(names)), MAX_NAMES)


def _subject(suspect: Suspect) -> str:
    """Return the heading of a ``doctor`` entry: the cluster at fault, or the paths that fail."""
    if suspect.blamed:
        return f"cluster {suspect.blamed}"
    sources, targets = (sorted({path[end] for path in suspect.paths}) for end in (0, 1))
    noun = "path" if len({frozenset(path) for path in suspect.paths}) == 1 else "paths"
    if set(sources).isdisjoint(targets):
        return f"{noun} from {names_of(sources)} to {names_of(targets)}"
    for name in suspect.clusters:
        if all(name in path for path in suspect.paths):
            others = (other for other in suspect.clusters if other != name)
            return f"{noun} between {name} and {names_of(others)}"
    return f"paths between {names_of(suspect.clusters)}"


def _cluster_subject(clusters: list[str]) -> str:
    return f"cluster{'s' * (len(clusters) > 1)} {names_of(clusters)}"


def _others(cause: RootCause) -> str:
    """Name the clusters to or from which the cluster at fault has failing connections."""
    ends = {name for seen in cause.evidence for name in seen.path}
    return names_of(sorted(ends - {cause.suspect.blamed, ""}))


def _is_self_reported(cause: RootCause) -> bool:
    """Whether only the blamed cluster reports the fault, so the others could be down instead."""
    return {seen.observer for seen in cause.evidence} == {cause.suspect.blamed}


def _lost_links(cause: RootCause) -> bool:
    return any(seen.finding.has(Trait.GONE) and seen.finding.exit_status for seen in cause.effects)


def _is_refused(cause: RootCause) -> bool:
    return all(seen.facts.refused for seen in cause.evidence)


def _rejected(cause: RootCause) -> Words:
    if tls := cause.tls:
        authorities = [
            seen.finding for seen in cause.evidence if seen.finding.reason == "ca_expired"
        ]
        if tls.needs_renewal and authorities:
            return Words(_subject(cause.suspect), authorities[0].message, authorities[0].cure)
        return Words(_subject(cause.suspect), tls.message, tls.cure, (tls.detail,))
    lead = next((seen for seen in cause.evidence if has_expired(seen)), cause.evidence[0])
    holder = lead.observer if lead.code == "certificate_ends" else lead.path[1]
    quoted = (f"{lead.observer}: {lead.finding.message}",)
    if has_expired(lead) and cause.suspect.blamed == holder:
        message = "its agent's certificate has expired, so peers reject it"
        cure = f"issue {holder} a new certificate, which its agent reloads without a restart: "
        cure += f"{renewal_commands(holder)}; if it should still be valid, check the clocks"
        return Words(f"cluster {holder}", message, cure, quoted)
    message = "the agents reject each other"
    if cause.suspect.blamed:
        rejects = all(seen.path[0] == cause.suspect.blamed for seen in cause.evidence)
        message = f"its agent's links to {_others(cause)} are rejected"
        if rejects and lead.code in {"untrusted_peer", "certificate_refused"}:
            cure = f"check the trust bundle and the clock of {cause.suspect.blamed}, and that any "
            cure += "load balancer before its peers uses TLS passthrough"
            message = f"its agent rejects the certificates of {_others(cause)}"
            return Words(_subject(cause.suspect), message, cure, quoted)
    return Words(_subject(cause.suspect), message, lead.finding.cure, quoted)


def _pods_unreachable(cause: RootCause) -> Words:
    blamed = cause.suspect.blamed
    lead = next(
        (seen for seen in cause.evidence if seen.facts.cluster == blamed), cause.evidence[0]
    )
    message = "pods unreachable"
    links = "the agents' link is down too"
    cure = "check the nodes at both ends, and the routes and firewalls between them"
    if blamed and _is_self_reported(cause):
        message = f"cannot reach the pods of any other cluster ({_others(cause)})"
        cure = f"check the uplink of {blamed} and its leader's node; {_COMPARE}"
        links = "its agent has lost its links too"
    elif blamed:
        links = "its agent is silent too, so it is down or cut off"
        cure = rule_of(lead.code).step.format(blamed)
    if _is_refused(cause):
        cure = refusal_cure(f"in {names_of(sorted(seen.facts.cluster for seen in cause.evidence))}")
    if lead.facts.refused and cause.has_kubernetes:
        cure += f"; {NODE_PORT_HINT}"
    if all(seen.facts.recovering for seen in cause.evidence):
        cure = lead.finding.cure
    details = [lead.facts.detail, *([links] if _lost_links(cause) else [])]
    return Words(_subject(cause.suspect), message, cure, ("; ".join(filter(None, details)),))


def _mtu(cause: RootCause) -> Words:
    lead = max(cause.evidence, key=lambda seen: (seen.finding.exit_status, seen.code == "path_mtu"))
    where = f" on its paths to {_others(cause)}" if cause.suspect.blamed else ""
    message = f"full-size packets are dropped{where} (MTU black hole)"
    if _lost_links(cause):
        message += ", and the agents' link is down"
    cure = lead.finding.cure
    if blamed := cause.suspect.blamed:
        cure = f"lower the MTU or clamp the TCP MSS on the tunnel or gateway of {blamed}"
    quoted = (f"{lead.observer}: {lead.finding.message}",)
    return Words(_subject(cause.suspect), message, cure, quoted)


def _loss(cause: RootCause) -> Words:
    blamed = cause.suspect.blamed
    message = f"packet loss on its paths to {_others(cause)}" if blamed else "packet loss"
    percent = max(seen.facts.percent for seen in cause.evidence)
    detail = f"up to {loss_rate(percent)}"
    cure = loss_cure(f"the uplink of {blamed}" if blamed else "the links between them")
    if overloaded := [seen for seen in cause.evidence if seen.facts.overloaded]:
        facts = Facts(services=union_of(overloaded, "services"), overloaded=True)
        message = f"probes time out, and {facts.services.listed(MAX_NAMES)} may be overloaded"
        detail += f"; {why_traffic_stays(facts, MAX_NAMES)}"
        cure = overloaded[0].finding.cure
    elif kept := [seen for seen in cause.evidence if seen.facts.kept]:
        crowded = any(seen.facts.crowded for seen in kept)
        facts = Facts(services=union_of(kept, "services"), crowded=crowded)
        detail += f"; {why_traffic_stays(facts, MAX_NAMES)}"
    elif all(seen.facts.parts.size for seen in cause.evidence):
        detail += f", measured only at {union_of(cause.evidence, 'parts').listed(MAX_NAMES)}"
        cure += ", and whether those pods are overloaded"
    if _lost_links(cause):
        detail += "; the agents' link is down too"
    return Words(_subject(cause.suspect), message, cure, (detail,))


def _link(cause: RootCause) -> Words:
    blamed = cause.suspect.blamed
    lead = max(cause.evidence, key=lambda seen: (bool(seen.facts.detail), seen.finding.exit_status))
    message = "the agents are not connected"
    cure = lead.finding.cure
    if not any(seen.finding.exit_status for seen in cause.evidence):
        message = "heartbeats are late"
    elif cause.is_dns_fault:
        message = "the agents cannot connect, because DNS lookups fail or hang"
        if cause.has_lost_link:
            cure += "; DNS ends no link, so also check that the peer's agent is running"
    elif blamed and _is_self_reported(cause):
        message = f"its agent has no link to any other cluster ({_others(cause)})"
        cure = f"check the network of the agent in {blamed}; {_COMPARE}"
    elif blamed:
        message = "its agents are down or disconnected"
        cure = f"check the agents in {blamed}, and the network to their peer port"
    both_ways = cause.suspect.paths | {(target, source) for source, target in cause.suspect.paths}
    quoted = (f"{lead.observer}: {lead.finding.message}",)
    return Words(_subject(cause.suspect._replace(paths=both_ways)), message, cure, quoted)


def _blocked(cause: RootCause) -> Words:
    blamed = cause.suspect.blamed
    message = "no probe has been accepted"
    cure = cause.evidence[0].finding.cure
    if blamed and _is_self_reported(cause):
        message = f"no other cluster has accepted its probes ({_others(cause)})"
    elif blamed:
        cure = next(
            (seen.finding.cure for seen in cause.evidence if seen.facts.cluster == blamed), cure
        )
    return Words(_subject(cause.suspect), f"{message}, so automatic failover is off", cure)


def _place(cause: RootCause) -> Words:
    """Describe unreachable nodes, or an unreachable zone, whose findings name no nodes."""
    facts = Facts(
        harm=min(seen.facts.harm for seen in cause.evidence),
        zones=union_of(cause.evidence, "zones"),
        nodes=union_of(cause.evidence, "nodes"),
        refused=_is_refused(cause),
    )
    where = detail = ""
    if cause.kind is Kind.ZONE:
        dead = (seen for seen in cause.effects if seen.code == "node_unreachable")
        if nodes := places("node", union_of(dead, "nodes")):
            detail = f"{nodes} there"
    elif facts.zones.size == 1 and (zone := places("zone", facts.zones)):
        where = f" in {zone}"
    return Words(_subject(cause.suspect), place_fault(facts, where), place_cure(facts), (detail,))


def _service(cause: RootCause) -> Words:
    evidence = cause.evidence
    code = evidence[0].code
    facts = Facts(
        services=union_of(evidence, "services"),
        parts=Sample() if code == "service_unreachable" else union_of(evidence, "parts"),
        nodes=union_of(evidence, "nodes"),
        refused=_is_refused(cause),
    )
    message = service_fault(code, facts, MAX_NAMES)
    if node := only_node(facts):
        message += f" on {node}"
    return Words(_subject(cause.suspect), message, service_cure(facts))


def _unverified(cause: RootCause) -> Words:
    services = union_of(cause.evidence, "services")
    clusters = sorted({seen.facts.cluster for seen in cause.evidence})
    count = f"{'' if services.exact else 'at least '}{plural(services.size, 'service')}"
    message = f"{count} {NEVER_ACCEPTED} there and cannot fail over alone: "
    message += services.listed(MAX_NAMES)
    return Words(_cluster_subject(clusters), message, UNVERIFIED_CURE)


def _family(cause: RootCause) -> Words:
    lead = cause.evidence[0]
    clusters = sorted({seen.facts.cluster for seen in cause.evidence})
    family = lead.facts.family
    observers = names_of(seen.observer for seen in cause.evidence)
    message = never_accepted(_traced_services(cause), family, lead.finding.reason, observers)
    message += f", so {consequence(family, in_use=bool(lead.facts.harm))}"
    hint = "`replicator doctor -o wide` lists each path" if len(clusters) > 1 else ""
    return Words(_cluster_subject(clusters), message, lead.finding.cure, (hint,))


def _other(cause: RootCause) -> Words:
    """Describe a root cause that has no wording of its own, by quoting its first findings."""
    lead = cause.evidence[0].finding
    texts: dict[str, list[str]] = {}
    for seen in cause.evidence:
        texts.setdefault(seen.finding.message, []).append(seen.observer)
    counts = {seen.finding.message: seen.finding.count for seen in cause.evidence}
    owners = {
        seen.finding.message: namespaces_of(seen.finding.services or seen.facts.services.names)
        for seen in cause.evidence
    }
    # A summary of further findings belongs after those that it does not include.
    quoted = sorted(in_turns(texts, owners.get), key=lambda text: counts[text] > 1)
    first, *rest = ((names_of(texts[text]), text) for text in quoted)
    details = [text if who == first[0] else f"{who}: {text}" for who, text in rest[:_MAX_QUOTED]]
    if more := sum(counts[text] for _, text in rest[_MAX_QUOTED:]):
        details[-1] += f" (and {more} more)"
    return Words(*first, lead.cure, tuple(details))


def _traced_services(cause: RootCause) -> str:
    services = union_of(cause.evidence, "services")
    names = services.listed(MAX_NAMES)
    return names if services.exact or services.size <= MAX_NAMES else f"at least {names}"


def _unserved(cause: RootCause) -> Words:
    trace = cause.traces[0]
    clients = names_of(seen.observer for seen in cause.evidence)
    if len({other.clusters for other in cause.traces}) > 1:  # Only idle services share an entry.
        exporters = names_of(sorted(name for other in cause.traces for name in other.clusters))
        cure = f"{trace.cure}; `replicator explain NAMESPACE/SERVICE` shows the exporters"
        message = f"their Services select no pod in {exporters}, "
        message += "or none whose address can be replicated"
        trace = trace._replace(message=message, cure=cure, details=())
    errors = [seen.finding.message for seen in cause.effects if seen.finding.exit_status]
    details = (*trace.details, *errors[:1])
    return Words(_traced_services(cause), trace.sentence(clients), trace.cure, details)


def _unprotected(cause: RootCause) -> Words:
    # A refusing port also fails its own cluster's clients, whose agent may not probe it.
    first, *others = sorted(cause.traces, key=lambda trace: trace.step != Step.REFUSED)
    detail = ""
    if first.step == Step.REFUSED:
        detail = f"clients in {names_of(first.clusters)} may be failing already"
    clients = f" for {first.clients}" if first.clients else ""
    message = f"a failover cannot work{clients}{', for example' if others else ''} because "
    more = "; `replicator doctor -o wide` lists each cause" if others else ""
    return Words(_traced_services(cause), message + first.message, first.cure + more, (detail,))


_WORDS: dict[Kind, Callable[[RootCause], Words]] = {
    Kind.REJECTED: _rejected,
    Kind.PODS_UNREACHABLE: _pods_unreachable,
    Kind.MTU: _mtu,
    Kind.LOSS: _loss,
    Kind.LINK: _link,
    Kind.BLOCKED: _blocked,
    Kind.ZONE: _place,
    Kind.NODE: _place,
    Kind.SERVICE: _service,
    Kind.UNVERIFIED: _unverified,
    Kind.FAMILY: _family,
    Kind.UNSERVED: _unserved,
    Kind.UNPROTECTED: _unprotected,
}


def _lost_everywhere(cause: RootCause, seen: list[Observation], reports: Reports) -> list[str]:
    """Return the services whose members in one cluster no other cluster is known to reach.

    A drain applies to all clusters, so it must not answer a fault of one observer's network.
    """
    cluster = seen[0].facts.cluster
    if cause.suspect.blamed not in {"", cluster}:
        return []
    lost = {service for observation in seen for service in observation.facts.lost.names}
    for view in answered(reports).values():
        if cluster in view.reached and (named := view.members.get(cluster)):
            facts = (finding.facts for finding in view.findings if isinstance(finding, Symptom))
            agreed = {name for fact in facts if fact.cluster == cluster for name in fact.lost.names}
            lost -= (set(named.names) if named.size == len(named.names) else lost) - agreed
    return names_in_turns(lost)[:MAX_NAMES]


def _consequences(cause: RootCause, reports: Reports) -> Iterator[str]:
    """Yield notes on a root cause's side effects, such as dead pods that remain in DNS."""
    effects = cause.effects
    unreachable = names_of(
        seen.facts.cluster for seen in effects if seen.kind is Kind.PODS_UNREACHABLE
    )
    if unreachable and cause.kind is Kind.REJECTED:
        yield (
            f"the last known pods of {unreachable} fail probes, and may have been replaced; "
            "if that outlasts the repair, check the nodes, routes and firewalls"
        )
    if cause.kind not in {Kind.PODS_UNREACHABLE, Kind.ZONE, Kind.NODE, Kind.SERVICE}:
        failing = [effect for effect in effects if effect.kind is Kind.SERVICE]
        if failing:
            parts = union_of(failing, "parts")
            which = f" ({parts.listed(MAX_NAMES)})" if parts.size else ""
            yield f"probes also fail at {union_of(failing, 'services').listed(MAX_NAMES)}{which}"
    if unprobed := [effect for effect in effects if effect.code == "traffic_to_suspect_cluster"]:
        cluster = unprobed[0].facts.cluster
        services = union_of(unprobed, "services")
        yield (
            f"nothing else in {cluster} answers probes, so all of it may be unreachable; "
            f"clients stay there for what cannot be probed: {services.listed()}"
        )
    members = [effect for effect in effects if effect.code == "traffic_to_failing_members"]
    for cluster in sorted({member.facts.cluster for member in members}):
        there = [member for member in members if member.facts.cluster == cluster]
        services = union_of(there, "services")
        lost = _lost_everywhere(cause, there, reports)
        yield (
            f"the members of {services.listed(MAX_NAMES)} in {cluster} stay in DNS, also under the "
            f"shared name; {members_cure(cluster, union_of(there, 'parts'), lost)}"
        )
    routes = (effect for effect in effects if effect.code == "services_affected")
    if listed := next((effect for effect in routes if effect.facts.detail), None):
        yield f"{listed.facts.detail}; to move clients sooner, use replicator.dev/backend"


def _shortages(cause: RootCause) -> Iterator[str]:
    """Name the clusters that lack pods for the services that a fault has moved.

    A lack of pods alone is only a notice. The fault's route replaces that, and would hide it.
    """
    for reason in _SHORTAGES:
        routes: dict[str, list[Observation]] = {}
        for effect in cause.effects:
            for cluster in (name for name, why in effect.facts.reasons if why == reason):
                routes.setdefault(cluster, []).append(effect)
        for cluster in sorted(routes)[:MAX_NAMES]:
            services = union_of(routes[cluster], "services").listed(MAX_NAMES)
            yield f"in addition, {cluster} {wording_of(reason).state} for {services}"


def words_of(cause: RootCause, reports: Reports) -> Words:
    """Return the subject, message, advice and details that ``doctor`` shows for a root cause."""
    views = answered(reports)
    involved = views.keys() & {name for seen in cause.evidence for name in seen.path}
    if involved and all(views[name].has_source_directory for name in involved):
        cause = replace(cause, has_kubernetes=False)
    words = _WORDS.get(cause.kind, _other)(cause)
    details = *words.details, *_shortages(cause), *_consequences(cause, reports)
    return words._replace(details=tuple(filter(None, details)))
