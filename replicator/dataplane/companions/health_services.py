"""Plans the health companions (``replicator.dev/health-service``) and switches their checks.

A check fails while this cluster is drained or weighted 0 and another cluster can take its clients.
The switch is stored in the companion's selector, so it stays in place while no agent runs.

A new leader changes a check only after it has heard from the other clusters, or has waited 30 s. A
drained cluster's check passes again, under every stale policy, once the only other cluster's agent
has been silent for ``stale.after``. If the annotation becomes invalid, or the Service is no longer
exported, the health Service stays, and the Service gets a warning.
"""

from collections.abc import Iterator
from typing import NamedTuple

from clusters import properties
from clusters.companion_marks import Companion, Purpose
from clusters.model import (
    ChangeOp,
    Endpoint,
    Endpoints,
    LocalService,
    Priority,
    Remark,
    ServiceKey,
    SliceChange,
)
from clusters.policy import BACKEND, HEALTH_SERVICE
from replicator.dataplane.companions.planner import (
    Template,
    health_change,
    health_name_warnings,
    is_failing,
    template_of,
)
from replicator.dataplane.companions.sources import CompanionPlan, Sources
from replicator.failover.controllers.router import Router
from replicator.failover.routing.demands import ready_pods
from replicator.failover.routing.model import Output
from replicator.gossip.origins.decisions import Traffic

_NO_EFFECT = f"Annotation {HEALTH_SERVICE} has no effect"


class Switch(NamedTuple):
    """Whether a health check should fail, and why."""

    set_aside: bool
    """This cluster is drained, evacuated or weighted 0 for the service."""
    failing: bool
    others: dict[str, int]
    """The ready pods of each cluster that can take the clients."""


def _passes(endpoint: Endpoint) -> bool:
    """Whether a health companion lists this pod as ready.

    With ``publishNotReadyAddresses``, the Service itself lists failing and terminating pods too.
    """
    return endpoint.ready and endpoint.serving and not endpoint.terminating


