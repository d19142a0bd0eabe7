"""Warns about input that has no effect: unmatched settings, files, annotations and addresses."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import islice

import structlog

from clusters.addresses import opt_in_range
from clusters.folder.cluster import DirectoryCluster
from clusters.folder.walk import IGNORED_CURE
from clusters.runtime.clock import Clock
from clusters.runtime.fairness import in_turns
from clusters.runtime.problem import Problem
from replicator.config.edits import unapplied_edits
from replicator.config.references import unmatched_settings
from replicator.gossip.origins.elements import may_be_visible, place_of
from replicator.gossip.protocol.revocation import OPERATOR_PREFIX
from replicator.reports.views.failed_opt_ins import FailedOptIns
from replicator.reports.views.ignored_manifests import IgnoredManifests
from replicator.reports.views.view import Components, View
from replicator.units import listed

_INTERVAL_SECONDS = 5.0
_EXAMPLES = 5
_FORBIDDEN_CURE = (
    "use valid addresses that other clusters can reach; "
    "loopback, link-local, multicast and metadata addresses are never replicated"
)
_log = structlog.get_logger()


class IgnoredInputs(View):
    """Collects one agent's warnings for ``status``, ``doctor`` and the log."""

    def __init__(self, parts: Components) -> None:
        super().__init__(parts)
        self.manifests = IgnoredManifests(self.config, self.local.source)

    def problems(self) -> list[Problem]:
        """Return the current warnings."""
        inputs = [*self._settings(), *self._files(), *FailedOptIns(self.local).problems()]
        inputs += self.manifests.problems()
        return [*inputs, *self._not_exported(), *self._not_imported()]

    async def log(self, clock: Clock) -> None:
        """Log each warning when it appears, until cancelled."""
        logged: set[str] = set()
        while True:
            await clock.sleep(_INTERVAL_SECONDS)  # First, so that peers have time to connect.
            current = {problem.message: problem for problem in self.problems()}
            for message, problem in current.items():
                if message not in logged:
                    _log.warning(problem.code, problem=message, cure=problem.cure)
            logged = set(current)

    def _settings(self) -> Iterator[Problem]:
        decisions = self.replica.decisions
        refused = self.tls.refused
        seen = {*self.replica.remotes, *decisions.all_forgotten(), *refused.matched}
        seen.update(OPERATOR_PREFIX + decision.by for decision in decisions.table.values())
        tls = replace(self.config.tls, refused=refused.entries)
        reloaded = {"tls": tls, "probes": self.failover.settings.current}
        yield from unmatched_settings(self.config.model_copy(update=reloaded), seen)
        yield from unapplied_edits(self.config, self.failover.settings.latest)
        yield from self.imports.cilium.problems()
        for entry, key in refused.certificate_entries():
            yield Problem(
                "certificate_id_refused",
                f"tls.refused: {entry} revokes one certificate, not its key",
                f"replace it with the key ID {key}",
            )

    def _files(self) -> Iterator[Problem]:
        if isinstance(self.local.source, DirectoryCluster):
            for message in self.local.source.ignored_files():
                yield Problem("file_ignored", message, IGNORED_CURE)

    def _not_exported(self) -> Iterator[Problem]:
        skipped = [
            (service.key, item)
            for service in self.local.exporter.with_skipped()
            if service.export is not None
            for item in service.skipped
            if item.address is not None
        ]
        if skipped:
            shown = in_turns(skipped, lambda pair: pair[0].namespace)[:_EXAMPLES]
            names = [f"{item.address!a} of {key} ({item.reason})" for key, item in shown]
            examples = listed(names, total=len(skipped))
            yield Problem(
                "addresses_not_exported",
                f"{self.config.cluster} does not export {examples}",
                _FORBIDDEN_CURE,
            )

    def _not_imported(self) -> Iterator[Problem]:
        for cluster, remote in sorted(self.replica.remotes.items()):
            if not (rejected := remote.index.rejected_addresses):
                continue
            # Decoding every element would be slow, and an endpoint can lack its export.
            first = (place_of(element)[1] for element in islice(rejected, _EXAMPLES))
            omissions = (
                (key, address)
                for key in sorted({*filter(None, first), *remote.index.services()})
                for address in islice(remote.index.rejected(key), _EXAMPLES)
            )
            if places := in_turns(omissions, lambda place: place[0].namespace)[:_EXAMPLES]:
                names = sorted(f"{address!a} of {key}" for key, address in places)
                cures = sorted({_import_cure(cluster, address) for _, address in places})
                yield Problem(
                    "addresses_not_imported",
                    f"not imported from {cluster}: {listed(names, total=len(rejected))}",
                    "; ".join(cures),
                    clusters=(cluster,),
                )


def _import_cure(cluster: str, address: str) -> str:
    if network := opt_in_range(address):
        return f"to allow {network}, list it with the other pod CIDRs in networks.{cluster}"
    if may_be_visible(address):
        return f"if these are pods of {cluster}, add their CIDR to networks.{cluster}"
    return _FORBIDDEN_CURE
