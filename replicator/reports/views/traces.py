"""Chooses the services that the status document traces.

A trace routes its service again, so recorded results first rule out the healthy services.

The trace has these limits:

- A namespace outside ``source.namespaces`` looks like a missing Service. If the clients' own
  cluster excludes it, or no cluster exports the service, only ``explain`` reports that.
- A cluster without a direct link cannot say why it does not export a service.
- Only probes find a wrong ``targetPort``, and the local pods of a Service with a selector are
  probed only to compare nodes or zones. If all shared pods run on one node, only other clusters
  notice the mistake, as a warning.
- An agent traces at most 100 services at a time, and counts the rest. Namespaces take turns there
  and in the examples of a finding, so one namespace cannot hide another, but many can.
"""

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from functools import partial
from itertools import chain, islice, zip_longest

from clusters.model import Endpoints, ExportValidity, ServiceKey
from clusters.runtime.fairness import in_turns
from replicator.failover.controllers.client_routes import routes_with_clients
from replicator.failover.controllers.notices.coverage_gaps import UNPROTECTED, UNSERVED
from replicator.failover.routing.model import Output, RouteOutcome
from replicator.formats.traces import MAX_TRACED, TraceRow, Traces, Unexported
from replicator.reports.diagnosis.steps import Step, Trace, not_exported
from replicator.reports.diagnosis.trace import trace
from replicator.reports.views.service_facts import FactReader

_EXCLUDED = "RemoteEndpointsExcluded"
_MISTAKES = {
    Step.NOT_IMPORTED,
    Step.ADDRESSES,
    Step.FAMILY,
    Step.PORTS,
    Step.FAILOVER_LIST,
    Step.REFUSED,
}
"""The obstacles to a failover that are unlikely to be intended or to pass."""


def trace_of(reader: FactReader, key: ServiceKey) -> Trace | None:
    """Return why some clients of a service have no working endpoint."""
    traces_by_output = filter(None, map(trace, reader.read(key)))
    return max(traces_by_output, key=lambda broken: (broken.fault, broken.unready), default=None)


def failover_obstacle(reader: FactReader, key: ServiceKey) -> Trace | None:
    """Return the mistake that would keep clients from ready remote pods if the local ones fail."""
    if not reader.planner.renderer.writes(key):
        return None
    traces_by_output = filter(None, map(trace, reader.read(key, after_failover=True)))
    return next(
        (broken for broken in traces_by_output if broken.fault and broken.step in _MISTAKES), None
    )


def traces(reader: FactReader) -> Traces:
    """Return the ``traces`` part of the status document."""
    survey = Survey(reader)
    suspects = survey.suspects()
    attempt = reader.planner.router.defects.attempt
    unserved = {
        key: broken
        for key in survey.varied(suspects, MAX_TRACED)
        if (broken := attempt("tracing", key, partial(trace_of, reader, key)))
        and survey.is_reportable(key, broken)
    }
    unprotected = {
        key: broken
        for key in survey.varied(survey.without_standby() - unserved.keys(), MAX_TRACED)
        if (broken := attempt("tracing a failover", key, partial(failover_obstacle, reader, key)))
    }
    unexported: list[Unexported] = []
    for key, cure, cause in islice(survey.unexported(), MAX_TRACED):
        unexported.append({"service": str(key), "cure": cure, "cause": cause})
        is_alone = survey.ready_in(key) and survey.has_one_exporter(key)
        if is_alone and len(unprotected) < MAX_TRACED:
            unprotected |= (
                {key: broken} if (broken := not_exported(survey.here, cure, cause)) else {}
            )
    return {
        "unserved": _rows(unserved.items()),
        "unprotected": _rows(unprotected.items()),
        "untraced": max(0, len(suspects) - MAX_TRACED),
        "unexported": unexported,
    }


def _rows(traced: Iterable[tuple[ServiceKey, Trace]]) -> list[TraceRow]:
    services = defaultdict[Trace, list[ServiceKey]](list)
    for key, broken in traced:
        services[broken].append(key)
    return [broken.row(keys) for broken, keys in sorted(services.items())]


