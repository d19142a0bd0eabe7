"""Generates the metric tables from the agent's registry and the chart's alert rules."""

import re

import yaml

from deploy.reference.markdown import ROOT, code, table
from replicator.dataplane.node_agent.metrics import NodeMetrics
from replicator.metrics import Declaration, Metrics


def _row(metric: Declaration, alerts: dict[str, str]) -> tuple[str, str, str]:
    labels = (
        code(label) + (f" ({', '.join(values)})" if values else "")
        for label, values in metric.labels.items()
    )
    sample = re.compile(rf"\b{metric.name}(_bucket|_count|_sum)?\b")
    links = (
        f"Alert: [{alert}](../operations/runbooks.md#{alert.lower()})."
        for alert, expression in alerts.items()
        if sample.search(expression)
    )
    return code(metric.name), ", ".join(labels), " ".join((metric.description, *links))


def tables() -> str:
    """Render one table per metric type."""
    rules = yaml.safe_load((ROOT / "deploy/chart/files/alerts.yaml").read_text("utf-8"))
    alerts: dict[str, str] = {}
    for rule in (rule for group in rules["groups"] for rule in group["rules"]):
        alerts[rule["alert"]] = f"{alerts.get(rule['alert'], '')} {rule['expr']}"
    kinds: dict[str, list[tuple[str, str, str]]] = {}
    for metric in (*Metrics("local").declarations, *NodeMetrics().declarations):
        kinds.setdefault(type(metric.metric).__name__, []).append(_row(metric, alerts))
    headings = "Metric", "Labels", "Description"
    parts = [f"## {kind}s\n\n{table(headings, kinds[kind])}" for kind in sorted(kinds)]
    return "\n".join(parts)
