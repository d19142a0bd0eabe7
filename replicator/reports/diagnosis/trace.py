"""Finds the first check that fails on the way from the clients of a service to its pods.

``doctor``, ``explain`` and the status page all show the result of :func:`trace`. Its sentences name
a Service only in a command, so that services with the same cause have equal results.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from clusters.model import Endpoints
from clusters.policy import BACKEND, FAILOVER, PROBE, SINGLE_WRITER
from replicator.failover.routing.uses import Use, named_uses, served_uses
from replicator.reports.diagnosis.family_advice import ClientService, removal_step
from replicator.reports.diagnosis.steps import Step, Trace, joined
from replicator.reports.diagnosis.undrain_advice import RESTORE_FIRST


@dataclass(frozen=True, slots=True)
class Offer:
    """The endpoints that one cluster has for a service, and what keeps clients from using them.

    The fields hold what the agent in the clients' cluster knows.
    """

    cluster: str
    published: Endpoints
    usable: Endpoints
    """Those that match the service's ports and do not overlap with local pods."""
    routed: Endpoints
    exported: bool
    known: bool
    """The agent has a state or slices of the cluster, which are current if it is ``heard``."""
    heard: bool
    listed: bool
    """The failover list permits the cluster."""
    hidden_by: str
    """``accept`` or ``networks``, if that setting hides a ready endpoint."""
    overlaps: bool
    undrain: str
    """The arguments of the ``undrain`` that ends a drain of the last endpoints."""
    unreachable: bool
    refusing: Mapping[Use, int]
    """The port numbers that refuse probes and have never accepted one."""
    other_writer: str = ""
    """The cluster of the service's single writer, if that is not this one."""


@dataclass(frozen=True, slots=True)
class ServiceFacts:
    """The state that explains why a service has no endpoint for one cluster's clients."""

    cluster: str
    uses: set[Use]
    served: set[Use]
    offers: list[Offer]
    barrier: Trace | None
    """The cause, if any, that keeps all remote endpoints from the clients."""
    unknown_clusters: tuple[str, ...]
    """The names in the failover list that belong to no cluster."""
    missing_backend: str
    write_fails: bool
    skipped: tuple[str, ...] = ()
    """The reasons for which this cluster does not replicate addresses of the service."""
    has_services: bool = True
    """Endpoints come from Services, and not from bare EndpointSlices as in a directory."""
    client_service: ClientService = field(default_factory=ClientService)


def trace(facts: ServiceFacts) -> Trace | None:
    """Return why some clients of a service have no working endpoint, or None if all have one."""
    missing = facts.uses - facts.served
    if not missing:
        return _failing_probes(facts)
    ready = [offer for offer in facts.offers if offer.published.ready or offer.hidden_by]
    starting = [offer for offer in facts.offers if _has_unready(offer, missing)]
    fitting = [
        offer for offer in ready if offer.hidden_by or served_uses(missing, [offer.published])
    ]
    if facts.served and (starting or fitting):
        ready = fitting  # A cluster that only serves the other ports is then not the cause.
    obstacles = [next(_obstacles(facts, offer, missing)) for offer in ready]
    if faults := [obstacle for obstacle in obstacles if obstacle.fault]:
        outcome = facts.barrier or max(faults, key=_progress)
    else:
        outcome = _without_ready_pods(facts, [offer.cluster for offer in ready], starting)
    if facts.served:
        fault = outcome.fault or outcome.step != Step.FAILOVER_LIST
        return outcome._replace(clients=named_uses(missing, facts.uses), fault=fault)
    return outcome


def _progress(obstacle: Trace) -> tuple[bool, int]:
    """Return a key for choosing which cluster's obstacle to report: the highest is easiest to fix.

    An obstacle ranks higher the later its check comes, except that unreachable pods rank lowest.
    """
    return obstacle.step != Step.UNREACHABLE, list(Step).index(Step(obstacle.step))


def _has_unready(offer: Offer, missing: set[Use]) -> bool:
    return offer.listed and bool(served_uses(missing, [offer.usable], ready=False))


def _obstacles(facts: ServiceFacts, offer: Offer, missing: set[Use]) -> Iterator[Trace]:
    """Yield why clients cannot use one cluster's ready pods; only the first reason is reliable.

    ``missing`` are the IP families and ports for which the clients have no endpoint.
    """
    here = facts.cluster
    there = offer.cluster
    if not offer.listed:
        yield _not_listed(facts, [there])
    if offer.other_writer:
        message = f"its single writer in {offer.other_writer} has no ready pod, and {there} may "
        message += "have a replica or a former primary"
        cure = f"if {there} has been promoted, set the annotation {SINGLE_WRITER} to {there}"
        yield Trace(Step.NOT_WRITER, (there,), message, cure)
    if not served_uses(missing, [offer.usable]):
        yield from _unusable(facts, offer, missing)
    if offer.undrain:
        message = f"{there} is drained with --last"
        yield Trace(Step.DRAINED, (there,), message, _drain_cure(offer))
    if facts.write_fails and not offer.unreachable:
        message = f"the agent of {here} cannot write its objects"
        cure = f"check the API server, admission policies, quotas and the agent's RBAC in {here}"
        yield Trace(Step.NOT_WRITTEN, (here,), message, cure)
    yield _unreachable([there]) if offer.unreachable else _not_heard([there])


