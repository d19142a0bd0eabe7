"""Finds the services whose clients fail, or would fail in the next outage, for the alerts.

The recorded routes of all services decide most states. Where they leave the cause open, the traces
of ``doctor`` do. Nothing here changes a route or a probe.

For ``ReplicatorServicesOnLastResort`` with ``outcome="failover"``, services and clusters that are
not probed on purpose do not count. A Service that has a selector but no local pods counts as failed
over even if it never had any, unless it is the only one that refuses probes there. A Service
without a selector or a backend always uses remote pods, and one with ``affinity: remote`` prefers
them, so that alone is no failover.

For ``ReplicatorServicesWithoutEndpoints``, a port that none of the pods has counts only if the
present leader saw a failover from deleted pods, which may have had it. It does not count if an
earlier scrape showed that they lacked it too.

Pods that have refused every probe count only if the service worked before: it has accepted a probe
on another port or in another cluster, or it has failed over to them.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Generator, Hashable, Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from typing import NamedTuple

from clusters.model import ServiceKey
from clusters.policy import Affinity
from clusters.runtime.fairness import names_in_turns
from replicator.failover.controllers.client_routes import routes_with_clients
from replicator.failover.routing.doubts import Doubt
from replicator.failover.routing.faults import has_fault
from replicator.failover.routing.impact import needed_clusters
from replicator.failover.routing.model import Cause, Reason, Route, RouteOutcome, Summary
from replicator.failover.routing.uses import Use
from replicator.formats.traces import MAX_TRACED
from replicator.reports.diagnosis.steps import Step, Trace
from replicator.reports.views.service_facts import FactReader
from replicator.reports.views.traces import Survey, failover_obstacle, trace_of

MAX_NAMED = 1000
"""For each state. The rest share one alert, in which a further service notifies nobody."""
_ROUTES_PER_STEP = 200
_HAVING_PODS = frozenset({Reason.NO_READY_ENDPOINTS, Reason.NOT_WRITER})
_IN_NO_POD = frozenset({Step.PORTS, Step.FAMILY})
"""No listed pod has the port or the IP family."""
_DECLARED_IN_VAIN = _IN_NO_POD | {Step.NO_PODS, Step.NOT_READY}
"""Why a port or an IP family can lack endpoints at all times, in which case nobody uses it."""
_MAX_NEW_TRACES = 1000
"""How many services with new symptoms one scrape traces."""
_SYMPTOMS_PER_STEP = 50


class _TraceResult[State](NamedTuple):
    symptoms: Hashable
    state: State | None


class _TraceTurns[State]:
    """Remembers what each service's last trace found, for as long as it needs one.

    A trace routes its service again, which is too slow to repeat for every service in every scrape.
    """

    def __init__(self) -> None:
        self._results: dict[ServiceKey, _TraceResult[State]] = {}
        """Oldest first."""

    def forget(self, key: ServiceKey) -> None:
        """Trace a service as if its symptoms were new."""
        self._results.pop(key, None)

    def states(
        self,
        survey: Survey,
        keys: Collection[ServiceKey],
        trace: Callable[[ServiceKey], State | None],
    ) -> Generator[None, None, dict[ServiceKey, State | None]]:
        """Trace the ``keys`` with new symptoms and the oldest others, in short steps."""
        symptoms: dict[ServiceKey, Hashable] = {}
        for number, key in enumerate(keys, 1):
            symptoms[key] = survey.symptoms(key)
            if number % _SYMPTOMS_PER_STEP == 0:
                yield
        results = {key: result for key, result in self._results.items() if key in symptoms}
        unchanged = [key for key, result in results.items() if result.symptoms == symptoms[key]]
        changed = survey.varied(symptoms.keys() - unchanged, _MAX_NEW_TRACES, symptoms)
        for key in (*changed, *unchanged[:MAX_TRACED]):
            results.pop(key, None)
            results[key] = _TraceResult(symptoms[key], trace(key))
            yield
        self._results = results
        return {key: result.state for key, result in results.items()}


class ServiceState(StrEnum):
    """What is wrong with a service, mildest first."""

    NO_BACKUP = "no_backup"
    """One cluster serves it, and its pods in the other permitted clusters could not take over."""
    UNPROVEN = "unproven"
    """It has never accepted a probe in the clusters that it uses, or in a doubtful one of them."""
    SEVERAL_WRITERS = "several_writers"
    """It has a single writer, but Ready pods in several clusters."""
    NOT_READY = "not_ready"
    """It has pods, but no ready or answering one, at least for a port or an IP family."""
    UNVERIFIED = "unverified"
    """It has failed over to clusters that have never accepted any probe."""
    LAST_RESORT = "last_resort"
    UNSERVED = "unserved"


_SEVERITY = {state: rank for rank, state in enumerate(ServiceState)}


def bounded_names(keys: Collection[ServiceKey]) -> Iterator[tuple[str, int]]:
    """Yield the label and value of each series for some services, ending with ``others``."""
    yield from ((name, 1) for name in names_in_turns(keys)[:MAX_NAMED])
    if len(keys) > MAX_NAMED:
        yield "others", len(keys) - MAX_NAMED


@dataclass(frozen=True, slots=True)
class ScrapeMemory:
    """What the scrapes of one agent share."""

    usual_gaps: dict[ServiceKey, set[Use]] = field(default_factory=dict)
    """The ports and IP families that each service lacked before a failover could explain that.

    Deleted pods no longer show that they lacked them too.
    """
    outages: _TraceTurns[ServiceState] = field(default_factory=_TraceTurns)
    failovers: _TraceTurns[ServiceState] = field(default_factory=_TraceTurns)


class ServiceStates:
    """The worst state of each service. Create one for each scrape."""

    def __init__(self, reader: FactReader, memory: ScrapeMemory) -> None:
        self._reader = reader
        self._planner = reader.planner
        self._router = reader.planner.router
        self._memory = memory
        self._usual_gaps = memory.usual_gaps
        self._doubts = reader.doubts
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
                if summary.writer is not None and summary.writer.conflict:
                    self._note(key, ServiceState.SEVERAL_WRITERS)
            if number % _ROUTES_PER_STEP == 0:
                yield
        yield from self._forget_filled_gaps()
        survey = Survey(self._reader)
        suspects = {key for key in survey.suspects() if self._needs_trace(key)}
        yield
        trace_outage = partial(self._trace_outage, survey)
        traced = yield from self._memory.outages.states(survey, suspects, trace_outage)
        for key, state in traced.items():
            self._note(key, state)
        # Only a warning shows remote pods whose ports or addresses were dropped.
        alone = survey.without_standby(self._planner.warnings.keys() - self.found.keys())
        traced = yield from self._memory.failovers.states(survey, alone, self._trace_failover)
        for key, state in traced.items():
            self._note(key, state)

    def _trace_outage(self, survey: Survey, key: ServiceKey) -> ServiceState | None:
        trace = self._router.defects.attempt("tracing", key, partial(trace_of, self._reader, key))
        return self._of_trace(key, trace) if trace and survey.is_reportable(key, trace) else None

    def _trace_failover(self, key: ServiceKey) -> ServiceState | None:
        obstacle = partial(failover_obstacle, self._reader, key)
        trace = self._router.defects.attempt("tracing a failover", key, obstacle)
        return ServiceState.NO_BACKUP if trace and not trace.clients else None

    def _forget_filled_gaps(self) -> Iterator[None]:
        """Remove the ports and IP families that are served again.

        A service with normal routes loses its whole entry, which its trace then records again.
        """
        for key in list(filter(self._is_normal, self._usual_gaps)):
            del self._usual_gaps[key]
            self._memory.outages.forget(key)
        for key, usual in list(self._usual_gaps.items()):
            gaps = self._router.defects.attempt("tracing", key, partial(self._reader.gaps, key))
            usual.intersection_update(gaps or ())
            if not usual:
                self._usual_gaps.pop(key, None)
            yield

    def series(self) -> Iterator[tuple[str, str, int]]:
        """Yield each state with some of its services, and then with the number of ``others``."""
        services = defaultdict[ServiceState, list[ServiceKey]](list)
        for key, state in self.found.items():
            services[state].append(key)
        for state, keys in services.items():
            yield from ((state.value, name, number) for name, number in bounded_names(keys))

    def _note(self, key: ServiceKey, state: ServiceState | None) -> None:
        if state is not None:
            self.found[key] = max(state, self.found.get(key, state), key=_SEVERITY.__getitem__)

    def _routes(self, key: ServiceKey) -> Collection[Summary]:
        return routes_with_clients(self._planner, self._reader.waiting, key).values()

    def _is_normal(self, key: ServiceKey) -> bool:
        return all(route.outcome is RouteOutcome.NORMAL for route in self._routes(key))

    def _of_route(self, key: ServiceKey, route: Summary) -> ServiceState | None:
        if route.outcome is RouteOutcome.NO_ENDPOINTS:
            if has_fault(route) or self._drains_ready_pods(key, route):
                return ServiceState.UNSERVED
            has_pods = not _HAVING_PODS.isdisjoint(route.causes.values())
            return ServiceState.NOT_READY if has_pods else None
        if route.outcome is RouteOutcome.LAST_RESORT and has_fault(route):
            return ServiceState.LAST_RESORT
        unproven = [name for name in route.active if self._never_answers(name, key)]
        # Working pods beside doubtful ones are too few, or they would have all the traffic.
        is_doubtful = any(key in self._router.paths[name].never_answered for name in unproven)
        if is_doubtful or len(unproven) == len(route.active):
            is_dark = all(map(self._is_unverified, unproven))
            # Adding those working pods is no failover, unless another cluster has a fault too.
            is_relief = len(unproven) < len(route.active) and not route.causes
            pages = is_dark and not is_relief and self._has_failed_over(key, route)
            return ServiceState.UNVERIFIED if pages else ServiceState.UNPROVEN
        if all(Doubt.DEAD_PORT in self._doubts.about(name, key) for name in route.active):
            return ServiceState.NOT_READY  # No page, because a closed metrics port looks the same.
        return ServiceState.NO_BACKUP if self._lacks_backup(key, route) else None

    def _drains_ready_pods(self, key: ServiceKey, route: Summary) -> bool:
        """A trace finds that too, but one drain can stop more services than are traced."""
        drained = (name for name, reason in route.causes.items() if reason is Reason.DRAINED)
        indexes = self._reader.indexes
        return any(name in indexes and indexes[name].shows_ready(key) for name in drained)

    def _is_unverified(self, cluster: str) -> bool:
        path = self._router.paths.get(cluster)
        return path is not None and path.cause is Cause.NO_ANSWER

    def _never_answers(self, cluster: str, key: ServiceKey) -> bool:
        """Whether a service is probed in a remote cluster, and no probe of it succeeds."""
        is_remote = cluster != self._router.local_cluster
        fails = is_remote and Doubt.SERVICE in self._doubts.about(cluster, key)
        return fails and self._reader.is_probed(cluster, key)

    def _has_failed_over(self, key: ServiceKey, route: Summary) -> bool:
        """Whether another cluster should be serving too. Without a preference, no route says so."""
        if all(self._reader.refuses(name, key) for name in route.active):
            return self._has_worked(key)
        here = self._router.local_cluster
        left = {*route.unfit, *route.emptied}
        if route.outcome is not RouteOutcome.NORMAL or left - {here}:
            return True
        if route.prefers_remote or here in route.standby:
            return False
        if left:
            return True
        local = self._planner.inventory.source.local(key)
        only_has_clients = local.global_service and not (
            local.global_service.selects or local.global_service.backend
        )
        return local.routed is not None and not only_has_clients

    def _lacks_backup(self, key: ServiceKey, route: Summary) -> bool:
        """Whether the clients depend on one cluster, although others have pods for them."""
        usable = {*route.active, *route.standby, *route.reserves}
        if len(usable) == 1 and not route.unfit:
            return False
        if not self._doubts.needed(key, route, usable):
            return False
        # A policy may drop all probes to a cluster. Its unprobed services must not alert for that.
        unverified = filter(self._is_unverified, usable)
        unprobed = {name for name in unverified if not self._reader.is_probed(name, key)}
        working = unprobed | self._doubts.fit(key, usable, route.active)
        return bool(needed_clusters(route.active, working, route.providers))

    def _needs_trace(self, key: ServiceKey) -> bool:
        """Rule out the services whose state is known, and those that are scaled to zero."""
        if self.found.get(key) is ServiceState.UNSERVED:
            return False
        if any(route.active or route.causes for route in self._routes(key)):
            return True
        return any(index.stated(key) for index in self._reader.indexes.values())

    def _of_trace(self, key: ServiceKey, trace: Trace) -> ServiceState | None:
        if not trace.fault:
            return None
        if trace.step == Step.NOT_IMPORTED and not self._planner.renderer.writes(key):
            return None  # In shadow mode, other software may serve the clients.
        step = trace.step
        if step == Step.REFUSED:  # A policy that rejects only the probes looks the same.
            return ServiceState.UNSERVED if self._has_worked(key) else ServiceState.UNPROVEN
        affects_all_clients = not trace.clients
        # A trace names an excluded cluster first, even if it would not help.
        names_another_cause = step not in _DECLARED_IN_VAIN
        if affects_all_clients or (names_another_cause and self._reader.could_fill_gap(key)):
            return ServiceState.UNSERVED
        return self._of_gaps(key, Step.PORTS if names_another_cause else step)

    def _has_worked(self, key: ServiceKey) -> bool:
        """Whether a service whose pods refuse every probe had served its clients before."""
        return any(map(self._shows_earlier_success, self._reader.present_routes(key)))

    def _shows_earlier_success(self, route: Route) -> bool:
        """Whether a service has accepted a probe, or has lost a cluster that did not refuse too.

        A standby's answers prove nothing, and no backup matters while the local pods suffice.
        """
        summary = route.summary
        here = self._router.local_cluster
        accepted = self._reader.accepted_in(route.key)
        prefers_local = route.policy.affinity is Affinity.LOCAL
        if prefers_local and summary.outcome is RouteOutcome.NORMAL and here in summary.active:
            return here in accepted
        if accepted.difference(summary.standby):
            return True
        # The local cluster is also a cause if it has never had pods.
        lost = {*summary.emptied, *summary.unfit, *(summary.causes.keys() - {here})}
        return not all(self._reader.refuses(cluster, route.key) for cluster in lost)

    def _of_gaps(self, key: ServiceKey, step: str) -> ServiceState:
        """Judge the ports and IP families that lack endpoints while others have some."""
        gaps = self._reader.gaps(key)
        if any(self._may_have_lost(key, route, step) for route in self._routes(key)):
            is_usual = gaps <= self._usual_gaps.get(key, set())
            return ServiceState.NOT_READY if is_usual else ServiceState.UNSERVED
        present = (route.summary for route in self._reader.present_routes(key))
        if not any(self._may_have_lost(key, route, step) for route in present):
            self._usual_gaps[key] = gaps
        return ServiceState.NOT_READY

    def _may_have_lost(self, key: ServiceKey, route: Summary, step: str) -> bool:
        """Whether a failover may have left a port or an IP family behind.

        If no listed pod has it, that takes a cluster whose pods this leader saw being deleted.
        """
        if route.outcome is RouteOutcome.NORMAL:
            return False
        if step not in _IN_NO_POD:
            return True
        lacks_local_pods = not self._planner.inventory.source.local(key).endpoints
        has_left_local = lacks_local_pods and Reason.NO_READY_ENDPOINTS in route.causes.values()
        if route.causes and not has_left_local:
            return False  # The pods that this failover has left are still listed.
        hiding = (name for name, index in self._reader.indexes.items() if index.hides_ready(key))
        still_listed = {*route.unfit, *hiding}
        with_deleted_pods = route.emptied.keys() - still_listed
        return bool(with_deleted_pods)
