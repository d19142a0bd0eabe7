"""The node agent's Prometheus metrics."""

from replicator.metrics import Registry


class NodeMetrics(Registry):
    """The metrics of one node agent."""

    REASONS = (
        "backend_answers",
        "kube_proxy_behind",
        "endpoint_in_use",
        "api_unreachable",
        "test_incomplete",
        "clients_return",
        "internal_error",
    )

    def __init__(self) -> None:
        super().__init__()
        self.covered = self._gauge(
            "node_covered", "1 if the node agent can close connections on its node."
        )
        self.closed = self._counter(
            "node_connections_closed_total",
            "Connections that the node agent closed.",
            cause=("outage", "planned"),
        )
        self.kept = self._gauge(
            "node_connections_kept",
            "Connections that the node agent was told to close but left open.",
            reason=self.REASONS,
        )
        self.errors = self._counter("node_errors_total", "Closings that failed on the node.")