def _drain_cure(offer: Offer) -> str:
    """Advise on a drain of the last pods, whose end would move other services' clients too."""
    if offer.unreachable or not offer.heard:
        return RESTORE_FIRST.format(offer.cluster)
    return (
        f"if {offer.cluster} is ready for traffic, run `replicator undrain {offer.undrain}`; "
        "to use it only as a last resort, repeat the drain without --last"
    )


def _unusable(facts: ServiceFacts, offer: Offer, missing: set[Use]) -> Iterator[Trace]:
    here = facts.cluster
    there = offer.cluster
    if offer.hidden_by == "accept":
        message = f"the `accept` setting of {here} excludes {there} from the namespace"
        cure = f"in {here}, add {there} to each `accept` entry that matches the namespace"
        yield Trace(Step.NOT_ACCEPTED, (here,), message, cure)
    if offer.hidden_by:
        message = f"the ready endpoints of {there} are outside the ranges that `networks` allows"
        cure = f"in {here}, add the pod or node CIDRs of {there} to `networks`"
        yield Trace(Step.ADDRESSES, (here,), message, cure)
    if offer.overlaps:
        message = f"the ready endpoints of {there} have addresses that pods of {here} have too"
        cure = f"set source.advertise to nodes in {there}, or use distinct pod CIDRs"
        cure += "; a headless Service needs distinct CIDRs"
        yield Trace(Step.ADDRESSES, (there,), message, cure)
    families = {family for family, _ in missing}
    if not served_uses({(family, None) for family in families}, [offer.published]):
        wanted = joined(families)
        message = f"the ready endpoints of {there} have no {wanted} address"
        cure = f"give the pods and the Service in {there} {wanted} addresses (ipFamilies)"
        if step := removal_step(facts.client_service, wanted):
            cure += f", or {step}"
        yield Trace(Step.FAMILY, (there,), message, cure)
    wanted = _ports(port for _, port in missing if port)
    if not served_uses(missing, [offer.published]):
        port_sets = (ports or () for ports, _, ready in offer.published.census if ready)
        offered = _ports((port.name, port.protocol) for ports in port_sets for port in ports)
        message = f"the ports differ: clients need {wanted}, but {there} has {offered}"
        cure = "give the Service's ports the same names and protocols in every cluster, and "
        cure += "check that the pods declare each named targetPort"
        yield Trace(Step.PORTS, (there,), message, cure)
    if offer.heard:
        message = f"the export of {there} conflicts with the ServiceImport's {wanted}"
        cure = "give the exported Services the same ports in every cluster"
        yield Trace(Step.PORTS, (there,), message, cure)


def _not_listed(facts: ServiceFacts, clusters: list[str]) -> Trace:
    names = joined(clusters)
    unknown = joined(facts.unknown_clusters)
    message = f"the failover list leaves out the ready pods of {names}"
    cure = f"add {names} to {FAILOVER} in {facts.cluster}, or start pods in a listed cluster"
    if unknown:
        message += f" and names the unknown cluster {unknown}"
        cure = f"correct {unknown} in {FAILOVER} in {facts.cluster}"
    return Trace(Step.FAILOVER_LIST, (facts.cluster,), message, cure, fault=bool(unknown))


def _not_heard(clusters: list[str]) -> Trace:
    names = joined(clusters)
    message = f"the agent has not heard from {names}, and cannot tell which pods run there"
    cure = f"restore the connection to {names}; `replicator doctor` shows why it fails"
    return Trace(Step.NOT_HEARD, tuple(clusters), message, cure)


def _unreachable(clusters: list[str]) -> Trace:
    message = f"its endpoints in {joined(clusters)} fail probes"
    cure = "`replicator doctor` shows whether the pods, their nodes or the network fail"
    return Trace(Step.UNREACHABLE, tuple(clusters), message, cure)


