"""Finds the warnings that follow from routes and probes, in every target mode."""

from __future__ import annotations

from collections.abc import Iterator

from clusters.model import Remark, ServiceKey
from clusters.policy import PROBE
from replicator.controllers.router import Router
from replicator.controllers.single_writers import SEVERAL_WRITERS


def route_warnings(router: Router) -> Iterator[tuple[ServiceKey, Remark]]:
    """Yield each service with several writers, or with pods that refuse in one cluster."""
    for key, summaries in router.summaries.items():
        for summary in summaries.values():
            if summary.writer is not None and summary.writer.conflict:
                yield key, Remark(SEVERAL_WRITERS, summary.writer.conflict)
    for cluster, path in router.paths.items():
        yield from ((key, refusal(cluster)) for key in path.refusing)


def refusal(cluster: str) -> Remark:
    """Explain why clients avoid a cluster in which a service has never accepted a probe."""
    return Remark(
        "PodsRefuse",
        f"Clients avoid {cluster}, where the pods have refused every probe although they accept in "
        f"another cluster. Check the Service's targetPort in {cluster}, and the port and address "
        f'on which the pods listen. If a policy rejects only the agent, set {PROBE}: "false".',
    )
