"""Describes the attempts to export a Service, or to make it global, that had no effect.

``doctor`` and ``explain`` both show these problems, from whichever cluster they run in.
"""

from bisect import bisect
from collections.abc import Callable, Collection, Iterator
from difflib import get_close_matches
from operator import itemgetter

from clusters.model import ExportValidity, LocalService, ServiceKey
from clusters.reading.opt_in import BAD_ANNOTATION, IGNORED_EXPORT, IGNORED_POLICY
from clusters.runtime.fairness import in_turns
from clusters.runtime.problem import Code, Problem
from replicator.agent.local_cluster import LocalCluster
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
_NEIGHBORS = 4
_MOST_SIMILAR = 4 * _NEIGHBORS
_SIMILARITY_CUTOFF = 0.75
_BACKWARDS = itemgetter(slice(None, None, -1))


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
            for orphan in _similar(key, orphans)[:_COMPARED]:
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
        alike = _similar(key, self._source.services())
        return next((other for other in alike if _is_unexported(self._source.local(other))), None)


def _is_unexported(service: LocalService) -> bool:
    is_valid = service.export_validity is ExportValidity.VALID
    return is_valid and service.export is None and not service.opts_out


def _similar(key: ServiceKey, known: Collection[ServiceKey]) -> list[ServiceKey]:
    """Return namesakes in other namespaces, then similar names in the same one, the best first.

    This runs on the event loop, where comparing a name with thousands of others would stall probes.
    """
    namespace, name = key.namespace, key.name
    namesakes = sorted(
        [other for other in known if other.name == name and other.namespace != namespace]
    )
    names = [other.name for other in known if other.namespace == namespace and other.name != name]
    parts = sorted([other_name for other_name in names if other_name in name or name in other_name])
    if len(names) > _MOST_SIMILAR:  # A typo leaves the start or the end of a name intact.
        names = [*{*_neighbors(name, names, str), *_neighbors(name, names, _BACKWARDS)}]
    close = (
        get_close_matches(name, names, _MOST_SIMILAR, _SIMILARITY_CUTOFF)
        + sorted(parts, key=len)[:_MOST_SIMILAR]
    )
    return namesakes[:_MOST_SIMILAR] + [
        ServiceKey(namespace, other_name) for other_name in dict.fromkeys(close)
    ]


def _neighbors(name: str, names: list[str], order: Callable[[str], str]) -> list[str]:
    ordered = sorted(names, key=order)
    place = bisect(ordered, order(name), key=order)
    return ordered[max(0, place - _NEIGHBORS) : place + _NEIGHBORS]
