"""Renders the routes of one service for ``replicator explain``."""

from collections.abc import Iterator

from clusters.model import Endpoint, ServiceKey
from clusters.policy import AFFINITY, ROUTING_ANNOTATIONS
from replicator.failover.controllers.notices.unused_pods import OUT_OF_USE
from replicator.failover.routing.demands import ready_by_family
from replicator.failover.routing.describe import (
    single_writer,
    unreachable_nodes,
    unreachable_zones,
    why_added,
    why_kept,
    zone_states,
)
from replicator.failover.routing.members import member_names
from replicator.failover.routing.model import (
    HEALTHY,
    ClusterRoute,
    Inputs,
    Output,
    Reason,
    Route,
    State,
)
from replicator.failover.routing.reasons import NEVER_WORKED, WORDING
from replicator.failover.routing.selection import put_last
from replicator.formats.explain import ExplainedRoute, RoutedCluster
from replicator.formats.routing import FamilyState, RouteSummary
from replicator.gossip.origins.decisions import DRAIN, FULL_WEIGHT, WEIGHT
from replicator.gossip.replication.session import LAGGING_RELAYED_SECONDS
from replicator.reports.diagnosis.family_findings import of_family
from replicator.reports.diagnosis.probe_findings import of_packet_loss, of_services
from replicator.reports.diagnosis.undrain_advice import LEAVE_LAST_RESORT, SWITCH_OVER
from replicator.reports.views.route_warnings import doubt_warnings
from replicator.reports.views.routing_report import DECISION_KINDS, RoutingReport
from replicator.units import listed, moment, plural, spoken

_TITLES = {
    Output.GLOBAL: "Global Service",
    Output.IMPORT: "ServiceImport",
    Output.SLICES: "EndpointSlices",
    Output.XDS: "xDS",
    Output.DISCOVERY: "HTTP discovery",
}
LACKS_FAMILY = "the clients' Service does not have its address family"
_INVALID = "fallback: the annotation is invalid"
_FALLBACKS = {
    **{
        annotation.invalid_reason: (annotation.name, _INVALID) for annotation in ROUTING_ANNOTATIONS
    },
    "AffinityNeedsBackend": (AFFINITY, "fallback: remote needs a backend"),
}
"""By warning reason: the annotation that the policy does not follow, and why."""


