"""Builds the status of a routing harness's region."""

from types import SimpleNamespace

from replicator.agent.views.routing_report import RoutingReport
from replicator.diagnosis.findings import with_findings


def status_of(region):
    region.settle()
    report = RoutingReport(region.planner, SimpleNamespace(holding={}), region.clock)
    return with_findings({"routing": report.status()})
