"""Chooses a service's clusters and endpoints under one set of inputs; see ``decide``."""

from collections.abc import Iterator, Mapping
from functools import cached_property
from itertools import chain
from math import inf

from clusters.policy import Affinity
from replicator.failover.routing.capacity import (
    Serving,
    can_take_load,
    majority_of,
)
from replicator.failover.routing.demands import Demand, Group, demands_of, groups_of
from replicator.failover.routing.model import (
    Addition,
    Inputs,
    Majority,
    Need,
    Place,
    Reason,
)
from replicator.failover.routing.outages import Outages, family_of
from replicator.failover.routing.ranks import (
    WORST_ALLOWED,
    Rank,
    has_fault,
    has_only,
    is_expected_to_answer,
    rank_of,
    with_any_decision,
)
from replicator.failover.routing.selection import select, tiers_of

FAILBACK_SECONDS = 10.0
_FALLBACK_FAULTS = (Rank.DOUBTFUL, Rank.RECOVERING, Rank.UNCONFIRMED, Rank.SERVICE_UNREACHABLE)


class Evaluation:
    """Works out which clusters and endpoints get a service's traffic under one set of inputs.

    Routing compares several of these, which tolerate different faults, and builds the route from
    one.
    """

    def __init__(self, inputs: Inputs, in_use: tuple[str, ...]) -> None:
        """Choose a service's endpoints. ``in_use`` names the clusters that now get its traffic."""
        self.published = inputs.endpoints
        self.outages = Outages(inputs)
        self.inputs = inputs = self.outages.inputs
        self.groups = groups_of(inputs)
        self.demands, self.unused = demands_of(inputs, self.groups)
        self.tiers = tiers_of(inputs)
        self.ranks: dict[str, int] = {}
        self.faults: dict[str, Reason] = {}
        for name, endpoints in inputs.endpoints.items():
            if endpoints:
                best = min(self.outages.remaining.get(name, {}).values(), default=None)
                self.ranks[name], fault = rank_of(inputs, name, best)
                if fault is not None:
                    self.faults[name] = fault
        self.on: set[Group] = set()
        """The groups whose endpoints keep the conditions that their cluster published."""
        self.fallback: set[Group] = set()
        self.terminating: set[Group] = set()
        """Groups whose terminating endpoints serve in place of a stale or unreachable cluster."""
        self.needed: set[Place] = set()
        """Clusters and families with selected ready endpoints."""
        self.serving: dict[tuple[str, ...], dict[str, int]] = {}
        """For each demand's key, the number of ready endpoints in use in each cluster."""
        self.active: set[str] = set()
        self.additions: dict[str, Addition] = {}
        self.wanted: set[str] = set()
        """Clusters that the policy would use if none were set aside."""
        self.considered: set[str] = set()
        """Clusters that would each be used if it were healthy, given the faults of the others."""
        self._serve(in_use)

    @property
    def below_min_ready(self) -> bool:
        """Whether any port has fewer ready endpoints in use than the policy asks for."""
        min_ready = self.inputs.policy.min_ready
        return any(sum(counts.values()) < min_ready for counts in self.serving.values())

    def _ranks(self, family: str) -> dict[str, int]:
        """Return each cluster's rank in one IP family; lower is healthier.

        The families can differ, because an outage can hit a cluster's endpoints in only one of
        them.
        """
        if not self.outages.remaining:
            return self.ranks
        family = family_of(self.inputs, family)
        return self.ranks | {
            name: rank_of(self.inputs, name, outages[family]).rank
            for name, outages in self.outages.remaining.items()
            if family in outages
        }

    def _clean(self, demand: Demand, ranks: dict[str, int]) -> list[str]:
        """Return clusters with ready endpoints for a port and no drain, fault or failed probe."""
        usable = (name for name in demand.ready if ranks.get(name) == Rank.USABLE)
        return [name for name in usable if not self.inputs.probed(name).doubted]

    def _serve(self, in_use: tuple[str, ...]) -> None:
        """Select enough endpoints for each port and IP family, from the healthiest clusters."""
        limits = [self._settle_limit(demand) for demand in self.demands]
        best_of_family: dict[str, int] = {}
        for demand, limit in zip(self.demands, limits, strict=True):
            best = best_of_family.get(demand.family, WORST_ALLOWED)
            best_of_family[demand.family] = min(limit, best)
        for demand, own_limit in zip(self.demands, limits, strict=True):
            # An endpoint is turned on for all of its ports. A port that only dead pods may
            # offer must therefore not bring those pods back while other ports are served.
            may_be_dead = self._may_be_dead(demand, own_limit, in_use)
            limit = best_of_family[demand.family] if may_be_dead else own_limit
            candidates = self._candidates(demand, limit, in_use)
            selected = select(self.tiers, candidates, demand.ready, self.inputs.policy.min_ready)
            self._turn_on(demand, selected, Addition(Need.POLICY, selected & demand.ready.keys()))
            self._note_passed_over(demand)

    def _may_be_dead(self, demand: Demand, limit: int, in_use: tuple[str, ...]) -> bool:
        """Whether a port's best clusters are down, or have returned and await their retest."""
        if not is_expected_to_answer(limit):
            return True
        return has_fault(limit, Rank.RECOVERING) and all(
            name not in in_use and self.inputs.probed(name).unchecked
            for name in self._candidates(demand, limit, in_use) & demand.ready.keys()
        )

    def _candidates(self, demand: Demand, limit: int, in_use: tuple[str, ...]) -> set[str]:
        """Return the clusters that are healthy enough to serve a port."""
        ranks = self._ranks(demand.family)
        if has_fault(limit, Rank.RECOVERING):
            # Clients of one recovering cluster gain nothing from another, which may be worse.
            used = {name: ranks[name] for name in in_use if name in ranks and name in demand.ready}
            tolerated = min([with_any_decision(limit), *used.values()])
            if staying := {name for name, rank in used.items() if rank <= tolerated}:
                return staying
        return {name for name, rank in ranks.items() if rank <= limit}

    def _note_passed_over(self, demand: Demand) -> None:
        """Record which clusters the policy would use for a port if they had no fault."""
        if not self.faults:
            self.wanted.update(self.serving[demand.key])
            return
        min_ready = self.inputs.policy.min_ready
        everywhere = demand.ready.keys()
        self.wanted |= select(self.tiers, everywhere, demand.ready, min_ready)
        self.considered |= select(self.tiers, everywhere, self._usable(demand), min_ready)

    def _usable(self, demand: Demand) -> dict[str, int]:
        """Return a port's numbers of ready endpoints in the clusters that have no fault."""
        ranks = self._ranks(demand.family)
        return {name: ready for name, ready in demand.ready.items() if ranks[name] == Rank.USABLE}

    def _turn_on(self, demand: Demand, clusters: set[str], why: Addition) -> None:
        serving = clusters & demand.ready.keys()
        demand.add_groups_to(self.on, clusters)
        self.needed.update(place for place in demand.ready_by_family if place.cluster in serving)
        self.serving.setdefault(demand.key, {}).update(
            {name: demand.ready[name] for name in serving}
        )
        self.active |= serving
        self.additions = dict.fromkeys(serving, why) | self.additions

    def make_room(self, answering: Serving) -> bool:
        """Add healthy failover clusters to replace doubtful endpoints.

        Return whether every port then has enough capacity. ``answering`` counts the endpoints that
        would be in use if the impaired ones were included.
        """
        for demand in self.demands:
            serving = self.serving[demand.key]
            full = answering.get(demand.key, {})
            clean = set(self._clean(demand, self._ranks(demand.family)))
            further = iter(self.tiers)
            while not can_take_load(self.inputs, self.tiers, serving, full):
                if (tier := next(further, None)) is None:
                    return False
                avoided = [name for name, count in full.items() if count > serving.get(name, 0)]
                self._turn_on(demand, clean.intersection(tier), Addition(Need.RELIEF, avoided))
                self.considered |= demand.ready.keys() & tier
        return True

    def add_clean_clusters(self, unwaived: Evaluation) -> None:
        """Spread a port's traffic over all healthy clusters if the port also uses faulty endpoints.

        ``unwaived`` tolerates no fault for the sake of capacity, and so shows the faulty ones.
        """
        demands = {demand.key: demand for demand in self.demands}
        for demand in unwaived.demands:
            ranks = unwaived._ranks(demand.family)
            serving = self.serving.get(demand.key, {})
            faulty = [
                name
                for name, count in serving.items()
                # A cluster that serves more endpoints than it has healthy ones is partly faulty.
                if ranks[name] != Rank.USABLE or count > demand.ready.get(name, 0)
            ]
            if faulty:
                clean = set(unwaived._clean(demand, ranks))
                self._turn_on(demands[demand.key], clean, Addition(Need.RELIEF, faulty))
                self.considered |= demand.ready.keys() & chain(*self.tiers)

    def majority(self) -> Majority | None:
        """Return a remote cluster whose drain would leave a port under half of its endpoints."""
        for demand in self.demands:
            serving = self.serving[demand.key]
            if majority := majority_of(self.inputs, self.tiers, serving, self._usable(demand)):
                return majority
        return None

    def _settle_limit(self, demand: Demand) -> int:
        """Return the worst rank that a cluster can have and still serve a port.

        If no cluster that is expected to answer has ready endpoints, terminating pods that still
        serve are selected instead.
        """
        ranks = self._ranks(demand.family)
        limit = self._ready_limit(demand, ranks)
        if is_expected_to_answer(limit):
            return limit
        groups = list(self._still_serving(demand, ranks))
        if groups and self.inputs.ready_only and not self.inputs.splits_ports:
            # Such a client would also use them on their other ports, beside ready endpoints.
            groups = [group for group in groups if group not in self.served_ports]
        if not groups:
            return limit
        best = min(ranks[group.cluster] for group in groups)
        # kube-proxy uses them by itself if nothing else is left, but xDS clients do not.
        if limit < Rank.FORBIDDEN or self.outages.remaining or self.inputs.ready_only:
            self.terminating.update(group for group in groups if ranks[group.cluster] == best)
            self.active.update(group.cluster for group in self.terminating)
        return best

    @cached_property
    def served_ports(self) -> dict[Group, set[tuple[str, ...]]]:
        """Those ports of each group whose ready endpoints are expected to answer, if it has any."""
        served: dict[Group, set[tuple[str, ...]]] = {}
        for demand in self.demands:
            if is_expected_to_answer(self._ready_limit(demand, self._ranks(demand.family))):
                for group in demand.groups:
                    served.setdefault(group, set()).add(demand.port)
        return served

    def _ready_limit(self, demand: Demand, ranks: dict[str, int]) -> int:
        """Return the worst of the ``ranks`` at which a cluster's ready endpoints serve a port.

        Lower ranks are healthier. The result is normally the lowest one, but admits doubtful
        clusters if the healthy ones have fewer than ``min-ready`` endpoints.
        """
        offered = {name: ranks[name] for name in demand.ready if name in ranks}
        if Rank.DOUBTFUL in offered.values():
            clean = self._clean(demand, ranks)
            if sum(demand.ready[name] for name in clean) < self.inputs.policy.min_ready:
                return Rank.DOUBTFUL
        return min(offered.values(), default=Rank.FORBIDDEN)

    def _still_serving(self, demand: Demand, ranks: dict[str, int]) -> Iterator[Group]:
        """Yield a port's sets of endpoints that include a terminating pod that still serves.

        Clusters that are unreachable, forbidden or demoted for missing heartbeats are left out.
        """
        for group in demand.groups:
            if is_expected_to_answer(ranks[group.cluster]) and any(
                endpoint.serving
                and endpoint.terminating
                and (endpoint.family, endpoint.ports) == (group.family, group.ports)
                for endpoint in self.inputs.endpoints[group.cluster]
            ):
                yield group

    def choose_fallback(self) -> None:
        """Choose the remote endpoints that kube-proxy or an xDS client fails over to by itself.

        They are the ones that the policy would choose without the local cluster. If no healthy
        cluster exists, kube-proxy gets one that might still answer, but never one that is drained
        or has weight 0. Envoy uses the fallback beside working pods, so it gets none that probes
        distrust.
        """
        for demand in self.demands:
            remote = {
                name: rank
                for name, rank in self._ranks(demand.family).items()
                if name != self.inputs.local and has_only(rank, _FALLBACK_FAULTS)
            }
            if self.inputs.ready_only:
                ranks = self._ignoring_staleness(remote)
                fit = *self._clean(demand, ranks), *self._doubted_for_other_ports(demand, ranks)
                remote = {name: remote[name] for name in fit}
            limit = self._ready_limit(demand, remote)
            uses_terminating = not self.terminating.isdisjoint(demand.groups)
            if uses_terminating and not is_expected_to_answer(limit):
                continue  # kube-proxy would share the traffic between the fallback and those pods.
            candidates = {name for name, rank in remote.items() if rank <= limit}
            selected = select(self.tiers, candidates, demand.ready, self.inputs.policy.min_ready)
            demand.add_groups_to(self.fallback, selected)
        self.fallback -= self.on

    def _ignoring_staleness(self, ranks: dict[str, int]) -> dict[str, int]:
        """Return ``ranks`` with the clusters whose only fault is staleness counted as usable."""
        conditions = self.inputs.conditions
        stale = (name for name in conditions if conditions[name].doubt is Reason.STALE)
        return ranks | {name: Rank.USABLE for name in stale if ranks.get(name) == Rank.DOUBTFUL}

    def _doubted_for_other_ports(self, demand: Demand, ranks: dict[str, int]) -> Iterator[str]:
        """Yield the clusters that serve a port, and fail probes only on others or in one family."""
        for name in demand.ready:
            failing = self.inputs.probed(name).failing_ports
            if not failing or ranks.get(name) != Rank.USABLE:
                continue
            listeners = (
                (group.family, port.port)
                for group in demand.by_cluster[name]
                if self.groups[group]
                for port in group.ports or ()
                if (port.name, port.protocol) == demand.port
            )
            if not failing.issuperset(listeners):
                yield name

    def hold_for_failback(self, earlier: Mapping[Place, float], now: float) -> dict[Place, float]:
        """Keep traffic on healthy failover clusters briefly after the need ends, to avoid flapping.

        Return until when each cluster and IP family keeps its traffic, as input to the next route.
        """
        holds = dict.fromkeys(self.needed, inf)
        writer = self.inputs.writer
        if writer is not None and writer.cluster:
            return holds  # A former writer must lose its clients at once.
        families = self.inputs.families
        for place, until in earlier.items():
            cluster, family = place
            if place in holds or now >= until:
                continue
            is_usable = self._ranks(family).get(cluster) == Rank.USABLE
            has_clients = not families or family in families
            if not (is_usable and has_clients):
                continue
            groups = {group: ready for group, ready in self.groups.items() if group.place == place}
            if any(groups.values()):
                holds[place] = min(until, now + FAILBACK_SECONDS)
                self.on.update(groups)
                self.active.add(cluster)
        return holds

    def turn_on_unused_groups(self) -> None:
        """Leave the chosen clusters' endpoints ready even if no client uses their port.

        Such endpoints do not affect the choice of clusters. Neither do those of an IP family that
        the Service lacks, which are only a last resort.
        """
        if not self.unused:
            return
        inputs = self.inputs
        clusters = set(self.active)
        if not clusters or inputs.policy.affinity is Affinity.NONE:
            # No cluster is preferred, so each healthy one counts as chosen.
            clusters.update(self.ranks.keys() - self.faults.keys())
        unused = set(self.unused)
        if inputs.families:
            unprobed = {group for group in unused if group.family not in inputs.families}
            self.on |= self._last_resorts_among(unprobed)
            unused -= unprobed
        self.on.update(group for group in unused if group.cluster in clusters)

    def _last_resorts_among(self, unprobed: set[Group]) -> set[Group]:
        """Choose among the endpoints of the IP family that a Service lacks.

        Gateways, and DNS for a headless Service, use every ready address, but no probe would find
        a dead one. They are therefore used only if no ready endpoint of the Service's own family
        is expected to answer.
        """
        if any(is_expected_to_answer(self._ranks(family)[name]) for name, family in self.needed):
            return set()
        healthy = {group for group in unprobed if group.cluster not in self.faults}
        if any(self.groups[group] for group in healthy):
            return healthy
        # Without a healthy one, gateways follow the last resort of the Service's own clients.
        return healthy | {group for group in unprobed if group.cluster in self.active}

    def reason_for_use(self, name: str) -> Reason:
        """Return why an active cluster gets traffic, apart from any fault that it has."""
        inputs = self.inputs
        if self.needed.isdisjoint((Place(name, "IPv4"), Place(name, "IPv6"))):
            # None of its ready endpoints was selected, so it is active for another reason.
            terminating = any(group.cluster == name for group in self.terminating)
            return Reason.TERMINATING if terminating else Reason.RECOVERING
        if name == inputs.only_cluster:
            return Reason.WRITER
        if name == inputs.local:
            return Reason.FAILOVER if inputs.policy.affinity is Affinity.REMOTE else Reason.LOCAL
        spilled = inputs.policy.affinity is Affinity.LOCAL and inputs.expects_local
        return Reason.FAILOVER if spilled or name not in self.wanted else Reason.BALANCED
