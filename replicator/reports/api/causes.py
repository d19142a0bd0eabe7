"""Serves ``GET /v1/causes``: asks the connected peers for their status, and groups the findings."""

import asyncio
import time

import orjson

from clusters.runtime.clock import give_way
from replicator.errors import ReplicatorError, UnreachableError
from replicator.reports.api.views import AgentViews
from replicator.reports.diagnosis.codes import Trait
from replicator.reports.diagnosis.coverage import Coverage, coverage_of
from replicator.reports.diagnosis.document import as_status
from replicator.reports.diagnosis.entries import Entry, entries_of
from replicator.reports.diagnosis.findings import with_findings
from replicator.reports.diagnosis.reports import (
    Diagnosis,
    cross_checked,
    diagnosis_of,
    examine,
    with_unasked,
)

_TIMEOUT_SECONDS = 2.0
"""The status page waits for the response, so one slow peer must not delay it for long."""


class Causes(Coverage):
    """The causes of findings. A cause can be missing or misplaced unless ``complete`` is true."""

    items: list[Entry]


async def causes(views: AgentViews) -> Causes:
    """List the causes of the findings of this agent and its connected peers, worst first."""
    status = views.status()
    await give_way()
    own = diagnosis_of(as_status(with_findings(status)))
    names = sorted(
        own.linked - {finding.about for finding in own.findings if finding.has(Trait.GONE)}
    )
    remote = await asyncio.gather(*(_ask(views, name) for name in names))
    reports = {status["agent"]["cluster"]: own, **dict(zip(names, remote, strict=True))}
    reports = dict(cross_checked(reports))
    # Unlike `doctor`, the page does not count a missing view as a fault.
    findings = examine(
        {name: report for name, report in reports.items() if isinstance(report, Diagnosis)}
    )
    reports = dict(with_unasked(reports, (row["cluster"] for row in status["clusters"])))
    return {"items": entries_of(reports, findings, time.time_ns()), **coverage_of(reports)}


async def _ask(views: AgentViews, cluster: str) -> Diagnosis | ReplicatorError:
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            _, body = await views.connections.ask(cluster, "status?")
        return diagnosis_of(orjson.loads(body))
    except ReplicatorError as error:
        return error
    except TimeoutError:
        message = f"{cluster} did not respond within {_TIMEOUT_SECONDS:.0f} s"
        return UnreachableError(message, cure="", code="silent")
    except LookupError, TypeError, ValueError, AttributeError, ArithmeticError:
        return UnreachableError(f"{cluster} sent no valid status", cure="", code="no_sense")
