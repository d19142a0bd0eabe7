"""Finds the services whose clients fail, or would fail in the next outage, for the alerts.

The recorded routes of all services decide most states. Where they leave the cause open, the traces
of ``doctor`` do, for a limited number of services. Nothing here changes a route or a probe.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Generator, Hashable, Iterator
from enum import StrEnum
from functools import partial

from clusters.fairness import names_in_turns
from clusters.model import ServiceKey
from replicator.agent.views.routing_report import has_fault
from replicator.agent.views.service_facts import FactReader
from replicator.agent.views.traces import Survey, failover_obstacle, trace_of
from replicator.diagnosis.steps import Step, Trace
from replicator.routing.model import Cause, Output, Reason, RouteOutcome, Summary, VerdictScope
from replicator.routing.uses import Use

MAX_NAMED = 20
_ROUTES_PER_STEP = 200
_SYMPTOMS_PER_STEP = 50
_IN_NO_POD = frozenset({Step.PORTS, Step.FAMILY})
_DECLARED_IN_VAIN = _IN_NO_POD | {Step.NO_PODS, Step.NOT_READY}
"""Why a port or an IP family can lack endpoints at all times, in which case nobody uses it."""


class ServiceState(StrEnum):
    """What is wrong with a service, mildest first."""

    NO_BACKUP = "no_backup"
    """One cluster serves it, and its pods in the other permitted clusters could not take over."""
    UNPROVEN = "unproven"
    """It has never accepted a probe in the clusters that it uses."""
    NOT_READY = "not_ready"
    """It has pods, but no ready one, at least for a port or an IP family."""
    UNVERIFIED = "unverified"
    """It has failed over to clusters that have never accepted any probe."""
    LAST_RESORT = "last_resort"
    UNSERVED = "unserved"


_SEVERITY = {state: rank for rank, state in enumerate(ServiceState)}


def _chosen(
    survey: Survey, keys: Collection[ServiceKey]
) -> Generator[None, None, list[ServiceKey]]:
    """Choose the services to trace in short steps, because their symptoms involve every cluster."""
    symptoms: dict[ServiceKey, Hashable] = {}
    for number, key in enumerate(keys, 1):
        symptoms[key] = survey.symptoms(key)
        if number % _SYMPTOMS_PER_STEP == 0:
            yield
    return list(survey.varied(keys, symptoms))


class ServiceStates:
    """The worst state of each service. Create one for each scrape.

    The scrapes share ``usual_gaps``: the ports and IP families that each service lacked when its
    routes were last normal. Deleted pods no longer show that they lacked them too.
    """

    def __init__(self, reader: FactReader, usual_gaps: dict[ServiceKey, set[Use]]) -> None:
        self._reader, self._planner, self._router = reader, reader.planner, reader.planner.router
        self._usual_gaps = usual_gaps
        self.found: dict[ServiceKey, ServiceState] = {}

    def examine(self) -> Iterator[None]:
        """Fill :attr:`found`. The caller may run other tasks after each short step."""
        for _ in self._steps():
            yield
            self._reader.update_indexes()

    def _steps(self) -> Iterator[None]:
        for number, key in enumerate(list(self._router.summaries), 1):
            for summary in self._routes(key):
                self._note(key, self._of_route(key, summary))
            if number % _ROUTES_PER_STEP == 0:
                yield
        yield from self._forget_filled_gaps()
        survey, attempt = Survey(self._reader), self._router.defects.attempt
        suspects = {key for key in survey.suspects() if self._needs_trace(key)}
        yield
        for key in (yield from _chosen(survey, suspects)):
            found = attempt("tracing", key, partial(trace_of, self._reader, key))
            if found and survey.is_reportable(key, found):
                self._note(key, self._of_trace(key, found))
            yield
        # Only a warning shows remote pods whose ports or addresses were dropped.
        warned = self._planner.warnings.keys() - self.found.keys()
        for key in (yield from _chosen(survey, survey.without_standby(warned))):
            obstacle = partial(failover_obstacle, self._reader, key)
            found = attempt("tracing a failover", key, obstacle)
            if found and not found.clients:
                self._note(key, ServiceState.NO_BACKUP)
            yield

    def _forget_filled_gaps(self) -> Iterator[None]:
        """Remove the ports and IP families that are served again.

        A service with normal routes loses its whole entry, which its trace then records again.
        """
        for key in list(filter(self._is_normal, self._usual_gaps)):
            del self._usual_gaps[key]
        for key, usual in list(self._usual_gaps.items()):
            gaps = self._router.defects.attempt("tracing", key, partial(self._reader.gaps, key))
            usual.intersection_update(gaps or ())
            yield

    def series(self) -> Iterator[tuple[str, str, int]]:
        """Yield each state with some of its services, and then with the number of ``others``."""
        services = defaultdict[ServiceState, list[ServiceKey]](list)
        for key, state in self.found.items():
            services[state].append(key)
        for state, keys in services.items():
            yield from ((state.value, name, 1) for name in names_in_turns(keys)[:MAX_NAMED])
            if len(keys) > MAX_NAMED:
                yield state.value, "others", len(keys) - MAX_NAMED

    def _note(self, key: ServiceKey, state: ServiceState | None) -> None:
        if state is not None:
            self.found[key] = max(state, self.found.get(key, state), key=_SEVERITY.__getitem__)

    def _routes(self, key: ServiceKey) -> list[Summary]:
        """Return the routes that have clients."""
        is_written = self._planner.renderer.writes(key) and key not in self._reader.waiting
        routes = self._router.summaries.get(key, {}).items()
        return [one for out, one in routes if is_written or out in {Output.XDS, Output.DISCOVERY}]

    def _is_normal(self, key: ServiceKey) -> bool:
        return all(route.outcome is RouteOutcome.NORMAL for route in self._routes(key))

    def _of_route(self, key: ServiceKey, route: Summary) -> ServiceState | None:
        if route.outcome is RouteOutcome.NO_ENDPOINTS:
            if has_fault(route):
                return ServiceState.UNSERVED
            has_pods = Reason.NO_READY_ENDPOINTS in route.causes.values()
            return ServiceState.NOT_READY if has_pods else None
        if route.outcome is RouteOutcome.LAST_RESORT and has_fault(route):
            return ServiceState.LAST_RESORT
        if all(self._never_answers(name, key) for name in route.active):
            is_dark = all(self._is_unverified(name) for name in route.active)
            pages = is_dark and self._has_failed_over(key, route)
            return ServiceState.UNVERIFIED if pages else ServiceState.UNPROVEN
        return ServiceState.NO_BACKUP if self._lacks_backup(key, route) else None

    def _is_unverified(self, cluster: str) -> bool:
        path = self._router.paths.get(cluster)
        return path is not None and path.cause is Cause.NO_ANSWER

    def _never_answers(self, cluster: str, key: ServiceKey) -> bool:
        """Whether a service is probed in a remote cluster, and no probe of it succeeds."""
        path = self._router.paths.get(cluster)
        if path is None or cluster == self._router.local_cluster:
            return False
        fails = path.cause is Cause.NO_ANSWER or VerdictScope(service=key) in path.verdicts
        return fails and self._reader.is_probed(cluster, key)

    def _has_failed_over(self, key: ServiceKey, route: Summary) -> bool:
        """Whether another cluster should be serving too. Without a preference, no route says so."""
        here, left = self._router.local_cluster, {*route.unfit, *route.emptied}
        if route.outcome is not RouteOutcome.NORMAL or left - {here}:
            return True
        if route.prefers_remote or here in route.standby:
            return False
        if left:
            return True
        local = self._planner.inventory.source.local(key)
        only_has_clients = local.joined and not (local.joined.selects or local.joined.backend)
        return local.export is not None and not only_has_clients

    def _lacks_backup(self, key: ServiceKey, route: Summary) -> bool:
        working, has_unfit = 0, bool(route.unfit)
        for name in (*route.active, *route.standby, *route.reserves):
            if self._never_answers(name, key):
                has_unfit = True
            elif (working := working + 1) > 1:
                return False
        return has_unfit

    def _needs_trace(self, key: ServiceKey) -> bool:
        """Rule out the services whose state is known, and those that are scaled to zero."""
        if self.found.get(key) is ServiceState.UNSERVED:
            return False
        if any(route.active or route.causes for route in self._routes(key)):
            return True
        return any(index.stated(key) for index in self._reader.indexes.values())

    def _of_trace(self, key: ServiceKey, found: Trace) -> ServiceState | None:
        if not found.fault:
            return None
        if found.step == Step.NOT_IMPORTED and not self._planner.renderer.writes(key):
            return None  # In shadow mode, other software may serve the clients.
        step = found.step
        if found.clients and step not in _DECLARED_IN_VAIN and not self._reader.could_fill_gap(key):
            step = Step.PORTS  # A trace names an excluded cluster first, even if it would not help.
        if not found.clients or step not in _DECLARED_IN_VAIN:
            return ServiceState.UNSERVED
        gaps = self._reader.gaps(key)
        if self._is_normal(key) and self._reader.would_route_normally(key):
            self._usual_gaps[key] = gaps
        is_new = not gaps <= self._usual_gaps.get(key, set())
        if is_new and any(self._may_have_lost(key, route, step) for route in self._routes(key)):
            return ServiceState.UNSERVED
        return ServiceState.NOT_READY

    def _may_have_lost(self, key: ServiceKey, route: Summary, step: str) -> bool:
        """Whether a failover may have left a port or an IP family behind.

        It has not if the pods that it left are still listed, and lack that port or family too.
        """
        if route.outcome is RouteOutcome.NORMAL:
            return False
        if step not in _IN_NO_POD:
            return True
        if not route.causes:  # The service prefers remote pods, but none is usable.
            hiding = (name for name, one in self._reader.indexes.items() if one.hides_ready(key))
            listed = {*route.unfit, *hiding}
            return not listed or not listed.issuperset(route.emptied)
        has_left_local_pods = Reason.NO_READY_ENDPOINTS in route.causes.values()
        return has_left_local_pods and not self._planner.inventory.source.local(key).endpoints
