"""Copies the current state and running totals of an agent into its metrics on each scrape."""

import asyncio
from collections.abc import Iterator, Mapping
from itertools import product

from clusters.runtime.clock import Clock, give_way
from clusters.runtime.defects import Defects
from replicator.failover.routing.model import RouteOutcome
from replicator.gossip.replication.session import clock_offsets
from replicator.gossip.transport.tls import LiveTls
from replicator.metrics import Metrics
from replicator.reports.views.clusters import ClusterViews
from replicator.reports.views.health import Health, readable
from replicator.reports.views.service_states import ScrapeMemory, ServiceStates, bounded_names
from replicator.reports.views.view import Components, View

_NS = 1e-9


def set_certificate(metrics: Metrics, tls: LiveTls, clock: Clock) -> None:
    """Set the certificate expiry gauges, which standby agents also expose."""
    expires = tls.credentials.expires_at.timestamp()
    metrics.cert_expiry_seconds.set(expires - clock.wall_ns() * _NS)
    metrics.cert_ends_soon.set(float(tls.ends_soon))
    metrics.cert_renewal_due.set(float(tls.credentials.is_renewal_due(tls.now())))


def set_defects(metrics: Metrics, defects: Defects) -> None:
    """Set the gauge of internal errors, which standby agents also expose."""
    gauge = metrics.internal_errors
    gauge.clear()
    for problem in readable(defects.problems()):
        gauge.labels("".join(problem.services) or problem.reason or "others").set(problem.count)


