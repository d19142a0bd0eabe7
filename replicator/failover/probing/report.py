"""Converts one cluster's probe state into the ``DataPath`` that routing reads."""

from dataclasses import replace
from math import inf

from clusters.model import ServiceKey
from replicator.failover.probing import saved_state, survivors
from replicator.failover.probing.latency import LONGEST_TIMEOUT
from replicator.failover.probing.recovery import Phase
from replicator.failover.probing.result import Result
from replicator.failover.probing.saved_state import PathState
from replicator.failover.probing.series import Series
from replicator.failover.probing.table import Table
from replicator.failover.routing.model import (
    DETAILS,
    Cause,
    DataPath,
    Loss,
    Reachability,
    Verdict,
    VerdictScope,
)

_UNTESTABLE_SECONDS = 5.0
"""How long a cluster stays reachable without a tested port, for example while pods are replaced."""
_SAVE_SECONDS = 15.0
"""First successes reach the checkpoint in batches, this far apart."""
_CAUSES = {
    Result.REFUSED: Cause.REFUSED,
    Result.NO_ROUTE: Cause.NO_ROUTE,
    Result.TIMEOUT: Cause.TIMEOUT,
}


class Report:
    """Summarises one cluster's probe results for routing and for the next leader.

    Routing gets a ``DataPath`` and the checkpoint a ``PathState``. Both are rebuilt only on a
    change.
    """

    def __init__(self, table: Table, saved: PathState, *, is_remote: bool) -> None:
        self._table = table
        self.last_state = saved
        """The last result of :meth:`state`."""
        self._is_remote = is_remote
        self._testable_at = inf
        self._saved_at = -inf
        self._inputs: object = None
        self.path = replace(saved.path, verdicts=self._parts(saved.path.state))
        self._failures = Series()
        self._probed_in_vain = saved.path.unanswered

    def failed(self, started: float, now: float) -> None:
        """Count a failed probe, which matters until the cluster accepts its first one."""
        self._failures.failed(started)
        # Neither a lost packet nor a slow path may count as a missing route.
        if self._failures.failures > 1 and now - self._failures.failing_since >= LONGEST_TIMEOUT:
            self._probed_in_vain = self._is_remote

    def update(
        self,
        now: float,
        wall_ns: int,
        band: int | None,
        loss: Loss,
        congested: frozenset[ServiceKey],
        *,
        testable: bool,
    ) -> None:
        """Rebuild what routing reads, if the cluster's reachability, latency or loss has changed.

        ``band`` is the cluster's latency range, and ``congested`` its overloaded services.
        ``testable`` says whether the cluster might still have a port that has accepted a probe.
        """
        table = self._table
        before = self.path
        status = self._table.cluster.status
        state = Reachability.UNVERIFIED
        cause = Cause.NONE
        if self._is_remote:
            state, cause = self._state_of_cluster(now, testable=testable)
        else:
            band = None
            loss = Loss()
        has_targets = testable or table.cluster.size > 0
        unanswered = self._probed_in_vain and has_targets and not table.cluster.ever_accepted
        alive = survivors.answering(table)
        inputs = alive, unanswered, state, cause, band, loss, congested, status.phase, status.delay
        if inputs == self._inputs and not table.outdated:
            return
        self._inputs = inputs
        table.outdated = False
        detail = DETAILS[cause]
        if recovering := status.phase is Phase.RECOVERING:
            detail = f"it responds again, but must do so for {status.delay:.0f} s"
        since_ns = before.since_ns if state is before.state else wall_ns
        path = DataPath(state, since_ns, band, detail, recovering, self._parts(state), loss, cause)
        unchecked = frozenset(group.scope for group in table.unchecked)
        path = replace(
            path,
            congested=congested,
            unchecked=unchecked,
            unanswered=unanswered,
            survivors=alive,
            never_answered=before.never_answered,
            refusing=before.refusing,
            outdated=before.outdated,
            all_outdated=before.all_outdated,
        )
        if path != before:
            self.path = path
            self._saved_at = -inf

    def set_doubtful(self, path: DataPath) -> None:
        """Replace :attr:`path` by one that differs only in its doubtful services."""
        if path != self.path:
            self.path = path
            self._saved_at = -inf

    def _state_of_cluster(self, now: float, *, testable: bool) -> tuple[Reachability, Cause]:
        """Return whether a remote cluster is reachable, unreachable or neither, and why.

        Neither (``UNVERIFIED``) means that no outage was found, but that no probe has succeeded or
        no pod is left to confirm it.
        """
        cluster = self._table.cluster
        before = self.path
        self._testable_at = now if testable else min(self._testable_at, now)
        if cluster.status.avoided:
            self._testable_at = -inf
            if before.state is Reachability.UNREACHABLE:
                return before.state, before.cause
            results = {witness.result for witness in cluster.witnesses}
            causes = (cause for result, cause in _CAUSES.items() if result in results)
            return Reachability.UNREACHABLE, next(causes, Cause.TIMEOUT)
        answers = now - cluster.seen.accepted_at < LONGEST_TIMEOUT
        confirmed = cluster.ever_accepted and (
            answers or before.state is not Reachability.UNVERIFIED
        )
        if confirmed and now - self._testable_at < _UNTESTABLE_SECONDS:
            return Reachability.REACHABLE, Cause.NONE
        return Reachability.UNVERIFIED, Cause.NO_ANSWER if cluster.size else Cause.NO_TARGETS

    def _parts(self, state: Reachability) -> dict[VerdictScope, Verdict]:
        """Return the reachability to report for zones, nodes, services, ports and endpoints.

        If probes have not shown whether the cluster itself is reachable (``state`` is
        ``UNVERIFIED``), only the unreachable ones are listed.
        """
        verdicts = {
            group.scope: verdict
            for group, verdict in self._table.reported.items()
            if verdict.unreachable or state is not Reachability.UNVERIFIED
        }
        # A verdict on the whole service replaces those on its ports.
        return {
            scope: verdict
            for scope, verdict in verdicts.items()
            if not scope.port or VerdictScope(service=scope.service) not in verdicts
        }

    def state(self, now: float, *, at_once: bool = False) -> PathState:
        """Return the cluster's probe results to save for the next leader.

        Details that change during an outage are left out, to avoid needless checkpoint writes.
        """
        has_ports = any(scope.port for scope in self.last_state.verdicts)
        is_first = self._table.cluster.targets and not has_ports
        if self._inputs is not None and (
            at_once or is_first or now - self._saved_at >= _SAVE_SECONDS
        ):
            path = self.path
            self._saved_at = now
            loss = (
                replace(path.loss, percent=path.loss.highest, peak=0)
                if path.loss.severe
                else Loss()
            )
            path = replace(
                path,
                detail=DETAILS[path.cause],
                recovering=False,
                verdicts={},
                loss=loss,
                unchecked=frozenset(),
                survivors=frozenset(),
            )
            # The checkpoint compares the state on every tick, which is quick for the same one.
            if (state := saved_state.capture(self._table, path)) != self.last_state:
                self.last_state = state
        return self.last_state
