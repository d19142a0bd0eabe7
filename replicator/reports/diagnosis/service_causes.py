"""The steps of ``grouping`` that explain failing zones, nodes and services, and moved traffic."""

from collections.abc import Iterator
from operator import itemgetter

from replicator.failover.routing.reasons import PARTIAL_REASONS, wording_of
from replicator.reports.diagnosis.cause_table import BREAK_LINKS, LINK_FAULTS, CauseTable
from replicator.reports.diagnosis.codes import Kind, Trait, codes_of
from replicator.reports.diagnosis.root_causes import PLACES, Observation, RootCause, union_of
from replicator.reports.diagnosis.services import is_idle, split_by_export_cause
from replicator.reports.diagnosis.steps import Step, Trace

_PART_CODES = codes_of(*PLACES)
_NARROW_CODES = ("node_unreachable", "service_endpoint_unreachable")
_HEAVY_LOSS = 30
"""From this percentage, loss can make single services and endpoints fail their probes."""


def add_unserved_services(table: CauseTable) -> None:
    """Assign services without endpoints to the fault that cuts them off, or to a new cause."""
    views = table.views.items()
    unexported = {name: view.unexported for name, view in views if view.unexported is not None}
    traces = {traced: traced.facts.trace for traced in table.unassigned if traced.facts.trace}
    for traced in table.take(traces):
        if not traced.facts.harm:
            cause = table.add(Kind.UNPROTECTED, Kind.UNPROTECTED, traced)
            cause.effects += _take_repetitions(table, traced, traces[traced])
            continue
        parts = split_by_export_cause(traces[traced], traced.facts.services, unexported)
        for trace, services in parts.items():
            facts = traced.facts._replace(trace=trace, services=services)
            _assign_unserved(table, traced._replace(facts=facts), trace)


def _assign_unserved(table: CauseTable, traced: Observation, trace: Trace) -> None:
    wider = dict.fromkeys(filter(None, _cutting_off(table, traced.observer, trace)))
    for cause in wider:
        cause.effects.append(traced)
    if not wider:
        name = Step.NO_PODS if is_idle(trace) else trace._replace(details=())
        cause = table.add(name, Kind.UNSERVED, traced)
        cause.effects += _take_repetitions(table, traced, trace)


def _take_repetitions(table: CauseTable, traced: Observation, trace: Trace) -> list[Observation]:
    """Take what only repeats why, as the same agent says, a service has no endpoint."""

    def repeats(observation: Observation) -> bool:
        facts = observation.facts
        if trace.step == Step.NOT_WRITTEN:
            return observation.finding.has(Trait.BLOCKS_WRITES)
        if trace.step != Step.REFUSED or not facts.services.within(traced.facts.services):
            return False
        if observation.kind is Kind.FAMILY:
            return facts.cluster in trace.clusters and facts.family in trace.clients
        return observation.kind is Kind.UNVERIFIED

    return table.take(filter(repeats, table.reported_by(traced.observer)))


def _cutting_off(table: CauseTable, observer: str, trace: Trace) -> Iterator[RootCause | None]:
    for cluster in trace.clusters:
        api_server = table.named((Kind.API_SERVER, cluster))
        if trace.step == Step.NOT_WRITTEN:
            yield api_server
        elif trace.step == Step.NOT_HEARD:
            yield table.on_path((observer, cluster), BREAK_LINKS) or api_server
        elif trace.step == Step.UNREACHABLE:
            yield table.on_path((observer, cluster), [Kind.PODS_UNREACHABLE])


def add_failing_parts(table: CauseTable) -> None:
    """Group the zones, nodes and services that fail probes by cluster, widest first."""
    verdicts = table.take_coded(*_PART_CODES)
    # Observers with a working path come first: what they see fail, no path outage explains.
    verdicts.sort(key=lambda verdict: _outage_behind(table, verdict) is not None)
    for verdict in verdicts:
        cluster = verdict.facts.cluster
        if cause := _wider_cause(table, verdict):
            cause.effects.append(verdict)
        else:
            table.add((verdict.code, cluster), verdict.kind, verdict, blame=cluster)
    for observation in table.take_coded(*codes_of(Kind.UNVERIFIED)):
        table.add(Kind.UNVERIFIED, Kind.UNVERIFIED, observation)
    for observation in table.take_coded(*codes_of(Kind.FAMILY)):
        fault = observation.facts.family, observation.finding.reason, observation.facts.harm
        table.add(fault, Kind.FAMILY, observation)


def _lies_within(verdict: Observation, cause: RootCause | None, place: str) -> bool:
    """Whether a cause already names all zones, nodes or services that a verdict names."""
    if cause is None:
        return False
    return bool(getattr(verdict.facts, place).within(union_of(cause.evidence, place)))


def _outage_behind(table: CauseTable, verdict: Observation) -> RootCause | None:
    """Return the outage between clusters that would explain a failing zone, node or pod.

    The outage can be in one direction only.
    """
    cluster = verdict.facts.cluster
    view = table.views.get(verdict.observer)
    if view and cluster in view.answering:
        return None
    confirmed = table.named((verdict.code, cluster))
    if confirmed and _lies_within(verdict, confirmed, PLACES[verdict.kind]):
        return None  # An observer with a working path sees the same part fail.
    return table.on_path(verdict.path, [Kind.PODS_UNREACHABLE])