def _without_ready_pods(facts: ServiceFacts, unlisted: list[str], starting: list[Offer]) -> Trace:
    """Explain why no cluster that a service's failover list allows has a ready pod for it.

    ``unlisted`` are the clusters outside that list that have ready pods. ``starting`` are those on
    the list whose pods are not ready.
    """
    permitted = [offer for offer in facts.offers if offer.listed]
    unheard = [offer.cluster for offer in permitted if not offer.heard]
    unready = [offer for offer in starting if offer.heard]
    # A silent cluster that had no pod of the service is not why the service has none.
    suspects = [
        offer for offer in permitted if not offer.heard and (offer.published or not offer.known)
    ]
    if facts.missing_backend:
        message = f"its backend Service {facts.missing_backend} does not exist"
        cure = f"create that Service in {facts.cluster}, or correct {BACKEND}"
        outcome = Trace(Step.NO_BACKEND, (facts.cluster,), message, cure)
    elif suspects and not (unready and all(offer.known for offer in permitted)):
        outcome = _not_heard([offer.cluster for offer in suspects])
    elif unlisted:
        outcome = _not_listed(facts, unlisted)
    elif unready:
        outcome = _not_ready(unready)
    else:
        outcome = _without_pods(facts, [offer.cluster for offer in permitted if offer.exported])
    if outcome.step == Step.NOT_EXPORTED and unheard:
        cure = f"restore the connection to {joined(unheard)}; otherwise {outcome.cure}"
        outcome = outcome._replace(message="no cluster is known to export it", cure=cure)
    if outcome.step == Step.NOT_HEARD:
        unheard = [name for name in unheard if name not in outcome.clusters]
    others = (_not_ready(unready), _not_heard(unheard))
    details = tuple(other.message for other in others if other.clusters and other != outcome)
    absent = tuple(offer.cluster for offer in permitted if offer.heard and not offer.exported)
    is_wanted = any(not pod.terminating for offer in unready for pod in offer.usable)
    return outcome._replace(fault=False, not_exporting=absent, details=details, unready=is_wanted)


def _without_pods(facts: ServiceFacts, exporters: list[str]) -> Trace:
    if facts.skipped:
        here = facts.cluster
        message = f"its addresses in {here} cannot be replicated ({joined(facts.skipped)})"
        cure = f"give its endpoints in {here} valid ports, and IP addresses that others can reach"
        return Trace(Step.ADDRESSES, (here,), message, cure)
    if not exporters:
        cure = "check its name, and export it from a cluster that runs it"
        return Trace(Step.NOT_EXPORTED, (), "no cluster exports it", cure)
    message = "no address is published"
    fix = "check its EndpointSlices there"
    if facts.has_services:
        message = "the Service selects no pod"
        fix = "correct the selector of the Service or of its backend"
    cure = f"unless it is scaled to zero on purpose, start its pods, or {fix}"
    message += f" in {joined(exporters)}"
    if facts.has_services and exporters != [facts.cluster]:
        message += ", or none whose address can be replicated"  # Only its own agent knows which.
    return Trace(Step.NO_PODS, tuple(exporters), message, cure)


def _not_ready(offers: list[Offer]) -> Trace:
    clusters = tuple(offer.cluster for offer in offers)
    pods = f"its pods in {joined(clusters)}"
    if all(pod.terminating for offer in offers for pod in offer.usable):
        cure = "unless it is being scaled to zero, check that new pods start"
        return Trace(Step.NOT_READY, clusters, f"{pods} are terminating", cure)
    cure = f"check the readiness probes, events and logs of {pods}"
    return Trace(Step.NOT_READY, clusters, f"{pods} are not ready", cure)


def _failing_probes(facts: ServiceFacts) -> Trace | None:
    """Return why a service's ready endpoints do not work, as far as probes show, or None."""
    used = [offer for offer in facts.offers if offer.routed.ready]
    refused: dict[Use, list[Offer]] = {}
    for use in facts.uses:
        serving = [offer for offer in used if served_uses([use], [offer.routed])]
        if serving and all(use in offer.refusing for offer in serving):
            refused[use] = serving
    if not refused and not (used and all(offer.unreachable for offer in used)):
        return None
    if not any(offer.heard for offer in used):
        silent = _not_heard([offer.cluster for offer in used])
        message = (
            f"its pods fail probes, and the agent has not heard from {joined(silent.clusters)}"
        )
        return silent._replace(message=message)
    if not refused:
        return _unreachable([offer.cluster for offer in used])
    clusters = sorted({offer.cluster for offers in refused.values() for offer in offers})
    numbers = joined(str(offer.refusing[use]) for use in refused for offer in refused[use])
    message = f"port {numbers} of its endpoints in {joined(clusters)} refuses connections"
    cure = f"check the Service's targetPort in {joined(clusters)}, and the port and address on "
    cure += f'which the pods listen; if a policy rejects only the agent, set {PROBE}: "false"'
    outcome = Trace(Step.REFUSED, tuple(clusters), message, cure)
    if refused.keys() == facts.uses:
        return outcome
    # Many Services declare a port that nothing listens on and no client needs.
    return outcome._replace(fault=False, clients=named_uses(refused, facts.uses))


def _ports(ports: Iterable[tuple[str, str]]) -> str:
    return joined(f"{name or '(unnamed)'}/{protocol}" for name, protocol in ports) or "no port"
