"""Builds the status of a routing harness's region."""

from types import SimpleNamespace

from replicator.reports.diagnosis.findings import with_findings
from replicator.reports.views.routing_report import RoutingReport


def status_of(region):
    region.settle()
    report = RoutingReport(region.planner, SimpleNamespace(holding={}), region.clock)
    return with_findings({"routing": report.status()})
