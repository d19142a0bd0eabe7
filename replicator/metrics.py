"""The agent's Prometheus metrics.

Each metric is declared once, in :class:`Metrics` or, for the counters of sources and targets, in
:class:`clusters.runtime.counters.Count`. Series with known label values start at 0, so that alerts
on an increase see the first one. Every agent has its own registry.
"""

from collections import Counter as Totals
from collections.abc import Iterable, Mapping
from itertools import product
from typing import NamedTuple

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    ProcessCollector,
    disable_created_metrics,
    generate_latest,
)

from clusters.runtime.counters import Count, Series
from replicator import __version__

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

_PREFIX = "replicator_"
_FAST = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
_WIDE = (
    *(0.001, 0.0025, 0.005, 0.01, 0.02, 0.03, 0.05, 0.075, 0.1, 0.125, 0.15, 0.2, 0.25, 0.3),
    *(0.4, 0.5, 0.75, 1.0, 2.0, 5.0, 15.0, 60.0, 300.0),
)
_QUEUES = ("export", "import")
type _Values = tuple[str, ...]

disable_created_metrics()  # type: ignore[no-untyped-call]  # prometheus_client is untyped here


class Declaration(NamedTuple):
    """A metric with its exposed name, help text and the initial values of each label."""

    metric: Counter | Gauge | Histogram
    name: str
    description: str
    labels: Mapping[str, _Values]


class Registry:
    """Creates metrics and manages the lifetime of their series."""

    def __init__(self) -> None:
        self.declarations: list[Declaration] = []
        self._registry = CollectorRegistry()
        self._totals: dict[Counter | Gauge, float] = {}
        ProcessCollector(registry=self._registry)

    def _counter(self, name: str, text: str, /, **labels: _Values) -> Counter:
        return self._add(Counter(_PREFIX + name, text, labels, registry=None), name, text, labels)

    def _gauge(self, name: str, text: str, /, **labels: _Values) -> Gauge:
        return self._add(Gauge(_PREFIX + name, text, labels, registry=None), name, text, labels)

    def _histogram(
        self, name: str, text: str, buckets: tuple[float, ...], /, **labels: _Values
    ) -> Histogram:
        metric = Histogram(_PREFIX + name, text, labels, registry=None, buckets=buckets)
        return self._add(metric, name, text, labels)

    def _add[Metric: (Counter, Gauge, Histogram)](
        self, metric: Metric, name: str, text: str, labels: Mapping[str, _Values]
    ) -> Metric:
        self._registry.register(metric)
        self.declarations.append(Declaration(metric, _PREFIX + name, text, labels))
        if labels:
            for values in product(*labels.values()):
                metric.labels(*values)
        return metric

    def expect_origin(self, cluster: str) -> None:
        """Start an origin's series at 0, unless they exist."""
        self._expect("origin", cluster)

    def expect_peer(self, cluster: str) -> None:
        """Start a peer's series at 0, unless they exist."""
        self._expect("peer", cluster)
        self._expect("cluster", cluster)

    def _expect(self, label: str, value: str) -> None:
        for declared in self.declarations:
            if label in declared.labels:
                for values in product(*{**declared.labels, label: (value,)}.values()):
                    declared.metric.labels(*values)

    def forget(self, cluster: str) -> None:
        """Remove the series of a cluster that left the clusterset."""
        for declared in self.declarations:
            for label in {"origin", "peer", "cluster"}.intersection(declared.labels):
                declared.metric.remove_by_labels({label: cluster})

    def set_total(self, series: Counter | Gauge, total: float) -> None:
        """Advance a series to a running total kept elsewhere. A lower total counts as a reset."""
        previous = self._totals.get(series, 0)
        series.inc(total - previous if total >= previous else total)
        self._totals[series] = total

    def exposition(self) -> bytes:
        """Render all metrics in the Prometheus text format."""
        return generate_latest(self._registry)


