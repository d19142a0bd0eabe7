"""The views of a standby, which serves only its status and health."""

from datetime import UTC, datetime
from typing import Any, Never, Self

from clusters.runtime.clock import Clock
from clusters.runtime.defects import Defects
from replicator import __version__
from replicator.agent.leader.election import Leadership
from replicator.agent.leader.labels import STANDBY
from replicator.config import Config
from replicator.errors import CheckFailedError
from replicator.formats.status import SideRow, Status
from replicator.gossip.transport.tls import LiveTls
from replicator.metrics import Metrics
from replicator.reports.views.gauges import set_certificate, set_defects
from replicator.reports.views.health import problem_rows


def _unknown(kind: str | None) -> SideRow:
    return {"kind": kind, "synced": None, "resources": [], "counters": {}}


class StandByViews:
    """Reports a standby's status, and refers other requests to the leader."""

    def __init__(self, config: Config, clock: Clock, leadership: Leadership, tls: LiveTls) -> None:
        self._config = config
        self._clock = clock
        self._tls = tls
        self._leadership = leadership
        self.defects = Defects(clock)
        self._began = datetime.fromtimestamp(clock.wall_ns() * 1e-9, UTC)
        self._metrics = Metrics(config.cluster, [])
        self._metrics.cluster_info.labels(config.clusterset, config.cluster).set(1)

    def status(self) -> Status:
        config = self._config
        ready, reasons = self.ready()
        self.defects.review()
        problems = [*self._tls.problems(), *self._leadership.problems(), *self.defects.problems()]
        return {
            "agent": {
                "cluster": config.cluster,
                "clusterset": config.clusterset,
                "region": config.region,
                "instance": self._leadership.me,
                "version": __version__,
                "role": STANDBY,
                "lease_holder": self._leadership.holder,
                "epoch": None,
                "started_at": f"{self._began:%Y-%m-%dT%H:%M:%SZ}",
                "ready": ready,
                "reasons": reasons,
            },
            "converged": None,
            "digest": "",
            "clusters": [],
            "peers": [],
            "forgotten": [],
            "withdrawals_held": [],
            "source": _unknown(config.source.kind),
            "target": _unknown(config.target.mode),
            "shadow": None,
            "routing": None,
            "problems": problem_rows(problems),
            "warnings": problem_rows(problems, warnings=True),
        }

    def ready(self) -> tuple[bool, list[str]]:
        """Report ready once a leader is known, so a rollout without Lease access stalls.

        A rollout also stalls if it would replace a valid certificate with one that is out of date.
        """
        if not self._leadership.holder:
            return False, ["nobody_leads"]
        if self._tls.is_out_of_date and not self._leadership.is_holder_out_of_date:
            return False, ["certificate_out_of_date"]
        return True, []

    def healthy(self) -> tuple[bool, list[str]]:
        return True, []

    def metrics(self) -> bytes:
        self._metrics.ready.set(float(self.ready()[0]))
        set_certificate(self._metrics, self._tls, self._clock)
        self.defects.review()
        set_defects(self._metrics, self.defects)
        return self._metrics.exposition()

    async def scrape(self) -> bytes:
        return self.metrics()

    @property
    def health(self) -> Self:
        return self

    def effective_config(self) -> Never:
        cure = f"query the leader: instance {self._leadership.holder or 'not elected yet'}"
        raise CheckFailedError("this agent is a standby", cure=cure, code="standing_by")

    state: Any = property(effective_config)
    connections = explanations = drains = census = operations = feed = state
