"""Reports the services that have no usable endpoint or cannot fail over, with the cause."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from clusters.runtime.fairness import names_in_turns
from clusters.runtime.problem import Code
from replicator.formats.traces import MAX_TRACED, TraceRow
from replicator.reports.diagnosis.document import routing_of
from replicator.reports.diagnosis.finding import Facts, Finding, Harm, Sample, Symptom
from replicator.reports.diagnosis.steps import Step, Trace, not_exported, with_export_cause

if TYPE_CHECKING:
    from replicator.formats.status import Status


TRACED_WARNINGS = frozenset({"SomeClientsHaveNoEndpoints", "SomeClientsCannotFailOver"})
"""The Event reasons for which an agent with traces reports the cause instead."""
Unexported = Mapping[str, Mapping[str, Trace | None]]
"""By cluster and service: why it is not exported. Clusters that cannot tell are left out."""


def of_traces(status: Status) -> Iterator[Finding]:
    """Report the services whose clients have no endpoint, or that cannot fail over."""
    if not (traces := status.get("traces")):  # A standby has none.
        return
    routes = routing_of(status).get("affected") or []
    empty = [route for route in routes if route["outcome"] == "no_endpoints"]
    dated = (route for route in empty if route["since_is_start"])
    times = {name: int(route["since"]) for route in dated for name in route["services"]["names"]}
    for row in traces["unserved"]:
        services = _services(row)._replace(exact=not traces["untraced"])
        since = min((times[name] for name in services.names if name in times), default=0)
        yield _unserved(Trace.of(row), services, since)
    for row in traces["unprotected"]:
        trace = Trace.of(row)
        services = _services(row)
        message = f"{services.listed()}: {trace.prediction()}"
        facts = Facts(services=services._replace(exact=services.size < MAX_TRACED), trace=trace)
        yield Symptom("service_warning", message, trace.cure, facts=facts)
    if untraced := traces["untraced"]:
        message = f"services that may have no endpoint but were not traced: {untraced}"
        yield Finding(
            "service_warning",
            message,
            "`replicator explain NAMESPACE/SERVICE` traces any one of them",
        )


def _services(row: TraceRow) -> Sample:
    return Sample(len(row["services"]), tuple(names_in_turns(row["services"])))


def _unserved(trace: Trace, services: Sample, since_ns: int) -> Finding:
    code: Code = "clients_without_endpoints" if trace.clients else "services_affected"
    message = f"{services.listed()}: {trace.sentence()}"
    facts = Facts(since_ns=since_ns, harm=Harm.FAILING, services=services, trace=trace)
    return Symptom(code, message, trace.cure, int(trace.fails_check), facts=facts)


def unexported_of(status: Status) -> dict[str, Trace | None] | None:
    """Return why each of a cluster's Services is not exported; None for a standby."""
    if not (traces := status.get("traces")):
        return None
    return {
        str(row["service"]): not_exported(status["agent"]["cluster"], row["cure"], row.get("cause"))
        for row in traces["unexported"]
    }


def split_by_export_cause(
    trace: Trace, services: Sample, unexported: Unexported
) -> dict[Trace, Sample]:
    """Group services that lack endpoints by cause, using other clusters' reasons not to export.

    ``trace`` is the cause that the clients' agent gave for all ``services``. ``unexported`` says,
    by cluster and service, why a Service is not exported.
    """
    if not trace.not_exporting:
        return {trace: services}
    names = defaultdict[Trace, list[str]](list)
    for service in services.names:
        answers = {
            cluster: causes.get(service)
            for cluster, causes in unexported.items()
            if service in causes or len(causes) < MAX_TRACED
        }
        names[with_export_cause(trace, answers)].append(service)
    return {
        cause: Sample(len(affected), tuple(affected), services.exact)
        for cause, affected in names.items()
    }


def is_idle(trace: Trace) -> bool:
    """Whether a service has no pod in any cluster, as when it is scaled to zero."""
    return not trace.fault and trace.step == Step.NO_PODS


def may_be_intended(trace: Trace) -> bool:
    """Whether a service's lack of working endpoints could be deliberate.

    That is so if the service has no pods, as when it is scaled to zero, or if only some of its
    ports refuse connections, because clients might not need those.
    """
    return is_idle(trace) or (not trace.fault and trace.step == Step.REFUSED)