class Survey:
    """Answers questions about all services without reading or routing any."""

    def __init__(self, reader: FactReader) -> None:
        self._reader = reader
        self._planner = reader.planner
        self._inventory = self._planner.inventory
        self._summaries = self._planner.router.summaries
        self.here = self._inventory.settings.cluster
        self._refusing = {port.service for ports in reader.refusing.values() for port in ports}
        self._shared: Collection[ServiceKey] = ()
        """The local services that another cluster exports."""
        if self._inventory.listed:
            self._shared = (
                self._inventory.remote_view.services() & self._inventory.source.services()
            )

    def suspects(self) -> set[ServiceKey]:
        """Return the services whose clients may have no working endpoint."""
        keys = {*self._reader.failing, *self._refusing, *self._warned(UNSERVED, _EXCLUDED)}
        keys.update(
            key
            for key, summaries in self._summaries.items()
            for summary in summaries.values()
            if summary.outcome is RouteOutcome.NO_ENDPOINTS
        )
        keys = set(filter(self._has_clients, keys))
        if self._inventory.settings.mcs:
            keys.update(filter(self._is_left_empty, self._shared))
        return keys

    def _has_clients(self, key: ServiceKey) -> bool:
        return bool(routes_with_clients(self._planner, self._reader.waiting, key))

    def _is_left_empty(self, key: ServiceKey) -> bool:
        """Whether a Service has no ready pod, and the agent adds no endpoints to it."""
        outputs = self._summaries.get(key, {})
        if Output.GLOBAL in outputs and self._planner.renderer.writes(key):
            return False
        local = self._inventory.source.local(key)
        if local.export_validity is not ExportValidity.VALID or Endpoints.of(local.endpoints).ready:
            return False
        if local.global_service is not None:
            return True
        is_included = self._inventory.settings.namespaces.admits_service(key)
        return is_included and (not outputs or bool(local.skipped)) and bool(self.ready_in(key))

    def is_reportable(self, key: ServiceKey, broken: Trace) -> bool:
        """Leave out what the probes' own findings report, and a gap that has not lasted."""
        if broken.clients and broken.step not in {Step.REFUSED, Step.NOT_WRITTEN}:
            return UNSERVED in self._reasons(key)
        return broken.step != Step.UNREACHABLE

    def without_standby(self, among: Collection[ServiceKey] | None = None) -> set[ServiceKey]:
        """Return the services that may be unable to use another cluster's ready pods."""
        alone = (
            key
            for key in self._shared
            if among is None or key in among
            for summary in self._summaries.get(key, {}).values()
            if summary.active == (self.here,) and not summary.standby
        )
        return {
            *filter(self._may_be_mistaken, alone),
            *filter(self._has_clients, self._refusing),
            *self._warned(UNPROTECTED, _EXCLUDED),
        }

    def _may_be_mistaken(self, key: ServiceKey) -> bool:
        """Rule out an outage or a drain of the standby, which can affect every service."""
        rules = self._inventory.remote_view.rules
        down = self._inventory.unreachable
        return any(
            name not in down and index.stated(key) and not rules.traffic(name, key).drained
            for name, index in self._reader.indexes.items()
        )

    def unexported(self) -> Iterator[tuple[ServiceKey, str, str]]:
        """Yield the local Services that only other clusters export.

        Namespaces take turns, each with its unserved Services first.
        """
        source = self._inventory.source
        keys = (
            key
            for key in {*self._shared, *self._reader.kept}
            if (local := source.local(key)).export is None and local.defect is None
        )
        ordered = sorted(keys, key=lambda key: (bool(self.ready_in(key)), key))
        for key in in_turns(ordered, lambda key: key.namespace):
            cure, cause = self._reader.export_advice(key)
            if cure:
                yield key, cure, cause

    def ready_in(self, key: ServiceKey) -> tuple[str, ...]:
        """Return the remote clusters that publish a ready endpoint."""
        indexes = self._reader.indexes.items()
        return tuple(
            name for name, index in indexes if index.shows_ready(key) or index.hides_ready(key)
        )

    def has_one_exporter(self, key: ServiceKey) -> bool:
        """Whether a service is global in a single cluster, where that can have no effect."""
        exporters = sum(index.has(key) for index in self._reader.indexes.values())
        return exporters == 1 and self._inventory.settings.mcs and key not in self._summaries

    def symptoms(self, key: ServiceKey) -> Hashable:
        """Return a value that is equal for services whose traces are probably alike."""
        summaries = self._summaries.get(key, {}).values()
        routes = tuple((summary.active, *summary.causes.items()) for summary in summaries)
        failures = key in self._reader.failing, key in self._refusing
        return routes, failures, self._reasons(key), self.ready_in(key)

    def varied(
        self,
        keys: Collection[ServiceKey],
        limit: int,
        known: Mapping[ServiceKey, Hashable] | None = None,
    ) -> Iterable[ServiceKey]:
        """Choose services so that no common cause or large namespace hides another.

        Kinds of :meth:`symptoms`, which may be ``known``, take turns, and so do the namespaces
        within each kind.
        """
        if len(keys) <= limit:
            return keys
        kinds = defaultdict[Hashable, list[ServiceKey]](list)
        for key in in_turns(sorted(keys), lambda key: key.namespace):
            kinds[self.symptoms(key) if known is None else known[key]].append(key)
        return islice(filter(None, chain.from_iterable(zip_longest(*kinds.values()))), limit)

    def _reasons(self, key: ServiceKey) -> frozenset[str]:
        return frozenset(warning.reason for warning in self._planner.warnings.get(key, ()))

    def _warned(self, *reasons: str) -> Iterator[ServiceKey]:
        return (key for key in self._planner.warnings if not self._reasons(key).isdisjoint(reasons))