def _wider_cause(table: CauseTable, verdict: Observation) -> RootCause | None:
    """Return a known cause that explains a failing zone, node or service, such as an outage."""
    cluster = verdict.facts.cluster
    if outage := _outage_behind(table, verdict):
        return outage
    for kind, place in PLACES.items():
        code, *_ = codes_of(kind)
        if code == verdict.code:
            break  # The remaining places are no wider than the verdict's.
        if _lies_within(verdict, wider := table.named((code, cluster)), place):
            return wider
    if verdict.kind is not Kind.SERVICE or verdict.observer == cluster:
        return None
    loss = table.on_path(verdict.path, [Kind.LOSS])
    if loss and any(observation.facts.percent >= _HEAVY_LOSS for observation in loss.evidence):
        return loss
    # The pods of a silent cluster come and go, while its endpoints stay as they were.
    return next((cause for cause in table.causes if _silences(table, cause, verdict)), None)


def _silences(table: CauseTable, cause: RootCause, verdict: Observation) -> bool:
    """Whether a cause keeps a verdict's observer from hearing of that cluster's pods."""
    if cause.kind in LINK_FAULTS and cause.suspect.blamed == verdict.facts.cluster:
        return True
    for observation in cause.members:
        if observation.finding.has(Trait.UNHEARD) and observation.path == verdict.path:
            return True
    # Without any link, no relay delivers the cluster's new pods either.
    return not table.views[verdict.observer].linked and any(
        link.kind in LINK_FAULTS and set(link.path) == set(verdict.path) for link in cause.evidence
    )


def add_client_node_faults(table: CauseTable) -> None:
    """Create a cause for clients' nodes that cannot reach a cluster which other nodes reach."""
    for observation in table.take_coded("node_without_route"):
        observer = observation.observer
        dead = table.named(("node_unreachable", observer))
        if dead and _lies_within(observation, dead, "nodes"):
            dead.effects.append(observation)
            continue
        cause = table.add((observation.code, observer), Kind.OTHER, observation)
        # Other nodes get through, so a leader that alone does not is on such a node.
        unreachable = table.on_path(observation.path, [Kind.PODS_UNREACHABLE])
        if unreachable and {other.observer for other in unreachable.evidence} == {observer}:
            table.absorb(cause, unreachable)


def add_remaining(table: CauseTable) -> None:
    """Group all other findings by code, and assign each rerouted service to its causes."""
    routes = table.take_coded(
        "services_affected", "traffic_to_suspect_cluster", "traffic_to_failing_members"
    )
    for observation in table.take_coded(*codes_of(Kind.CLOCK)):
        table.add(Kind.CLOCK, Kind.CLOCK, observation)
    first_observers: dict[str, str] = {}
    for observation in table.take(table.unassigned):
        finding = observation.finding
        # A fault that several agents report alike belongs to the first of them.
        where = finding.about or first_observers.setdefault(finding.key, observation.observer)
        own_entry = finding.key if finding.has(Trait.OWN_ENTRY) else ""
        name = observation.code, where if finding.exit_status else own_entry
        table.add(name, Kind.OTHER, observation)
    for route in routes:
        _assign_route(table, route)


def _assign_route(table: CauseTable, route: Observation) -> None:
    causes = list(dict.fromkeys(_causes_of_route(table, route)))
    for cause in causes:
        cause.effects.append(route)
    for cause in table.of_kind([Kind.NODE, Kind.SERVICE]):
        if cause not in causes:
            cause.effects += _also_moved_by(cause, route)
    if not causes:
        table.add((route.code, route.observer), Kind.OTHER, route)


def _causes_of_route(table: CauseTable, route: Observation) -> Iterator[RootCause]:
    """Yield the root cause of each fault for which a service was rerouted."""
    wanted = [(name, wording_of(reason).codes) for name, reason in route.facts.reasons]
    if route.code == "traffic_to_suspect_cluster":
        wanted = [(route.facts.cluster, tuple(_PART_CODES))]
    if route.code == "traffic_to_failing_members":
        wanted = [(route.facts.cluster, ("cluster_unreachable", *_PART_CODES, "packet_loss"))]
    for cluster, codes in wanted:
        # Prefer a cause that names one of the services, then the earlier code.
        matches = [
            ((not _shares_services(route, observation), codes.index(observation.code)), cause)
            for cause in table.causes
            for observation in cause.members
            if observation.code in codes
            and observation.observer == route.observer
            and observation.facts.cluster in {cluster, ""}
        ]
        if matches:
            _, best = min(matches, key=itemgetter(0))
            yield best
        elif codes and (cause := table.on_path((route.observer, cluster), BREAK_LINKS)):
            yield cause


def _also_moved_by(cause: RootCause, route: Observation) -> Iterator[Observation]:
    """Yield the part of a rerouted group of services that failing nodes or pods affect.

    A route names only the widest outage in each cluster, but a narrower one can lie beside it.
    """
    if dict(route.facts.reasons).get(cause.suspect.blamed) not in PARTIAL_REASONS:
        return
    own = (verdict for verdict in cause.evidence if verdict.observer == route.observer)
    avoided = (
        verdict for verdict in own if verdict.code in _NARROW_CODES and not verdict.facts.harm
    )
    shared = route.facts.services.intersection(union_of(avoided, "services"))
    if shared.size:
        yield route._replace(facts=route.facts._replace(services=shared))


def _shares_services(observation: Observation, other: Observation) -> bool:
    return not set(observation.facts.services.names).isdisjoint(other.facts.services.names)