class ServiceRoutes:
    """The current route of each output of a service."""

    def __init__(self, report: RoutingReport, key: ServiceKey) -> None:
        self._report = report
        self.key = key
        router = report.planner.router
        self.view = router.inventory.read(key)
        self.routes: dict[Output, Route] = {}
        self._inputs: dict[Output, Inputs] = {}
        self._reasons: dict[Output, list[str]] = {}
        """The reasons of the warnings about each output's policy."""
        self._warnings = list(report.planner.warnings.get(key, ()))
        for output in router.outputs(self.view) or (Output.DISCOVERY,):
            self.routes[output], inputs, warnings = router.preview(self.view, output)
            self._inputs[output] = inputs
            self._reasons[output] = [warning.reason for warning in warnings]
            self._warnings += warnings

    def documents(self) -> list[ExplainedRoute]:
        """Return the routes; none for a service that does not exist."""
        writes = self._report.planner.renderer.writes(self.key)
        shadowed = () if writes else self.view.outputs
        return [
            {
                **self._summary(route),
                "output": output.value,
                "title": _TITLES[output] + (" (shadow, not applied)" if output in shadowed else ""),
                "policy": self._policy(output),
                "clusters": [self._cluster(output, *part) for part in route.clusters.items()],
            }
            for output, route in self.routes.items()
            if route.clusters or output in {Output.GLOBAL, Output.IMPORT}
        ]

    def _summary(self, route: Route) -> RouteSummary:
        summary = self._report.summary(self.key, route.summary)
        if (writer := route.summary.writer) is not None:
            summary["message"] += f" {single_writer(writer)}"
            summary["dated_message"] += f" {single_writer(writer)}"
        return summary

    def warnings(self) -> Iterator[str]:
        """Report silent clusters, failed probes and the service's Warning Events."""
        for name in sorted({name for route in self.routes.values() for name in route.clusters}):
            if silence := self.silence(name):
                text = f"Cluster {name} {silence}."
                yield text + self._use_of_silent(name)
            routes = ((self.key, route.summary) for route in self.routes.values())
            if loss := self._report.packet_loss(name, routes):
                yield f"{of_packet_loss(name, loss)}."
            for row in self._report.failing_services(name, self.key):
                yield f"{of_services(name, row)}."
            is_used = any(name in route.active for route in self.routes.values())
            doubts = doubt_warnings(self._report.planner.router, name, self.key, is_used=is_used)
            yield from (warning.message for warning in doubts)
        yield from dict.fromkeys(self._family_warnings())
        yield from dict.fromkeys(warning.message for warning in self._warnings)
        if setting := self._hinted_by(Output.GLOBAL):
            yield (
                f"With {setting}, Calico's eBPF mode sends nothing to other clusters while a "
                "nearby local pod is ready, despite min-ready and affinity none. kube-proxy is "
                f"not affected. In that mode, remove {setting}."
            )

    def short_reasons(self, cluster: str) -> dict[str, str]:
        """Map each endpoint's verdict to the words that replace it in a summary of the cluster."""
        failing = "see the warning" if self._warns_of_endpoints(cluster) else "probes fail"
        reasons: dict[str, str] = {}
        for _, part in self._written(cluster):
            places = [unreachable_zones(cluster, [zone]) for zone in part.unreachable_zones]
            places += (unreachable_nodes(cluster, [node]) for node in part.unreachable_nodes)
            reasons |= dict.fromkeys(places, "see the route")
            reasons |= dict.fromkeys(map(_fails_probes, part.unreachable_addresses), failing)
        return reasons

    def _warns_of_endpoints(self, cluster: str) -> bool:
        """Whether a warning names the endpoints that fail probes, so that nothing else needs to."""
        rows = self._report.failing_services(cluster, self.key)
        return any(row["state"] == "endpoint_unreachable" for row in rows)

    def _family_warnings(self) -> Iterator[str]:
        used = {self.key} if self._report.planner.renderer.writes(self.key) else set()
        for name in sorted({name for route in self.routes.values() for name in route.clusters}):
            for row in self._report.unverified_families(name, used, self.key):
                place = f"In {self.view.cluster}, " if row["state"] == FamilyState.UNCHECKED else ""
                yield f"{place}{of_family(name, row)}."

    def _hinted_by(self, output: Output) -> str:
        """Return the setting that gives topology hints to local pods that should share traffic."""
        service = self.view.global_service(output)
        route = self.routes.get(output)
        if not (service and route and service.selects) or service.headless:
            return ""
        shares = len(route.active) > 1 or route.policy.min_ready > 1
        return service.hinted_by if shares and self.view.cluster in route.active else ""

    def out_of_use(self) -> str:
        """Say which ready pods get no traffic because of their ports; empty if there are none."""
        return next(
            (warning.message for warning in self._warnings if warning.reason == OUT_OF_USE), ""
        )

    def has_no_port(self, cluster: str) -> bool:
        """Whether none of a cluster's endpoints has a port of any written output."""
        usable = (self._inputs[output].endpoints.get(cluster) for output in self.view.outputs)
        return all(endpoints == () for endpoints in usable)

    def silence(self, cluster: str) -> str:
        """Say why a cluster's endpoints may be outdated; empty if they are current."""
        if cluster == self.view.cluster:
            return ""
        age = self._report.planner.inventory.remote_view.staleness(cluster)
        if age is None:
            return "is known only from EndpointSlices written here earlier"
        if age < LAGGING_RELAYED_SECONDS:
            return ""
        return f"has been silent for {spoken(age)}, so its endpoints may be outdated"

    def turned_off(self, cluster: str, endpoint: Endpoint | None = None) -> str | None:
        """Say why routing turns off ready endpoints in a cluster's slices, if it does."""
        for _, part in self._written(cluster):
            if part.keeps_members and (
                endpoint is None or endpoint.hostname in member_names(part.published)
            ):
                continue
            if endpoint is not None and (verdict := _verdict_on(endpoint, cluster, part)):
                return verdict
            if part.state is not State.ACTIVE:
                return self._reason(cluster, part.reason)
            if endpoint is not None and self.lacks_family(endpoint.address):
                return LACKS_FAMILY
            if part.weight < FULL_WEIGHT:
                return self._weight(cluster, part.weight)
            if part.endpoints.ready < part.published.ready and not part.partly_unreachable:
                return f"{cluster} is needed only for other ports or address families"
        return None

    def leaves_ready(self, cluster: str, address: str) -> bool:
        """Whether an address of an IP family that the clients' Service lacks is to stay ready."""
        routed = (part_route for _, part in self._written(cluster) for part_route in part.endpoints)
        return self.lacks_family(address) and any(
            endpoint.ready and endpoint.address == address for endpoint in routed
        )

    def lacks_family(self, address: str) -> bool:
        """Whether no written output has the family of an address."""
        other = ("IPv4",) if ":" in address else ("IPv6",)
        return all(self.view.families(output) == other for output in self.view.outputs)

    def withdrawn(self, cluster: str) -> bool:
        """Whether the stale policy deletes a cluster's slices."""
        return any(part.reason is Reason.WITHDRAWN for _, part in self._written(cluster))

    def _use_of_silent(self, cluster: str) -> str:
        """Say whether clients still go to a silent cluster, and whether a drain would move them."""
        using = [route for route in self.routes.values() if cluster in route.active]
        if not using:
            return ""
        # The routes of xDS and discovery have no members, but a headless Service's clients use DNS.
        if any(cluster in route.summary.members for route in using):
            return " Its members keep their DNS names, so that they can rejoin."
        impact = f"`replicator impact {cluster}` shows what a drain would move"
        return f" Clients are still sent there. If it is down, {impact}."

    def last_resort(self, cluster: str) -> str | None:
        """Say why a cluster receives traffic despite a reason to exclude it, if it does."""
        for route, part in self._written(cluster):
            if part.state is State.ACTIVE and route.summary.causes.get(cluster) is part.reason:
                reason = self._reason(cluster, part.reason)
                advice = SWITCH_OVER if route.summary.writer else LEAVE_LAST_RESORT
                hint = f"; {advice}" if part.reason in DECISION_KINDS else ""
                return f"still ready although {reason}: no other ready endpoint is left{hint}"
        return None

    def _written(self, cluster: str) -> list[tuple[Route, ClusterRoute]]:
        routes = (self.routes[output] for output in self.view.outputs)
        return [(route, route.clusters[cluster]) for route in routes if cluster in route.clusters]

    def _policy(self, output: Output) -> str:
        """Describe the policy in effect, marking values that replace those of the annotations."""
        policy = self.routes[output].policy
        reasons = self._reasons[output]
        marks = dict(_FALLBACKS[reason] for reason in reasons if reason in _FALLBACKS)
        headless = self.view.imported is not None and self.view.imported.headless
        if output is Output.IMPORT and headless and "PolicyHasNoEffect" in reasons:
            marks[AFFINITY] = "a headless ServiceImport has no affinity"
        return ", ".join(
            f"{annotation.short_name} {annotation.value_in(policy)}"
            + (f" ({marks[annotation.name]})" if annotation.name in marks else "")
            for annotation in ROUTING_ANNOTATIONS
        )

    def _why(self, output: Output, name: str, part: ClusterRoute) -> str:
        """Say why a cluster does or does not get traffic."""
        whole = self.routes[output]
        inputs = self._inputs[output]
        if kept := whole.summary.kept_lossy.get(name):
            return why_kept(name, kept, whole.policy.min_ready)
        added = why_added(name, whole, inputs) if part.reason is Reason.FAILOVER else None
        message = added or self._reason(name, part.reason)
        if part.reason is Reason.ZONE_UNREACHABLE:
            message += f" ({listed(part.unreachable_zones)})"
        elif part.reason is Reason.NODE_UNREACHABLE:
            message += f" ({listed(part.unreachable_nodes)})"
        if inputs.conditions.get(name, HEALTHY).never_worked:
            return f"{message}; it is {NEVER_WORKED}"
        if part.reason in {Reason.NOT_NEEDED, Reason.FAILOVER} and put_last(inputs, [name]):
            return f"{message}; it has never accepted a probe, so failover prefers those that have"
        return message

    def _cluster(self, output: Output, name: str, part: ClusterRoute) -> RoutedCluster:
        message = self._why(output, name, part)
        if (part.state is State.ACTIVE or part.fallback) and part.weight < FULL_WEIGHT:
            message += f"; {self._weight(name, part.weight)}"
        if part.unreachable_zones and part.reason is not Reason.ZONE_UNREACHABLE:
            message += f"; {unreachable_zones(name, part.unreachable_zones)}"
        if part.unreachable_nodes and part.reason is not Reason.NODE_UNREACHABLE:
            message += f"; {unreachable_nodes(name, part.unreachable_nodes)}"
        if part.unreachable_addresses and not self._warns_of_endpoints(name):
            message += f"; probes fail at {len(part.unreachable_addresses)} of its endpoints"
        message += _family_clause(self._inputs[output], part)
        message += self._proxy_clause(output, name, part)
        if part.members:
            message += self._members(name, part)
        return {
            "cluster": name,
            "state": part.state.value,
            "reason": part.reason.value,
            "path": None if name == self.view.cluster else self._report.path(name).state.value,
            "endpoints": len(part.published),
            "ready": part.published.ready,
            "in_use": _in_use(self._inputs[output], part),
            "fallback": part.fallback,
            "unreachable_zones": list(part.unreachable_zones),
            "unreachable_nodes": list(part.unreachable_nodes),
            "zones": [{"zone": zone, "state": state} for zone, state in zone_states(part).items()],
            "weight": part.weight,
            "message": message,
        }

    def _proxy_clause(self, output: Output, cluster: str, part: ClusterRoute) -> str:
        """Say what depends on the Service proxy, which the agent cannot identify."""
        text = ""
        if part.state is State.ACTIVE and cluster != self.view.cluster and self._hinted_by(output):
            text += "; it gets traffic unless the Service proxy follows the local topology hints"
        if part.fallback and output is Output.XDS:
            text += (
                f"; xDS clients get {part.fallback} of its endpoints as a fallback, at priority 1"
            )
        elif part.fallback and self._report.planner.inventory.settings.source_directory:
            text += f"; a reader of the files can fall back to {part.fallback} of its endpoints"
        elif part.fallback:
            text += f"; kube-proxy falls back to {part.fallback} of its endpoints, but "
            has_calico = self._report.planner.inventory.has_calico
            text += "Calico's eBPF mode does not" if has_calico else "not every proxy does"
        return text

    def _members(self, cluster: str, part: ClusterRoute) -> str:
        """Say what happens to the DNS names of a cluster's members, as a further clause."""
        members = plural(part.members, "StatefulSet member")
        if not part.keeps_members:
            return "" if part.endpoints.ready else f"; DNS does not list its {members}"
        decisions = (self._report.decision(kind, cluster, self.key) for kind in (DRAIN, WEIGHT))
        kinds = " and ".join(
            decision.kind for decision in decisions if decision and decision.has_effect
        )
        return f"; DNS keeps its {members}" + (f" despite the {kinds}" if kinds else "")

    def _reason(self, cluster: str, reason: Reason) -> str:
        text = f"{cluster} {WORDING[reason].state}"
        if reason is Reason.UNREACHABLE and (detail := self._report.current_path(cluster).detail):
            return f"{text} ({detail})"
        return text + self._author(DECISION_KINDS.get(reason, ""), cluster)

    def _weight(self, cluster: str, weight: int) -> str:
        return f"{cluster} has weight {weight}{self._author(WEIGHT, cluster)}"

    def _author(self, kind: str, cluster: str) -> str:
        decision = self._report.decision(kind, cluster, self.key)
        if decision is None:
            return ""
        verb = ", set" if kind == WEIGHT else ""
        reason = f" ({decision.reason})" if decision.reason else ""
        until = f" until {moment(decision.until)}" if decision.until else ""
        return f"{verb} by {decision.by} since {moment(decision.at)}{until}{reason}"