class Gauges(View):
    """Collects the metrics of a leading agent."""

    def __init__(self, parts: Components, state: ClusterViews, health: Health) -> None:
        super().__init__(parts)
        self.metrics = parts.metrics
        self.clusters = state.clusters
        self.health = health
        self._memory = ScrapeMemory()
        self._session_bytes: dict[int, tuple[int, int]] = {}
        """Bytes sent and received as of the last scrape, per open session."""
        self._removed: set[str] = set()
        """Forgotten clusters whose series were removed."""
        self._skip_reasons: set[str] = set()
        """Every skip reason seen so far, so that its gauge can return to 0."""

    def exposition(self) -> bytes:
        """Update all metrics and render them in the Prometheus text format."""
        for _ in self._steps():
            pass
        return self.metrics.exposition()

    async def scrape(self) -> bytes:
        """Like :meth:`exposition`, but let other tasks run in between."""
        for _ in self._steps():
            await give_way()
        return self.metrics.exposition()

    def _steps(self) -> Iterator[None]:
        defects = self.defects
        with defects.guard("updating service metrics"):
            yield from self._services()
        parts = {
            "routing": self._routing,
            "cluster": self._origins,
            "peer": self._peers,
            "process": self._process,
            "controller": self._local,
            "probe": self.failover.update_metrics,
        }
        for name, update in parts.items():
            yield
            defects.attempt(f"updating {name} metrics", None, update)
        set_defects(self.metrics, defects)
        forgotten = set(self.replica.decisions.all_forgotten())
        for cluster in forgotten - self._removed:
            self.metrics.forget(cluster)
        self._removed = forgotten
        yield

    def service_states(self) -> ServiceStates:
        return ServiceStates(self.facts(), self._memory)

    def _services(self) -> Iterator[None]:
        states = self.service_states()
        gauge = self.metrics.service_state
        me = self.replica.me
        yield from states.examine()
        gauge.clear()
        for state, name, number in states.series():
            gauge.labels(me.clusterset, me.cluster, state, name).set(number)

    def _routing(self) -> None:
        metrics = self.metrics
        services = self.routing.by_outcome()
        me = self.replica.me
        metrics.service_route.clear()
        for outcome, is_fault in product(RouteOutcome, (True, False)):
            keys = services.get((outcome, is_fault), ())
            labels = outcome.value, str(is_fault).lower()
            metrics.routed_services.labels(*labels).set(len(keys))
            if outcome is RouteOutcome.NORMAL:
                continue
            for name, number in bounded_names(keys):
                metrics.service_route.labels(me.clusterset, me.cluster, *labels, name).set(number)
        metrics.services_with_warnings.set(len(self.planner.warnings))

    def _origins(self) -> None:
        metrics = self.metrics
        now = self.clock.monotonic()
        # A new leader has no state of a cluster that was silent before, but its checkpoint has.
        silent_since = self.inventory.staleness.silent_since
        for row in self.clusters():
            cluster = row["cluster"]
            metrics.expect_origin(cluster)
            metrics.tombstones.labels(origin=cluster).set(row["tombstones"])
            metrics.addresses_hidden.labels(origin=cluster).set(row["addresses_hidden"])
            staleness = max(row["staleness_seconds"] or 0, now - silent_since.get(cluster, now))
            metrics.origin_staleness_seconds.labels(origin=cluster).set(staleness)
            metrics.head_age_seconds.labels(origin=cluster).set(row["head_age_seconds"] or 0)
            metrics.elements.labels(origin=cluster).set(row["elements"])
        for origin, remote in sorted(self.replica.remotes.items()):
            metrics.set_total(metrics.equivocations.labels(origin), remote.equivocations)

    def _peers(self) -> None:
        metrics = self.metrics
        before = self._session_bytes
        self._session_bytes = {}
        connected = set()
        for session in self.replica.sessions.values():
            if session.peer is None or session.cluster == self.replica.me.cluster:
                continue
            connected.add(session.cluster)
            metrics.expect_peer(session.cluster)
            metrics.peer_rtt_seconds.labels(peer=session.cluster).set(session.rtt_ns * _NS)
            self._bytes(session.number, session.cluster, before)
        for cluster, seconds in self.links.shares.waited.items():
            metrics.peer_held_back_seconds.labels(peer=cluster).set(seconds)
        offsets = clock_offsets(self.replica.sessions.values(), self.replica.me.cluster)
        for cluster, measured in offsets.items():
            metrics.clock_offset_seconds.labels(cluster=cluster).set(measured.offset_ns * _NS)
        needed = {peer for peer in self.remote_view.expected() if not self.links.is_left_out(peer)}
        metrics.peer_connected.clear()
        for peer in connected | needed:
            metrics.peer_connected.labels(peer=peer).set(float(peer in connected))

    def _bytes(self, number: int, cluster: str, before: Mapping[int, tuple[int, int]]) -> None:
        link = self.links.link_of(number)
        if link is None:
            return
        sent, received = before.get(number, (0, 0))
        self._session_bytes[number] = (link.bytes_sent, link.bytes_received)
        self.metrics.session_bytes.labels(cluster, "sent").inc(link.bytes_sent - sent)
        self.metrics.session_bytes.labels(cluster, "received").inc(link.bytes_received - received)

    def _process(self) -> None:
        metrics = self.metrics
        metrics.tasks.set(len(asyncio.all_tasks()))
        metrics.load_score.set(self.links.load.score)
        metrics.set_total(metrics.connections_shed, self.links.load.connections_shed)
        metrics.ready.set(float(self.health.ready()[0]))
        metrics.leading.set(1.0)
        metrics.epoch.set(float(self.replica.own.epoch))
        set_certificate(metrics, self.tls, self.clock)
        ending = self.replica.decisions.ending(self.clock.wall_ns())
        metrics.decisions_ending.set(len(ending))
        metrics.set_total(metrics.tls_reload_errors, self.tls.reload_errors)
        metrics.set_total(metrics.digest_mismatch, self.replica.receiving.mismatches)

    def _local(self) -> None:
        metrics = self.metrics
        local = self.local
        metrics.queue_depth.labels(queue="export").set(len(local.exports))
        metrics.queue_depth.labels(queue="import").set(len(self.imports.queue))
        skipped = local.exporter.skipped_by_reason()
        self._skip_reasons |= skipped.keys()
        for reason in self._skip_reasons:
            metrics.skipped.labels(reason=reason).set(skipped.get(reason, 0))
        source = local.source.health()
        totals = [source.totals]
        for resource in source.resources:
            metrics.watch_outdated_seconds.labels(resource=resource.name).set(
                resource.outdated_seconds or 0
            )
            if resource.last_event_age is not None:
                metrics.watch_last_event_age_seconds.labels(resource=resource.name).set(
                    resource.last_event_age
                )
        if local.target is not None and local.target is not local.source:
            totals.append(local.target.health().totals)
        metrics.set_cluster_totals(*totals)
        writer = self.imports.writer
        shadow = self.imports.shadow
        metrics.withdrawals_held.set(len(self.planner.withdrawals.held))
        if writer is not None:
            metrics.imports_waiting.labels(reason="namespace").set(len(writer.waiting))
            metrics.writes_blocked.set(len(writer.all_blocked() | writer.last_failed()))
            writes, errors, conflicts = writer.counters()
            for operation, total in writes.items():
                metrics.set_total(metrics.materialize_writes.labels(operation), total)
            for reason, total in errors.items():
                metrics.set_total(metrics.materialize_errors.labels(reason), total)
            metrics.set_total(metrics.materialize_conflicts, conflicts)
        if shadow is not None:
            services, agree = shadow.counts
            metrics.shadow_services.labels(verdict="agree").set(agree)
            metrics.shadow_services.labels(verdict="differ").set(services - agree)
