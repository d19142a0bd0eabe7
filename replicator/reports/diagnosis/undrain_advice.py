"""Advice on drains and weights, which must not send clients to a cluster that may be down."""

from collections.abc import Set as AbstractSet
from dataclasses import replace

from replicator.reports.diagnosis.codes import Trait
from replicator.reports.diagnosis.finding import Finding, Symptom
from replicator.reports.diagnosis.steps import Step

RESTORE_FIRST = "{} may be down; restore it, or repeat the drain without --last"
SWITCH_OVER = "it has the single writer, so switch the database over to another cluster first"
LEAVE_LAST_RESORT = "start or promote a pod elsewhere, as its clients would fail with drain --last"


def without_undrain(finding: Finding, down: AbstractSet[str | None]) -> Finding:
    """Replace a finding's command if it would send clients back to a cluster in ``down``."""
    if not isinstance(finding, Symptom):
        return finding
    if finding.has(Trait.RESTRICTION) and finding.about in down:
        caution = f"{finding.about} may be down, so check its pods before you end this"
        return replace(finding, cure="; ".join(filter(None, (finding.facts.detail, caution))))
    if not (trace := finding.facts.trace):
        return finding
    if trace.step != Step.DRAINED or not (
        names := [cluster for cluster in trace.clusters if cluster in down]
    ):
        return finding
    trace = trace._replace(cure=RESTORE_FIRST.format(names[0]))
    return replace(finding, cure=trace.cure, facts=finding.facts._replace(trace=trace))
