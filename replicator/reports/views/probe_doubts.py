"""Says what probes hold against the clusters to which a prediction sends clients."""

from dataclasses import dataclass

from replicator.failover.routing.demands import ready_by_family
from replicator.failover.routing.doubts import Doubts
from replicator.failover.routing.model import Inputs, Route
from replicator.formats.impact import FamilyDoubt, ImpactRow
from replicator.formats.routing import FamilyState
from replicator.reports.views.unverified_families import UnverifiedFamilies

_FAILING = {FamilyState.NEVER_ACCEPTED, FamilyState.PORT_NEVER_ACCEPTED}


@dataclass(frozen=True, slots=True)
class ProbeDoubts:
    """The probe results at the time of one prediction."""

    doubts: Doubts
    families: UnverifiedFamilies | None

    def add_to(self, row: ImpactRow, inputs: Inputs, after: Route) -> None:
        """Add the failing probes and the unverified IP families of the route after a change."""
        # A service that is lost has no cluster afterwards, but its last resort explains the loss.
        for cluster in after.active:
            fails = self._fails_probes(cluster, after)
            states = self._unverified(cluster, inputs, after)
            if fails or not _FAILING.isdisjoint(states.values()):
                row.setdefault("failing_probes", []).append(cluster)
            for family, state in states.items():
                doubt = FamilyDoubt(
                    cluster=cluster, family=family, state=state.value, other_failures=fails
                )
                row.setdefault("unverified_families", []).append(doubt)

    def _fails_probes(self, cluster: str, after: Route) -> bool:
        if after.clusters[cluster].unreachable_nodes:
            return True
        if self.families and after.key in self.families.cannot_probe(cluster):
            return False
        return bool(self.doubts.about(cluster, after.key))

    def add_unfit_backups(self, row: ImpactRow, leaving: str, before: Route, after: Route) -> None:
        """Mark a row whose clients move to where probes say that they would do worse."""
        if self.doubts.never_accepted(leaving, after.key):
            return  # Probes that are blocked wherever clients go prove nothing.
        fit = self.doubts.fit(after.key, after.active, before.active)
        unfit = set(after.active) - fit
        # Beside a fit cluster, one that the clients use already makes nothing worse.
        if unfit.difference(before.active) or not fit:
            row["no_backup"] = True
            row["failing_probes"] = sorted(unfit.union(row.get("failing_probes", ())))

    def _unverified(self, cluster: str, inputs: Inputs, after: Route) -> dict[str, FamilyState]:
        """Leave out a family whose clients go elsewhere, as each has its own route."""
        states = self.families.of_service(cluster, after.key) if self.families else ()
        return {
            family: state
            for family, state in states
            if not inputs.families or family in inputs.families
            if family in ready_by_family(after.clusters[cluster].endpoints)
        }
