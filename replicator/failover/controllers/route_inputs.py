"""Builds the inputs of the routing function for one service and one output."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial

from clusters.model import Endpoints, Remark
from clusters.policy import (
    Affinity,
    ServicePolicy,
    wants_hostnames,
)
from replicator.failover.controllers.inventory import Inventory
from replicator.failover.controllers.name_holders import NameHolders
from replicator.failover.controllers.notices.unused_pods import unused_pod_warnings
from replicator.failover.controllers.own_slices import serving_addresses
from replicator.failover.controllers.policy_reader import PolicyReader
from replicator.failover.controllers.probe_results import ProbeResults
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.controllers.single_writers import SingleWriters
from replicator.failover.routing.applicability import (
    allows_fallback,
    applicable_policy,
    local_condition,
    moves_local_clients,
)
from replicator.failover.routing.members import are_all_members, names_remote_pods
from replicator.failover.routing.model import (
    Condition,
    DataPath,
    Inputs,
    Output,
    Reason,
)
from replicator.failover.routing.staleness import Policy
from replicator.gossip.origins.decisions import FULL_WEIGHT, Traffic

_UNVERIFIED = DataPath()


class RouteInputs:
    """Combines a service's endpoints with its policy, the probe results and the decisions."""

    def __init__(
        self, inventory: Inventory, monotonic: Callable[[], float], restored: Callable[[], bool]
    ) -> None:
        """``restored()`` says whether the checkpoint is applied."""
        self._inventory = inventory
        self.paths: Mapping[str, DataPath] = {}
        self.results: dict[str, ProbeResults] = {}
        """The clusters in which any probe fails."""
        self.link_bands: Mapping[str, int] = {}
        """Distances measured between the agents, for clusters that probes have not measured."""
        self.policies = PolicyReader(inventory)
        self.writers = SingleWriters(inventory, monotonic, restored)
        self._name_holders = NameHolders(inventory, monotonic)

    def set_paths(self, paths: Mapping[str, DataPath]) -> None:
        """Replace all probe results."""
        self.paths = dict(paths)
        same = {
            name: result for name, result in self.results.items() if result.path == paths.get(name)
        }
        results = {name: same.get(name) or ProbeResults(path) for name, path in paths.items()}
        self.results = {name: result for name, result in results.items() if not result.healthy}

    def permits(self, view: ServiceView, output: Output, cluster: str) -> bool:
        """Whether the failover list of an output's policy allows a remote cluster."""
        policy, _ = self.policies.read(view, output)
        return policy.failover.permits(cluster)

    def of(
        self,
        view: ServiceView,
        output: Output,
        assumed: Mapping[str, Traffic] | None = None,
        *,
        names_service: bool = False,
    ) -> tuple[Inputs, list[Remark]]:
        """Return the inputs, and warnings about the service's policy.

        ``assumed`` replaces the decisions about some clusters, to predict their effect.
        ``names_service`` means that they are about this service and not about whole clusters.
        """
        service = view.global_service(output)
        imported = None if service is not None else view.imported
        policy, warnings = self.policies.read(view, output)
        headless = imported is not None and imported.headless
        policy, overridden = applicable_policy(policy, view.local, output, headless=headless)
        warnings += overridden
        endpoints = view.endpoints(output)
        if names_remote_pods(view.local, output):
            endpoints, view.name_holders, view.names_review_at, clashes = self._name_holders.assign(
                view, endpoints, policy.failover
            )
            warnings += clashes
        members = view.members(output, endpoints)
        rules = self._inventory.remote_view.rules
        traffic = {name: rules.traffic(name, view.key) for name in endpoints} | dict(assumed or {})
        decided = partial(self._decided, view, output, policy)
        conditions = {name: decided(name, traffic[name]) for name in endpoints}
        for name in members:
            drain = rules.service_drain(name, view.key)
            if names_service and assumed and name in assumed:
                drain = assumed[name]._replace(weight=FULL_WEIGHT)
            own = decided(name, drain)
            withdrawn = own.stale and self._inventory.stale_policy(view.key) is Policy.WITHDRAW
            condition = own if are_all_members(endpoints[name]) else conditions[name]
            conditions[name] = replace(condition, removes_members=own.drained or withdrawn)
        for name in self.results.keys() & conditions.keys():
            conditions[name] = self._probed(view, output, name, conditions[name])
        ports = frozenset[tuple[str, str]]()
        local_export = view.local.export if output is Output.IMPORT else view.local.routed
        expects_local = local_export is not None
        if service is not None:
            expects_local = service.selects or bool(service.backend)
            ports = frozenset((port.name, port.protocol) for port in service.ports)
        has_service = output in {Output.GLOBAL, Output.IMPORT}
        has_cluster_ip = not (headless or (service is not None and service.headless))
        inputs = Inputs(
            key=view.key,
            local=view.cluster,
            policy=policy,
            endpoints=endpoints,
            conditions=conditions,
            families=view.families(output),
            ports=ports,
            expects_local=expects_local,
            true_weights=output is Output.XDS,
            mixes_families=output.is_pulled,
            ready_only=output.is_pulled,
            splits_ports=output is Output.XDS,
            lists_drained=output is Output.SLICES,
            fallback=policy.fallback and self._offers_fallback(view, output),
            unusable=self._unusable(view, output, endpoints, policy),
            members=members,
            headless=output is Output.GLOBAL and service is not None and service.headless,
            proxied=has_service and has_cluster_ip and not self._inventory.settings.files,
            dark=self._inventory.dark,
        )
        inputs, rivalry = self.writers.limit(view, output, inputs)
        return inputs, [*warnings, *rivalry, *unused_pod_warnings(view, output, inputs)]

    def _offers_fallback(self, view: ServiceView, output: Output) -> bool:
        """Whether the settings give an output's clients endpoints to fail over to by themselves."""
        inventory = self._inventory
        if output is Output.XDS:
            # These clients bypass the Service proxy, so Cilium is no obstacle.
            return bool(inventory.settings.fallback)
        service = view.local.global_service
        if service is not None and service.node_local and self._may_have_cilium(view):
            return False  # Cilium would count them as local on each node without a pod.
        return inventory.fallback and allows_fallback(view.local, output)

    def _may_have_cilium(self, view: ServiceView) -> bool:
        """Until API discovery has answered, only a service's own fallback endpoints rule it out."""
        if self._inventory.has_cilium is None:
            return not any(own_slice.has_fallback for own_slice in view.slices)
        return self._inventory.has_cilium

    def _decided(
        self, view: ServiceView, output: Output, policy: ServicePolicy, name: str, traffic: Traffic
    ) -> Condition:
        """Return a cluster's condition under these decisions, without the results of probes."""
        if name == view.cluster:
            return local_condition(view.local, output, traffic)
        return self._remote(view, output, name, policy, traffic)

    def _unusable(
        self,
        view: ServiceView,
        output: Output,
        endpoints: Mapping[str, Endpoints],
        policy: ServicePolicy,
    ) -> dict[str, Reason]:
        """Find the permitted clusters that have no ready endpoint because of their addresses."""
        reasons: dict[str, Reason] = {}
        if not any(offer.ready for offer in endpoints.values()):
            rejecting = self._inventory.remote_view.rejecting(view.key)
            reasons = dict.fromkeys(rejecting, Reason.ADDRESS_REJECTED)
        if view.overlaps:
            for name, published in view.remote.items():
                lacking = name in endpoints and not endpoints[name].ready
                if lacking and any(
                    endpoint.ready and endpoint.address in view.overlaps for endpoint in published
                ):
                    reasons[name] = Reason.ADDRESS_OVERLAP
        families = view.families(output)
        if len(families) == 1:
            for name, offered in endpoints.items():
                ready_in = [family for _, family, ready in offered.census if ready]
                if ready_in and families[0] not in ready_in:
                    reasons[name] = Reason.ADDRESS_FAMILY
        return {name: reasons[name] for name in reasons if policy.failover.permits(name)}

    def prune(self, view: ServiceView) -> None:
        """Forget what was remembered of objects that were deleted."""
        self.policies.prune(view)
        service = view.local.global_service
        if service is None or not wants_hostnames(service.annotations):
            self._name_holders.forget(view.key)

    def _probed(self, view: ServiceView, output: Output, name: str, base: Condition) -> Condition:
        """Add the verdicts that cover a service's endpoints in one cluster."""
        probed = self.results[name].of(view.key)
        listed = name == view.cluster and not moves_local_clients(view.local, output)
        if listed:
            probed = replace(probed, service_unreachable=False, unreachable_addresses=frozenset())
        elif probed.unreachable_nodes and base.weight == FULL_WEIGHT:
            addresses = probed.unreachable_addresses | _off_on_unknown_nodes(view, output, name)
            probed = replace(probed, unreachable_addresses=addresses)
        if probed.unanswered and not base.stale and name in self._inventory.staleness.strangers:
            base = replace(base, stale=True, withdraw=False, never_worked=True)
        return replace(base, probed=probed, always_listed=listed)

    def _remote(
        self, view: ServiceView, output: Output, name: str, policy: ServicePolicy, traffic: Traffic
    ) -> Condition:
        inventory = self._inventory
        path = self.paths.get(name, _UNVERIFIED)
        stale_policy = inventory.stale_policy(view.key)
        stale = inventory.staleness.is_stale(name, stale_policy)
        is_avoided = stale_policy is Policy.AVOID
        if stale is None and view.outputs and not is_avoided:
            # Until the cluster is heard after a restart, the slices show the previous verdict.
            slices = [
                own_slice for own_slice in view.slices_of(output) if own_slice.cluster == name
            ]
            if slices:
                expected_on = policy.affinity is Affinity.NONE and not traffic.drained
                stale = expected_on and not any(own_slice.has_ready for own_slice in slices)
            else:
                stale = stale_policy is Policy.WITHDRAW
            withdraw = not slices
        else:
            withdraw = stale_policy is Policy.WITHDRAW
        # A timeout does not overrule a failover list, whose next cluster may be a passive database.
        is_listed = name in policy.failover.order and policy.affinity is not Affinity.NONE
        return Condition(
            stale=bool(stale) and not is_avoided,
            outdated=bool(stale) and is_avoided and path.distrusts_list(view.key),
            never_answered=view.key in (path.refusing if is_listed else path.never_answered),
            withdraw=withdraw,
            withdraw_last=inventory.settings.stale.withdraw_last,
            drained=traffic.drained,
            drain_last=traffic.last,
            weight=traffic.weight,
            band=self.link_bands.get(name) if path.band is None else path.band,
            close_after=traffic.close_after,
        )


def _off_on_unknown_nodes(view: ServiceView, output: Output, cluster: str) -> set[str]:
    """Return the addresses that a node's verdict may have turned off under a previous leader.

    Slices do not record nodes. Until the cluster is heard, these addresses therefore stay off.
    """
    slices = [own_slice for own_slice in view.slices_of(output) if own_slice.cluster == cluster]
    if not view.incomplete(slices):
        return set()
    nodeless = {
        endpoint.address
        for endpoint in view.endpoints(output).get(cluster, ())
        if not endpoint.node
    }
    written = nodeless.intersection(
        endpoint.address
        for own_slice in slices
        for endpoint in own_slice.published
        if endpoint.ready
    )
    return written.difference(*(serving_addresses(own_slice.manifest) for own_slice in slices))
