"""Logs each change of a service's route, so that the record outlasts the leader.

Routing only queues a change. The lines are written later, a few on each tick and only while the
log keeps up, so that a large failover neither waits for the log nor overruns it. A line's ``at``
is therefore the time of the change, and its ``timestamp`` can be some seconds later.
"""

from collections.abc import Callable

import structlog

from clusters.model import ServiceKey
from replicator.agent.log import log_has_room
from replicator.failover.routing.history import RouteHistory, Transition
from replicator.failover.routing.model import Output, RouteOutcome
from replicator.units import moment

LINES_PER_TICK = 100
_SECONDS_PER_TICK = 0.005
"""No further line is begun after this time, because each one waits for a log file's disk."""
_log = structlog.get_logger()


class RouteLog:
    """Takes the queued transitions of a :class:`RouteHistory`."""

    def __init__(
        self,
        history: RouteHistory,
        cluster: str,
        has_clients: Callable[[ServiceKey, Output], bool],
        monotonic: Callable[[], float],
        has_room: Callable[[], bool] = log_has_room,
    ) -> None:
        self._history = history
        self._cluster = cluster
        self._has_clients = has_clients
        self._monotonic = monotonic
        self._has_room = has_room

    def review(self) -> None:
        """Log some of the queued changes; called on every tick."""
        unlogged = self._history.unlogged
        deadline = self._monotonic() + _SECONDS_PER_TICK
        for _ in range(min(len(unlogged), LINES_PER_TICK)):
            if not self._has_room():
                return
            self._write(unlogged.popleft())
            if self._monotonic() > deadline:
                return
        if not unlogged:
            self._report_overflow()

    def flush(self) -> None:
        """Log all queued changes, because the agent stops."""
        while self._history.unlogged:
            self._write(self._history.unlogged.popleft())
        self._report_overflow()

    def _report_overflow(self) -> None:
        if count := self._history.overflow:
            self._history.overflow = 0
            _log.warning("log_lines_dropped", count=count)

    def _write(self, transition: Transition) -> None:
        before, after = transition.before, transition.after
        _log.info(
            "route_changed",
            at=moment(transition.at_ns),
            cluster=self._cluster,
            service=str(transition.key),
            output=transition.output.value,
            outcome=after.outcome.value if after else "removed",
            before=list(before.active) if before else None,
            after=list(after.active) if after else [],
            no_endpoints=after is not None and after.outcome is RouteOutcome.NO_ENDPOINTS,
            causes={name: cause.value for name, cause in after.causes.items()} if after else {},
            reason=transition.message,
            applied=self._has_clients(transition.key, transition.output),
        )