class HealthServices:
    """Plans the health companions from the same inputs as the routes."""

    def __init__(self, sources: Sources, router: Router) -> None:
        self._sources = sources
        self._index = sources.index
        self._router = router
        self._inventory = router.inventory
        self.on_exports: set[ServiceKey] = set()
        """Services whose ServiceExport has the annotation, where it has no effect."""

    def name(self, key: ServiceKey) -> str | None:
        """Return the value of a Service's annotation."""
        shape = self._index.shapes.get(key)
        return None if shape is None else dict(shape.annotations).get(HEALTH_SERVICE)

    def exists(self, key: ServiceKey) -> bool:
        """Return whether a service has a health companion."""
        return bool(self._index.existing(Companion(key, Purpose.HEALTH)))

    def is_failing(self, key: ServiceKey) -> bool:
        """Return whether the written companion fails its check."""
        return any(map(is_failing, self._index.existing(Companion(key, Purpose.HEALTH)).values()))

    @property
    def current(self) -> bool:
        """Whether this agent knows enough to move a switch."""
        return self._router.current and self._inventory.remote_view.current

    def silent(self) -> frozenset[str]:
        """Return the clusters whose published state may be outdated."""
        staleness = self._inventory.staleness
        return staleness.unheard.union(staleness.silent_since)

    def traffic(self, key: ServiceKey) -> Traffic:
        """Return the decisions about this cluster's share of a service."""
        return self._inventory.remote_view.rules.traffic(self._inventory.settings.cluster, key)

    def switch(self, key: ServiceKey, assumed: dict[str, Traffic] | None = None) -> Switch:
        """Decide a check. ``assumed`` replaces the decisions about some clusters."""
        traffic = (assumed or {}).get(self._inventory.settings.cluster, self.traffic(key))
        if (not traffic.drained and traffic.weight) or self._sources.local(key).routed is None:
            return Switch(set_aside=False, failing=False, others={})
        view = self._router.read(key)
        others = dict[str, int]()
        inputs, _ = self._router.inputs.of(view, Output.DISCOVERY, assumed)
        exports = self._inventory.remote_view.exports(key)
        silent = self.silent()
        for name in sorted(exports.keys() & inputs.endpoints.keys() - silent):
            condition = inputs.conditions[name]
            if (
                properties.HEALTH_SERVICE.of(exports[name])
                and inputs.policy.failover.permits(name)
                and condition.weight
                and not (condition.drained or condition.probed.unreachable)
            ):
                zones = condition.probed.unreachable_zones
                nodes = condition.probed.unreachable_nodes
                passing = filter(_passes, inputs.endpoints[name])
                usable = (
                    endpoint
                    for endpoint in passing
                    if endpoint.zone not in zones and endpoint.node not in nodes
                )
                if ready := ready_pods(Endpoints(usable)):
                    others[name] = ready
        failing = bool(others) or (traffic.drained and traffic.last)
        return Switch(set_aside=True, failing=failing, others=others)

    def plan(self, key: ServiceKey) -> CompanionPlan:
        """Plan the health companion of a service."""
        companion = Companion(key, Purpose.HEALTH)
        name = self.name(key)
        existing = self._index.existing(companion)
        if name is None:
            message = f"{_NO_EFFECT} on a ServiceExport. Move it to the Service."
            warnings = [Remark("InvalidHealthService", message)] * (key in self.on_exports)
            unneeded = filter(self._sources.may_delete, existing.values())
            return CompanionPlan(
                [SliceChange(ChangeOp.DELETE, manifest) for manifest in unneeded], warnings
            )
        local = self._sources.local(key)
        template = self._sources.template(local, Purpose.HEALTH)
        if self._index.shapes[key].deleting:
            return CompanionPlan()
        warnings = list(self._warnings(local, name, template))
        if warnings or template is None:
            # Deleting a check by mistake would move all traffic, so existing ones stay.
            wanted = list(existing)
            if template is None or not template.pods.selector or not template.pods.ports:
                service = self._index.shapes[key]
                writer = self._sources.writer_of(companion)
                template = next((template_of(x, service, writer) for x in existing.values()), None)
        else:
            wanted = [name]
        if template is None or not wanted:
            return CompanionPlan((), warnings)
        return CompanionPlan(list(self._changes(companion, wanted, template)), warnings)

    def _changes(
        self, companion: Companion, wanted: list[str], template: Template
    ) -> Iterator[SliceChange]:
        key = companion.service
        existing = self._index.existing(companion)
        failing = self.switch(key).failing if self.current else self.is_failing(key)
        if not self.current and not existing and self.switch(key).set_aside:
            return  # A passing check would attract traffic to a drained cluster.
        complete = existing.keys() >= set(wanted)
        # The API server may reject a new name, so the old check works until its successor exists.
        for name in wanted if complete else dict.fromkeys([*existing, *wanted]):
            change = health_change(companion, name, template, existing.get(name), failing=failing)
            if change is not None:
                moves = failing != self.is_failing(key)
                yield change.with_priority(Priority.REROUTE) if moves else change
        if complete:
            for name, manifest in existing.items():
                if name not in wanted and self._sources.may_delete(manifest):
                    yield SliceChange(ChangeOp.DELETE, manifest)

    def _warnings(
        self, local: LocalService, name: str, template: Template | None
    ) -> Iterator[Remark]:
        key = local.key
        if invalid := list(health_name_warnings(key.name, name)):
            yield from invalid
        elif local.routed is None:
            message = (
                f"{_NO_EFFECT} on a Service that is not exported. Export it or make it global."
            )
            yield Remark("InvalidHealthService", message)
        elif template is not None and not (template.pods.selector and template.pods.ports):
            message = f"{_NO_EFFECT} without a selector and ports. Add them to this Service or to "
            yield Remark("InvalidHealthService", f"{message}the one that {BACKEND} names.")
        elif self._sources.is_taken(Companion(key, Purpose.HEALTH), name):
            message = (
                f"Health Service {name} is not created, because another Service has that name."
            )
            yield Remark("CompanionNameTaken", f"{message} Change {HEALTH_SERVICE}.")

    def notes(self, key: ServiceKey) -> Iterator[str]:
        """Describe a service's health check for ``explain``."""
        names = ", ".join(sorted(self._index.existing(Companion(key, Purpose.HEALTH))))
        if not names:
            return
        switch = self.switch(key)
        failing = self.is_failing(key)
        state = "fails its check" if failing else "selects the local pods"
        cause = "this cluster " + ("is drained" if self.traffic(key).drained else "has weight 0")
        if not self.current:
            why = "; it stays that way until this agent has heard from the other clusters"
        elif switch.failing != failing:
            why = "; the write that changes this is pending"
        elif switch.others:
            why = f", because {cause} and {', '.join(switch.others)} can take the clients"
        elif failing:
            why = ", because this cluster is drained with --last"
        elif switch.set_aside:
            why = f" although {cause}, because {NO_TAKER}"
        else:
            why = "" if any(map(_passes, self._sources.local(key).endpoints)) else _NO_PODS
        yield f"health Service {names} {state}{why}"


NO_TAKER = "no other permitted cluster is available with a ready endpoint and a health Service"
_NO_PODS = ", but none is ready, so the check fails"
