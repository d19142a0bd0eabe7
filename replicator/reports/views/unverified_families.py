"""Finds the IP families that clients use, and in which remote services have never answered."""

from collections.abc import Collection, Iterator
from functools import cache

from clusters.addresses import IPV6
from clusters.model import ServiceKey
from clusters.multicluster.service_import import allocated_families
from replicator.failover.controllers.router import Router
from replicator.failover.probing.families import OTHER_FAMILY, Family
from replicator.failover.probing.prober import Prober
from replicator.failover.probing.result import Result
from replicator.failover.probing.source_address import CanSend
from replicator.failover.probing.table import Table
from replicator.failover.routing.model import Reachability
from replicator.formats.routing import FamilyState


class UnverifiedFamilies:
    """Reads the probe results at one instant. Create one for each response."""

    def __init__(self, prober: Prober, router: Router, can_send: CanSend) -> None:
        self.prober = prober
        self._monitors = prober.monitors
        self._router = router
        self._can_send = can_send
        self._agent_has = cache(self._find_whether_agent_has)
        self._clients_have = cache(self._find_whether_clients_have)
        self.of_cluster = cache(self._group_services)
        """Returns the services of a remote cluster, by IP family and state."""

    def of_service(self, cluster: str, key: ServiceKey) -> Iterator[tuple[str, FamilyState]]:
        """Yield a service's unverified families, even those with too few probes for a warning."""
        table = self._table(cluster)
        if table is None or (service := table.services.get(key)) is None:
            return
        states = dict(group for group, keys in self.of_cluster(cluster).items() if key in keys)
        for name, family in table.families.items():
            if name in states:
                yield name, states[name]
            elif family.is_in_doubt(service) and self._clients_have(name):
                is_unchecked = self._agent_has(name) is False
                yield name, FamilyState.UNCHECKED if is_unchecked else FamilyState.UNDECIDED

    def cannot_probe(self, cluster: str) -> Collection[ServiceKey]:
        """Return the services that fail only because the agent lacks their one IP family."""
        for family, state in self.of_cluster(cluster):
            if state is FamilyState.UNCHECKED:
                return self._monitors[cluster].table.families[family].single_stack
        return ()

    def in_use(self, cluster: str, family: str, keys: Collection[ServiceKey]) -> set[ServiceKey]:
        """Return those of the services whose clients go to a cluster in one IP family."""
        summaries = self._router.summaries
        place = (cluster, family)
        return {
            key
            for key in keys
            for summary in summaries.get(key, {}).values()
            if place in summary.memory.holds or cluster in summary.members
        }

    def _table(self, cluster: str) -> Table | None:
        monitor = self._monitors.get(cluster)
        if monitor is None or not monitor.is_remote:
            return None
        return None if monitor.path.state is Reachability.UNREACHABLE else monitor.table

    def _group_services(self, cluster: str) -> dict[tuple[str, FamilyState], set[ServiceKey]]:
        if (table := self._table(cluster)) is None:
            return {}
        return {
            (name, state): keys
            for name, family in table.families.items()
            if family.tried
            for state, keys in self._by_state(family, table.families[OTHER_FAMILY[name]]).items()
            if keys and self._clients_have(name)
        }

    def _by_state(self, family: Family, other: Family) -> dict[FamilyState, set[ServiceKey]]:
        if self._agent_has(family.name) is False:
            return {FamilyState.UNCHECKED: family.tried}
        keys = family.suspected if family.is_absent else family.confirmed
        has_replied = family.has_accepted or Result.REFUSED in family.results
        if family.single_stack and other.has_accepted and not has_replied:
            keys = keys | family.single_stack
        return {
            FamilyState.NEVER_ACCEPTED: keys - family.partial,
            FamilyState.PORT_NEVER_ACCEPTED: keys & family.partial,
        }

    def _everywhere(self, name: str) -> list[Family]:
        return [monitor.table.families[name] for monitor in self._monitors.values()]

    def _find_whether_agent_has(self, name: str) -> bool | None:
        """Whether the agent's pod can use an IP family; None if nothing shows that."""
        families = self._everywhere(name)
        results = {result for family in families for result in family.results}
        if Result.REFUSED in results or any(family.has_accepted for family in families):
            return True
        if not any(family.has_accepted or family.tried for family in self._everywhere(IPV6)):
            return None  # With IPv4 alone, the findings about whole paths say all there is to say.
        local = self._monitors.get(self._router.local_cluster)
        fails_locally = local is not None and local.table.families[name].confirmed
        if fails_locally or results == {Result.LOCAL_ERROR}:
            return False
        answers = {self._can_send(family.address) for family in families if family.tried}
        if answers - {None}:
            return True in answers
        return False if results and Result.TIMEOUT not in results else None

    def _find_whether_clients_have(self, name: str) -> bool:
        """Whether this cluster has an IP family. Some services are probed in both regardless."""
        if self._agent_has(name):
            return True
        return any(name in self._assigned_families(key) for key in self._router.summaries)

    def _assigned_families(self, key: ServiceKey) -> Iterator[str]:
        """Yield the families of a service's local Service that the cluster must have."""
        inventory = self._router.inventory
        if (service := inventory.source.local(key).global_service) is not None:
            # A headless Service without a selector gets both families in any cluster.
            yield from service.families if service.selects or not service.headless else ()
            return
        for manifest in inventory.owned(key):
            if manifest["kind"] == "Service":
                yield from allocated_families(manifest)
