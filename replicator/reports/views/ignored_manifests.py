"""Finds valid manifests that lack their effect because the source is a directory.

``config check``, ``doctor`` and ``explain`` all show these warnings.
"""

from collections.abc import Iterator

from clusters.base import Cluster
from clusters.folder.cluster import DirectoryCluster
from clusters.model import ServiceKey
from clusters.names import IMPORT_KIND
from clusters.policy import CLOSE_AFTER, HEALTH_SERVICE
from clusters.reading.catalog import ServiceCatalog
from clusters.reading.opt_in import GLOBAL_ANNOTATION
from clusters.runtime.problem import Problem
from replicator.config import Config
from replicator.units import listed

_MAKE_GLOBAL = f'annotate the Service with {GLOBAL_ANNOTATION}: "true"'


class IgnoredManifests:
    """Keeps a running agent's warnings. A service is checked again only after it has changed."""

    def __init__(self, config: Config, source: Cluster) -> None:
        self._config = config
        self._source = source
        self._problems: dict[ServiceKey, list[Problem]] = {}

    def problems(self) -> list[Problem]:
        """Return the current warnings of all services."""
        if isinstance(self._source, DirectoryCluster):
            for key in self._source.take_changed():
                self._problems.pop(key, None)
                if problems := manifest_problems(self._config, self._source, key):
                    self._problems[key] = problems
        return [problem for key in sorted(self._problems) for problem in self._problems[key]]


def manifest_problems(config: Config, source: Cluster, key: ServiceKey) -> list[Problem]:
    """Return one service's warnings, if the source is a directory."""
    if isinstance(source, DirectoryCluster) and (catalog := source.source_catalog):
        return list(ignored_objects(config, catalog, key))
    return []


def ignored_objects(config: Config, source: ServiceCatalog, key: ServiceKey) -> Iterator[Problem]:
    """Report what has no effect among one service's objects in a source directory."""
    if hidden := source.superseded_addresses(key):
        yield Problem(
            "endpoints_ignored",
            f"Endpoints {key} is ignored with its addresses {listed(hidden)}, because the service "
            "has an EndpointSlice and its objects were copied from Kubernetes",
            "list all addresses in EndpointSlices, and delete the Endpoints object",
            services=(str(key),),
        )
    for what, cure in _needing_api_server(config, source, key):
        message = f"{key}: {what} without an API server"
        yield Problem("needs_api_server", message, cure, services=(str(key),))


def _needing_api_server(
    config: Config, source: ServiceCatalog, key: ServiceKey
) -> Iterator[tuple[str, str]]:
    service = source.local(key).global_service
    if source.has(IMPORT_KIND, key):
        cure = "delete it, and put its policy annotations on the Service"
        yield "the ServiceImport and its policy have no effect", cure
    if service is None:
        if config.target.mode == "mcs" and source.has("ServiceExport", key):
            cure = f"if local clients need its target files, {_MAKE_GLOBAL}"
            yield "the ServiceExport creates no ServiceImport here", cure
        return
    for name in (HEALTH_SERVICE, CLOSE_AFTER):
        if name in service.annotations:
            yield f"{name} has no effect", "remove the annotation"


def keys_of(source: ServiceCatalog) -> list[ServiceKey]:
    """Return the services of a source directory, including those with only a ServiceImport."""
    return sorted(source.services() | source.named(IMPORT_KIND))
