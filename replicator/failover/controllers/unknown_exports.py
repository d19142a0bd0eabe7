"""Finds the services that may be exported, while a new agent cannot list the ServiceExports.

Publishing the cluster without such a service would withdraw its endpoints from every peer. A
local ServiceImport is the evidence of an export. If those cannot be listed either, only the agent's
own imports leave objects behind, so a journal must name the exports beside another controller's.
"""

from clusters.base import Cluster
from clusters.model import ExportValidity, ServiceKey
from clusters.names import is_of_global_service
from clusters.runtime.clock import Clock
from clusters.settings import NamespaceFilter

_POLL_SECONDS = 1.0


class UnknownExports:
    """Reads the cluster whose ServiceExports select the services to export."""

    def __init__(self, source: Cluster, clock: Clock, imported: NamespaceFilter | None) -> None:
        """``imported`` has the namespaces in which an export leaves evidence; None for none."""
        self._source = source
        self._clock = clock
        self._imported = imported

    @property
    def pending(self) -> bool:
        """Whether the agent has started without the ServiceExports."""
        return "serviceexports" in self._source.health().overdue

    async def resolved(self) -> None:
        """Wait until the ServiceExports are no longer :attr:`pending`."""
        while self.pending:
            await self._clock.sleep(_POLL_SECONDS)

    def candidates(self, *, has_journal: bool) -> set[ServiceKey]:
        """Return the Services that may have one of the pending ServiceExports."""
        if not self.pending:
            return set()
        has_evidence = any(
            resource.served if resource.synced else has_journal
            for resource in self._source.health().resources
            if resource.name == "serviceimports"
        )
        return {
            key
            for key in self._source.services()
            if not has_evidence or self._may_have_import(key)
            if self._source.local(key).export_validity is not ExportValidity.NO_SERVICE
        }

    def _may_have_import(self, key: ServiceKey) -> bool:
        if self._imported is None or not self._imported.admits_service(key):
            return True
        return not all(map(is_of_global_service, self._source.owned(key)))