def _in_use(inputs: Inputs, part: ClusterRoute) -> int:
    """Count the endpoints that clients get. A ClusterIP leads only to those of its IP family."""
    if inputs.headless or not inputs.families:
        return part.endpoints.ready
    counts = ready_by_family(part.endpoints)
    return sum(counts[family] for family in inputs.families)


def _family_clause(inputs: Inputs, part: ClusterRoute) -> str:
    """Say why a headless Service uses a cluster that has only the IP family which it lacks."""
    is_listed = inputs.headless and part.endpoints.ready and not part.keeps_members
    is_last_resort = is_listed and part.reason is Reason.ADDRESS_FAMILY
    return "; DNS lists them as a last resort, without probes" if is_last_resort else ""


def _verdict_on(endpoint: Endpoint, cluster: str, part: ClusterRoute) -> str | None:
    """Describe the widest verdict that covers an endpoint but not its whole cluster."""
    if endpoint.zone in part.unreachable_zones:
        return unreachable_zones(cluster, [endpoint.zone])
    if endpoint.node in part.unreachable_nodes:
        return unreachable_nodes(cluster, [endpoint.node])
    if endpoint.address in part.unreachable_addresses:
        return _fails_probes(endpoint.address)
    return None


def _fails_probes(address: str) -> str:
    """Return the reason for an endpoint that has a verdict of its own."""
    return f"{address} fails probes"