class Metrics(Registry):
    """The metrics of one agent. Keyword arguments declare labels and their initial values."""

    def __init__(self, cluster: str, peers: Iterable[str] = ()) -> None:  # noqa: PLR0915 - a list
        super().__init__()

        # Replication
        self.changes = self._counter(
            "changes_total", "Elements added, updated or removed in this replica.", origin=()
        )
        self.digest_mismatch = self._counter(
            "digest_mismatch_total",
            "Updates rejected because their count or digest differed from the signed head.",
        )
        self.equivocations = self._counter(
            "equivocations_total",
            "Conflicting signed states received for the same version.",
            origin=(),
        )
        self.elements = self._gauge("elements", "Live endpoints stored in this replica.", origin=())
        self.tombstones = self._gauge(
            "tombstones", "Deletion records retained for lagging replicas.", origin=()
        )
        self.addresses_hidden = self._gauge(
            "addresses_hidden",
            "Endpoints ignored because their address is reserved or outside the allowed CIDRs.",
            origin=(),
        )
        self.origin_staleness_seconds = self._gauge(
            "origin_staleness_seconds",
            "Time since the origin's last heartbeat.",
            origin=(),
        )
        self.head_age_seconds = self._gauge(
            "head_age_seconds", "Age of the origin's latest signed head.", origin=()
        )
        self.epoch = self._gauge("epoch", "Highest epoch of the local origin known to this agent.")
        self.convergence_seconds = self._histogram(
            "convergence_seconds",
            "Replication latency of the oldest change in each commit, corrected for clock offset.",
            _WIDE,
            origin=(),
        )
        self.propagation_seconds = self._histogram(
            "propagation_seconds",
            "Latency of publishing a local change or writing a remote one.",
            _WIDE,
            stage=("publish", "write"),
        )
        self.journal_commit_seconds = self._histogram(
            "journal_commit_seconds",
            "Duration of a journal transaction.",
            _FAST,
            store=("own", "remote"),
        )

        # Peers
        self.connections_shed = self._counter(
            "connections_shed_total", "Connections closed before the TLS handshake under high load."
        )
        self.session_bytes = self._counter(
            "session_bytes_total",
            "Bytes transferred over peer connections.",
            peer=(),
            direction=("received", "sent"),
        )
        self.peer_connected = self._gauge(
            "peer_connected",
            "1 if the peer is connected, or 0 if the agent needs a link to it.",
            peer=(),
        )
        self.peer_rtt_seconds = self._gauge(
            "peer_rtt_seconds", "Minimum round-trip time of recent heartbeats.", peer=()
        )
        self.peer_held_back_seconds = self._gauge(
            "peer_held_back_seconds",
            "Total time the peer was throttled for exceeding its share of processing time.",
            peer=(),
        )
        self.clock_offset_seconds = self._gauge(
            "clock_offset_seconds", "Remote wall clock minus the local wall clock.", cluster=()
        )

        # Export
        self.encode_suspect_loop = self._counter(
            "encode_suspect_loop_total",
            "Exported endpoints that another cluster also exports: a possible replication loop.",
        )
        self.skipped = self._gauge(
            "skipped",
            "Source objects and endpoints currently excluded from replication.",
            reason=(),
        )
        self.watch_last_event_age_seconds = self._gauge(
            "watch_last_event_age_seconds", "Time since the last watch event.", resource=()
        )
        self.watch_outdated_seconds = self._gauge(
            "watch_outdated_seconds",
            "Time since the objects of a failing watch were known to be current; otherwise 0.",
            resource=(),
        )

        # Import
        self.materialize_writes = self._counter(
            "materialize_writes_total",
            "Successful writes to the target.",
            operation=("create", "delete", "update"),
        )
        self.materialize_errors = self._counter(
            "materialize_errors_total",
            "Failed writes by error code; api_busy is HTTP 429 or 5xx, event is any failed Event, "
            "and reverted omits writes of a status.",
            reason=(
                *("api_busy", "api_forbidden", "api_unauthorized", "api_unreachable", "conflict"),
                *("event", "internal", "name_taken", "reverted", "timeout"),
                *("write_denied", "write_refused"),
            ),
        )
        self.materialize_conflicts = self._counter(
            "materialize_conflicts_total", "Writes that another controller or user reverted."
        )
        self.writes_blocked = self._gauge(
            "writes_blocked",
            "Services whose writes fail or keep being reverted. A failed write that becomes "
            "unnecessary counts for three minutes, or until another one of its service succeeds.",
        )
        self.imports_waiting = self._gauge(
            "imports_waiting", "Services whose import is blocked.", reason=("namespace",)
        )
        self.routed_services = self._gauge(
            "routed_services",
            "Services by worst routing outcome; fault covers failed probes, loss and staleness. "
            "Routes that are neither written nor requested by a client do not count.",
            outcome=("failover", "last_resort", "no_endpoints", "normal"),
            fault=("false", "true"),
        )
        self.service_state = self._gauge(
            "service_state",
            "1 for each service whose clients fail or are at risk; the state is unserved, "
            "last_resort, unverified, not_ready, several_writers, unproven or no_backup. "
            "Beyond the first 1,000 of a state, the name `others` has their number.",
            clusterset=(),
            local_cluster=(),
            state=(),
            name=(),
        )
        self.service_route = self._gauge(
            "service_route",
            "1 for each service that routed_services counts with the outcome failover, last_resort "
            "or no_endpoints. Beyond the first 1,000 of an outcome and fault, the name `others` "
            "has their number.",
            clusterset=(),
            local_cluster=(),
            outcome=(),
            fault=(),
            name=(),
        )
        self.services_with_warnings = self._gauge(
            "services_with_warnings", "Services with a warning, such as an invalid routing policy."
        )
        self.withdrawals_held = self._gauge(
            "withdrawals_held", "Deferred mass withdrawals, counted per Service and cluster."
        )
        self.shadow_services = self._gauge(
            "shadow_services",
            "Services compared with existing EndpointSlices in shadow mode.",
            verdict=(),
        )
        self.shadow_delay_seconds = self._histogram(
            "shadow_delay_seconds",
            "Time by which one side of a shadow comparison lags behind the other.",
            _WIDE,
            side=(),
        )

        # Probes and checkpoint
        self.probes = self._counter(
            "probes_total",
            "Reachability probes by result.",
            cluster=(),
            result=("accepted", "local_error", "no_route", "refused", "timeout"),
        )
        self.probe_rtt_seconds = self._gauge(
            "probe_rtt_seconds", "Minimum recent connect time to a reachable cluster.", cluster=()
        )
        self.probe_loss_ratio = self._gauge(
            "probe_loss_ratio",
            "Share of probes that time out, over endpoints that answer at other times.",
            cluster=(),
        )
        self.leader_node_impaired = self._gauge(
            "leader_node_impaired", "1 if the leader keeps missing pods that its standby reaches."
        )
        self.leader_probes_alone = self._gauge(
            "leader_probes_alone",
            "1 if no standby has been connected for two minutes, or only one on the leader's node "
            "although the cluster has others.",
        )
        self.internal_errors = self._gauge(
            "internal_errors",
            "1 for each task or service that fails because of a bug. "
            "Beyond the first 20, the subject `others` has their number.",
            subject=(),
        )
        self.probes_discarded = self._gauge(
            "probes_discarded", "1 if the leader keeps stalling, and so discards failed probes."
        )
        self.probes_not_sent = self._gauge(
            "probes_not_sent", "1 if the leader's probes keep failing with local errors."
        )
        self.probe_visit_seconds = self._gauge(
            "probe_visit_seconds",
            "Time in which probes visit every endpoint in use; 0 if none is probed. "
            "It grows once probes.max_rate is reached.",
        )
        self.data_path_state = self._gauge(
            "data_path_state",
            "1 for the current probe verdict on a remote cluster, otherwise 0.",
            cluster=(),
            state=("reachable", "unreachable", "unverified"),
        )
        self.zone_unreachable = self._gauge(
            "zone_unreachable",
            "1 if a local or remote zone fails probes that another zone accepts, otherwise 0. "
            "Covers up to 16 zones per cluster that have accepted a probe.",
            cluster=(),
            zone=(),
        )
        self.unreachable_nodes = self._gauge(
            "unreachable_nodes",
            "Nodes of a local or remote cluster that fail probes while other nodes accept them.",
            cluster=(),
        )
        self.checkpoint_failing = self._gauge(
            "checkpoint_failing", "1 if the checkpoint cannot be read or written."
        )
        self.nodes_not_covered = self._gauge(
            "nodes_not_covered",
            "Nodes without a working node agent, unless the cluster's data plane is unsupported.",
        )

        # Certificates
        self.tls_reload_errors = self._counter(
            "tls_reload_errors_total", "Failed TLS certificate reloads."
        )
        self.cert_expiry_seconds = self._gauge(
            "cert_expiry_seconds",
            "Time until the agent's certificate or one of its CAs expires; negative once expired.",
        )
        self.cert_ends_soon = self._gauge(
            "cert_ends_soon",
            "1 if the agent's certificate or one of its CAs is overdue for renewal.",
        )
        self.cert_renewal_due = self._gauge(
            "cert_renewal_due",
            "1 if the agent's certificate or one of its CAs has less than 30 days "
            "and less than a tenth of its lifetime left.",
        )
        self.decisions_ending = self._gauge(
            "decisions_ending",
            "Operator decisions whose signing certificate expires within 30 days.",
        )

        # Process
        self.queue_depth = self._gauge(
            "queue_depth", "Services waiting in the work queue.", queue=_QUEUES
        )
        self.reconcile_seconds = self._histogram(
            "reconcile_seconds", "Time to reconcile one Service.", _FAST, queue=_QUEUES
        )
        self._write_histograms = (
            self.reconcile_seconds.labels("import"),
            self.propagation_seconds.labels("write"),
        )
        self.event_loop_lag_seconds = self._gauge(
            "event_loop_lag_seconds", "Latest scheduling delay of the event loop."
        )
        self.tasks = self._gauge("tasks", "Unfinished asyncio tasks.")
        self.load_score = self._gauge(
            "load_score", "Load from 0 to 100: 0.6 x CPU + 0.4 x queue depth."
        )
        self.ready = self._gauge("ready", "1 if /readyz returns 200, otherwise 0.")
        self.leading = self._gauge("leading", "1 on the leader, 0 on a standby.")
        self.cluster_info = self._gauge(
            "cluster_info",
            "Always 1; the labels name the agent's own cluster.",
            clusterset=(),
            local_cluster=(),
        )
        self.build_info = self._gauge(
            "build_info", "Always 1; the label gives the agent's version.", version=()
        )

        self._counts = {count: self._declare_count(count) for count in Count}
        self.build_info.labels(version=__version__).set(1)
        self.expect_origin(cluster)
        for peer in peers:
            self.expect_origin(peer)
            self.expect_peer(peer)

    def _declare_count(self, count: Count) -> Counter | Gauge:
        # A Counter would rename source_file_errors by appending "_total".
        declare = self._counter if count.metric.endswith("_total") else self._gauge
        labels = {"reason": count.reasons} if count.reasons else {}
        return declare(count.metric, count.description, **labels)

    def set_cluster_totals(self, *reports: Mapping[Series, int]) -> None:
        """Expose the sum of the source's and the target's counters."""
        totals = Totals[Series]()
        for report in reports:
            totals.update(report)
        for (count, reason), total in totals.items():
            metric = self._counts[count]
            self.set_total(metric if reason is None else metric.labels(reason), total)

    def observe_convergence(self, origin: str, seconds: float) -> None:
        """Record replication latency. Clock error can make it negative, which counts as 0."""
        self.convergence_seconds.labels(origin).observe(max(0.0, seconds))

    def observe_batch(self, commit: float, waited: float) -> None:
        """Record a local batch's commit duration and its latency until publication."""
        self.journal_commit_seconds.labels("own").observe(commit)
        self.propagation_seconds.labels("publish").observe(max(0.0, waited))

    def observe_write(self, seconds: float) -> None:
        """Record the duration of an import reconcile, including its writes."""
        for histogram in self._write_histograms:
            histogram.observe(seconds)

    def observe_shadow(self, side: str, seconds: float) -> None:
        """Record how far one side of a shadow comparison lagged."""
        self.shadow_delay_seconds.labels(side).observe(max(0.0, seconds))
