"""Describes the attempts to export a Service, or to make it global, that had no effect.

``doctor`` and ``explain`` both show these problems, from whichever cluster they run in.
"""

from collections.abc import Iterator

from clusters.model import ExportValidity, LocalService, ServiceKey
from clusters.reading.opt_in import BAD_ANNOTATION, IGNORED_EXPORT, IGNORED_POLICY
from clusters.runtime.fairness import in_turns
from clusters.runtime.problem import Code, Problem
from replicator.agent.local_cluster import LocalCluster
from replicator.reports.views.similar_names import similar
from replicator.units import listed

_DESCRIBED = 5
"""The services that a status describes. Its summary names the others."""
_COMPARED = 5
"""The ServiceExports that an explanation compares with the name of its service."""
REASONS = {BAD_ANNOTATION, IGNORED_EXPORT}
"""The reasons of the skipped objects that are failed opt-ins."""
_CODES: dict[str, Code] = {
    BAD_ANNOTATION: "annotation_ignored",
    IGNORED_EXPORT: "export_ignored",
    IGNORED_POLICY: "policy_ignored",
}


class FailedOptIns:
    """Reads the local cluster's failed opt-ins."""

    def __init__(self, local: LocalCluster) -> None:
        self._source = local.source
        self._exporter = local.exporter

    def problems(self) -> Iterator[Problem]:
        """Describe the first services, and name the rest."""
        services = in_turns(self._services(), lambda service: service.key.namespace)
        for service in services[:_DESCRIBED]:
            yield from self.of(service)
        if names := [str(service.key) for service in services[_DESCRIBED:]]:
            message = f"more opt-ins have no effect: {listed(names)}"
            cure = "`replicator explain NAMESPACE/SERVICE` gives the cause for each"
            yield Problem("annotation_ignored", message, cure, count=len(names))

    def about(self, key: ServiceKey) -> Iterator[Problem]:
        """Yield a service's problems, and those of a ServiceExport that may be meant for it."""
        service = self._source.local(key)
        yield from self.of(service)
        if _is_unexported(service):
            orphans = {
                local.key: local
                for local in self._services()
                if local.export_validity is ExportValidity.NO_SERVICE
            }
            for orphan in similar(key, orphans)[:_COMPARED]:
                yield from self.of(orphans[orphan]) if self._meant(orphan) == key else ()

    def of(self, service: LocalService) -> Iterator[Problem]:
        """Yield the problems of one service."""
        for item in service.skipped:
            if item.reason not in _CODES:
                continue
            message, _, cure = f"{item.object}: {item.detail}".rpartition("; ")
            is_missing = service.export_validity is ExportValidity.NO_SERVICE
            if is_missing and (meant := self._meant(service.key)):
                cure += f" (did you mean {meant}?)"
            yield Problem(_CODES[item.reason], message, cure, services=(str(service.key),))

    def _services(self) -> list[LocalService]:
        services = self._exporter.with_skipped()
        return [
            service
            for service in services
            if any(item.reason in _CODES for item in service.skipped)
        ]

    def _meant(self, key: ServiceKey) -> ServiceKey | None:
        """Return the unexported Service that a ServiceExport without a Service resembles."""
        alike = similar(key, self._source.services())
        return next((other for other in alike if _is_unexported(self._source.local(other))), None)


def _is_unexported(service: LocalService) -> bool:
    is_valid = service.export_validity is ExportValidity.VALID
    return is_valid and service.export is None and not service.opts_out
