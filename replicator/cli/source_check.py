"""The warnings of ``config check`` about a source directory."""

import os
from collections.abc import Iterator
from pathlib import Path

from clusters.errors import ClusterUnavailableError
from clusters.folder.identity import UID_FILE, read_uid
from clusters.folder.manifest_file import read_manifests
from clusters.folder.walk import IGNORED_CURE, walk_below
from clusters.model import LocalService, Remark
from clusters.policy import GLOBAL_DEFAULT, IMPORT_DEFAULT, read_policy
from clusters.reading.catalog import ServiceCatalog
from clusters.reading.medium import Medium
from clusters.reading.opt_in import BAD_ANNOTATION, IGNORED_EXPORT, IGNORED_POLICY
from replicator.agent.storage.journal import OWN_FILE, peek
from replicator.config import Config
from replicator.failover.routing.applicability import applicable_policy
from replicator.failover.routing.model import Output
from replicator.reports.views.ignored_manifests import ignored_objects, keys_of


def source_warnings(config: Config, directory: Path) -> Iterator[str]:
    """Yield each warning with its fix. The manifests must be valid."""
    yield from _identity_warnings(config, directory)
    walk = walk_below(directory)
    yield from (f"{message}; {IGNORED_CURE}" for message in sorted(walk.ignored))
    catalog = ServiceCatalog(
        cluster=config.cluster,
        export=config.source.export,
        namespaces=config.source.namespaces,
        medium=Medium.DIRECTORY,
    )
    for path in sorted(walk.found):
        for _, located in read_manifests(path).objects:
            catalog.upsert(located.manifest)
    for key in keys_of(catalog):
        service = catalog.local(key)
        yield from map(str, ignored_objects(config, catalog, key))
        for item in service.skipped:
            if item.reason in {BAD_ANNOTATION, IGNORED_EXPORT, IGNORED_POLICY}:
                yield f"{item.object}: {item.detail}"
        if service.global_service is None:
            _, warnings = read_policy(service.policy, IMPORT_DEFAULT)
            yield from (f"{key}: {warning.message}" for warning in warnings)
        elif config.target.mode == "mcs":
            yield from (f"{key}: {warning.message}" for warning in _policy_warnings(service))


def _policy_warnings(service: LocalService) -> Iterator[Remark]:
    if service.global_service is not None:
        yield from service.global_service.remarks
        policy, invalid = read_policy(service.global_service.annotations, GLOBAL_DEFAULT)
        _, overridden = applicable_policy(policy, service, Output.GLOBAL, headless=False)
        yield from (*invalid, *overridden)


def _identity_warnings(config: Config, directory: Path) -> Iterator[str]:
    """Warn if the agent would start with another UID than the one that its peers have pinned."""
    stored = (peek(config.state, "uid") or b"").decode(errors="replace")
    path = directory / UID_FILE
    restore = f"write {stored} into {path}" if stored else f"restore {path}"
    target = None if config.target.mode == "shadow" else config.target_directory
    try:
        uid = read_uid([directory] if target is None else [directory, target])
    except ClusterUnavailableError as error:
        yield f"{error.message}; {restore if stored else error.cure}"
        return
    effect = f"so peers will reject this cluster after a restart; {restore}, or readmit the cluster"
    if uid is None and os.path.lexists(config.state / OWN_FILE):
        yield f"{config.state} has a journal, but {UID_FILE} is missing, {effect}"
    elif stored and uid != stored:
        yield f"{UID_FILE} has changed since the agent last ran, {effect}"
