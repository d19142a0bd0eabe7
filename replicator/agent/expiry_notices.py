"""Announces expiring certificates and decisions in the log and as Kubernetes Events.

Decisions that end with their certificate are reported as ``decisions_end`` and the Event
``DecisionsExpiring``. Drains and weights of clusters or services that no longer exist are left out.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, cast

import structlog

from clusters.base import Cluster
from clusters.errors import ClusterError
from clusters.model import Remark
from clusters.runtime.clock import Clock
from clusters.runtime.problem import Problem
from replicator.config import Config
from replicator.failover.controllers.notices.events import event_manifest

if TYPE_CHECKING:
    from clusters.kubernetes.cluster import KubernetesCluster

_POLL_SECONDS = 5.0
_RETRY_SECONDS = 60.0
_REPEAT_SECONDS = 3600.0
"""By default, the API server deletes an Event after an hour."""
_log = structlog.get_logger()

type RecordEvent = Callable[[Problem], Awaitable[None]]
"""Creates an Event, or raises :class:`ClusterError`."""


class ExpiryNotices:
    """Announces each problem when it appears, and hourly for as long as it lasts."""

    def __init__(
        self,
        problems: Callable[[], Sequence[Problem]],
        clock: Clock,
        record: RecordEvent | None = None,
    ) -> None:
        self._problems = problems
        self._clock = clock
        self._record = record
        self._logged_at: dict[Problem, float] = {}
        self._unrecorded: set[Problem] = set()

    async def run(self) -> None:
        """Announce until cancelled."""
        while True:
            delay = _RETRY_SECONDS
            try:
                await self._announce()
                delay = _POLL_SECONDS
            except ClusterError as error:
                _log.warning("expiry_not_announced", code=error.code, why=str(error))
            await self._clock.sleep(delay)

    async def _announce(self) -> None:
        now = self._clock.monotonic()
        problems = self._problems()
        self._logged_at = {
            problem: at for problem, at in self._logged_at.items() if now - at < _REPEAT_SECONDS
        }
        self._unrecorded.intersection_update(problems)
        for problem in problems:
            if problem not in self._logged_at:
                _log.warning(problem.code, problem=problem.message, cure=problem.cure)
                self._logged_at[problem] = now
                self._unrecorded.add(problem)
        for problem in problems:
            if self._record is not None and problem in self._unrecorded:
                await self._record(problem)
                self._unrecorded.remove(problem)


def event_recorder(
    config: Config, source: Cluster, clock: Clock, environ: Mapping[str, str]
) -> RecordEvent | None:
    """Return a function that creates Events on the agent's pod, or else on its namespace.

    Return None for an agent that writes neither a Lease nor a checkpoint there.
    """
    writes = config.lease.enabled or config.target.mode == "mcs"
    if config.source.kind != "kubernetes" or not writes:
        return None
    namespace = environ.get("POD_NAMESPACE") or config.lease.namespace
    about = {"apiVersion": "v1", "kind": "Namespace", "namespace": namespace, "name": namespace}
    if pod := environ.get("POD_NAME"):
        about |= {"kind": "Pod", "name": pod, "uid": environ.get("POD_UID", "")}

    async def record(problem: Problem) -> None:
        event = event_manifest(about, Remark(_reason_of(problem), str(problem)), clock.wall_ns())
        await cast("KubernetesCluster", source).create_event(event)

    return record


def _reason_of(problem: Problem) -> str:
    if problem.code == "decisions_end":
        return "DecisionsExpiring"
    if problem.code == "not_yet_valid":
        return "CertificateNotYetValid"
    has_expired = problem.reason in {"expired", "ca_expired"}
    return "CertificateExpired" if has_expired else "CertificateExpiring"
