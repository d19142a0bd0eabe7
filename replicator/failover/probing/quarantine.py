"""Keeps a service that meets a bug in the failure detector out of its cluster's probes.

All services of a cluster share one table, which an error may leave half changed. The prober
therefore discards the table and continues from the saved state, as a new leader would.
"""

from collections import defaultdict
from collections.abc import Callable, Collection
from functools import partial
from inspect import getargvalues
from traceback import walk_tb

from clusters.model import ServiceKey
from clusters.runtime.defects import Defects, Guard
from replicator.failover.probing.groups import Group, Probe, Target
from replicator.failover.probing.reachability import PathMonitor
from replicator.failover.probing.reader import Reading
from replicator.failover.probing.saved_state import PathState

_READMIT_SECONDS = 10.0
"""The shortest time between two retries, each of which may cost the cluster its table again."""
_PATIENCE_SECONDS = 600.0
"""A cluster that is never calm gets its retry after this long."""


class Quarantine:
    """The services and clusters whose probes wait for a retry."""

    def __init__(self, defects: Defects) -> None:
        self._defects = defects
        self.excluded = defaultdict[str, dict[ServiceKey, None]](dict)
        """By cluster, in the order of their retries."""
        self._due_since: dict[str, float] = {}

    def read(
        self,
        cluster: str,
        changed: Callable[[Collection[ServiceKey]], None],
        key: ServiceKey,
        read: Callable[[ServiceKey], Reading],
    ) -> Reading | None:
        """Read a service's targets. An error changes no table, and ``changed`` is the retry."""
        if key not in self.excluded[cluster]:
            task = f"choosing the pods to probe in {cluster}"
            with self._defects.guard(task, key, partial(changed, (key,))):
                return read(key)
            self._defects.resumed(task, key)  # No retry follows if the cluster's probes end.
        return None if self._defects.exists(key) else ({}, None, 0)

    def failed(self, cluster: str, monitor: PathMonitor, error: Exception) -> PathState:
        """Report an error, and return the state for the monitor that replaces this one."""
        key = _service_behind(error)
        restored = monitor.last_state
        saved = _last_state(monitor, key)
        if key is not None and key not in self.excluded[cluster]:
            self.excluded[cluster][key] = None
        elif key is not None and key in saved.services | restored.services:
            saved = saved.without({key})  # Even its saved verdicts meet the bug.
        else:
            key = None
        self._defects.record(_task(cluster), key, error)
        return saved

    def pauses(self, cluster: str) -> bool:
        """Whether a cluster's probes back off after an error that no service explains."""
        if self._defects.is_waiting(task := _task(cluster)):
            return True
        self._defects.resumed(task)
        return False

    def readmit(self, cluster: str, monitor: PathMonitor, now: float) -> None:
        """Retry one service, unless a new table would delay a verdict or a recovery."""
        excluded = self.excluded[cluster]
        task = _task(cluster)
        key = next(
            (service for service in excluded if not self._defects.is_waiting(task, service)), None
        )
        if key is None:
            self._due_since.pop(cluster, None)
            return
        waited = now - self._due_since.setdefault(cluster, now)
        path = monitor.path
        recovers = path.recovering or any(verdict.recovering for verdict in path.verdicts.values())
        is_calm = not (recovers or path.loss.percent or monitor.schedule.suspicious)
        if waited >= (_READMIT_SECONDS if is_calm else _PATIENCE_SECONDS):
            del excluded[key], self._due_since[cluster]
            monitor.changed((key,))
            self._defects.resumed(task, key)

    def forget(self, cluster: str) -> None:
        """Let the defects of a cluster end, because it is not probed any more."""
        for key in (None, *self.excluded.pop(cluster, ())):
            self._defects.resumed(_task(cluster), key)


def _task(cluster: str) -> str:
    return f"probing {cluster}"


def _last_state(monitor: PathMonitor, blamed: ServiceKey | None) -> PathState:
    """Return the newest state that a damaged table still yields."""
    with Guard():
        return monitor.capture()
    if blamed is not None:
        monitor.table.services.pop(blamed, None)
        with Guard():
            return monitor.capture()
    return monitor.last_state


def _service_behind(error: BaseException) -> ServiceKey | None:
    """Return the service of the innermost failed call that was given one.

    The traceback covers every step of the detector, at no cost while nothing fails.
    """
    if isinstance(error, BaseExceptionGroup) and (key := _service_behind(error.exceptions[0])):
        return key
    for frame, _ in reversed(list(walk_tb(error.__traceback__))):
        names, rest, _, values = getargvalues(frame)
        for argument in (*map(values.get, names), *values.get(rest or "", ())):
            if key := _service_of(argument):
                return key
    return None


def _service_of(argument: object) -> ServiceKey | None:
    match argument:
        case ServiceKey():
            return argument
        case Probe():
            return argument.target.kind.service
        case Target():
            return argument.kind.service
        case Group():
            return argument.scope.service
    return None
