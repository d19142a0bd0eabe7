"""The result of the NetworkPolicy check, as findings and as JSON."""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple, TypedDict

from clusters.runtime.fairness import in_turns, names_in_turns, namespace_of
from replicator.formats import Json
from replicator.reports.diagnosis.finding import Facts, Finding, Harm, Sample, Symptom
from replicator.units import listed, plural

if TYPE_CHECKING:
    from replicator.reports.diagnosis.policies.pods import Pod

type FailingFrom = Callable[[str, str], Sequence[str]]
"""Given a cluster and a service, returns the other clusters whose probes of those pods fail."""
MAX_CLIENTS = 20
"""The pods that a row names."""
_MAX_NAMES = 3
_MASQUERADING = "Cilium, Flannel and other CNIs give clients the address of their node"
_MAX_DESCRIBED = 5
"""The policies that get their own finding, unless all are requested."""


def pod_names(pods: Iterable[Pod]) -> tuple[str, ...]:
    """Return the first names of some pods."""
    return tuple(names_in_turns(f"{pod.namespace}/{pod.name}" for pod in pods)[:MAX_CLIENTS])


class BlockingPolicy(NamedTuple):
    """A NetworkPolicy that admits clients to local pods, but not to the remote ones.

    ``clients`` are the first of ``client_count`` pods. ``failing`` are the services that already
    send connections to a blocked endpoint. ``rule`` belongs in the policy's ``spec.egress``,
    unless there is a ``manifest``: a separate policy that gives it to fewer pods. ``others`` are
    the first of ``other_count`` pods that get the rule without needing it.
    """

    policy: str
    clients: tuple[str, ...]
    client_count: int
    services: tuple[str, ...]
    failing: tuple[str, ...]
    clusters: tuple[str, ...]
    rule: Json
    certain: bool = True
    manifest: Json | None = None
    others: tuple[str, ...] = ()
    other_count: int = 0

    def finding(self) -> Finding:
        """Return a warning that names the NetworkPolicy and the egress rule to add."""
        clients = listed(self.clients, _MAX_NAMES, self.client_count)
        services = listed(self.services, _MAX_NAMES)
        clusters = listed(self.clusters)
        effect = "they cannot fail over"
        if self.failing:
            effect = f"connections to {listed(self.failing, _MAX_NAMES)} already fail"
        message = f"NetworkPolicy {self.policy} lets {plural(self.client_count, 'pod')} ({clients})"
        message += f" reach {services} in this cluster, but not in {clusters}"
        message += f"; if the CNI enforces it, {effect}"
        opened = "its ports" if "ports" in self.rule else "every port"
        cure = f"the fix opens {opened} at every address in its CIDRs{_also_for(self)}; "
        if not self.certain:
            message = f"NetworkPolicy {self.policy} may block {plural(self.client_count, 'pod')} "
            message += f"({clients}) from {services} in {clusters}: no local pod shows whether its "
            message += f"rules are meant for that service; if so and the CNI enforces it, {effect}"
            cure += "use it only if those pods are clients, "
        if "ports" not in self.rule:
            cure += "add the ports that clients use, because the Service declares none, "
        cure += f"check that the CIDRs cover all pods or nodes of {clusters}, and "
        if self.manifest:
            cure += f"create this policy: {json.dumps(self.manifest)}"
        else:
            cure += f"add this rule to spec.egress of {self.policy}: {json.dumps(self.rule)}"
        facts = Facts(harm=Harm.AT_RISK, services=Sample(len(self.failing), self.failing))
        return Symptom(
            "network_policy_blocks",
            message,
            cure,
            services=self.services,
            key=f"{self.policy} {self.clients} {self.services} {self.rule}",
            facts=facts if self.failing else Facts(),
        )


class ClosedService(NamedTuple):
    """An exported service whose pods admit no client from ``clusters``, or from any if it is empty.

    ``manifest`` is a policy that admits them; None if their addresses or the ports are unknown.
    """

    policy: str
    service: str
    ports: tuple[str, ...]
    clusters: tuple[str, ...]
    certain: bool
    """False if an ``ipBlock`` has no known address, and so could be for remote nodes or a NAT."""
    manifest: Json | None = None
    others: tuple[str, ...] = ()
    other_count: int = 0
    probes_fail: bool = False
    """An ``ipBlock`` seems to admit those clusters, but their probes fail."""

    def finding(self) -> Finding:
        """Return a warning that names the NetworkPolicy, and says how to admit remote clients."""
        clusters = listed(self.clusters) or "other clusters"
        if self.probes_fail:
            message = f"NetworkPolicy {self.policy} admits remote clients to {self.service} only "
            message += f"by address, and probes from {clusters} still fail"
            cure = f"add an ipBlock for the nodes or the NAT of {clusters}: {_MASQUERADING}"
            return Finding(
                "network_policy_blocks", message, cure, services=(self.service,), key=message
            )
        ports = f" on {listed(self.ports)}" if self.ports else ""
        message = (
            f"NetworkPolicy {self.policy} admits no pod of {clusters} to {self.service}{ports}"
        )
        message += "; if the CNI enforces it, their connections to this cluster fail"
        if not self.certain:
            message += ", unless a node or NAT gives them an address that it admits"
        cure = "give those pods an ingress rule for the ports that remote clients need, with an "
        cure += f"ipBlock for the pods of {clusters} or, behind node ports, for their nodes or NAT"
        if self.manifest:
            cure = f"the fix admits every address in its CIDRs{_also_for(self)}; keep only the "
            cure += "ports that remote clients need, check that the CIDRs cover the pods of "
            cure += f"{clusters}, add the CIDRs of the nodes there ({_MASQUERADING}), "
            cure += "and create this policy: "
            cure += json.dumps(self.manifest)
        return Finding(
            "network_policy_blocks", message, cure, services=(self.service,), key=message
        )


def _also_for(row: BlockingPolicy | ClosedService) -> str:
    if not row.others:
        return ""
    names = listed(row.others, _MAX_NAMES, row.other_count)
    return f", also for {plural(row.other_count, 'other pod')} ({names}) that no label sets apart"


def _row_json(row: BlockingPolicy | ClosedService | CiliumEgress) -> Json:
    fields = row._asdict().items()
    return {name: list(value) if isinstance(value, tuple) else value for name, value in fields}


class CiliumEgress(NamedTuple):
    """A policy of Cilium that has egress rules."""

    policy: str
    """Its kind and name."""
    services: tuple[str, ...]
    """The replicated services that it admits by ``toServices``, if it admits no CIDR."""

    def finding(self) -> Finding:
        """Return a warning for :attr:`services`."""
        message = f"{self.policy} admits {listed(self.services, _MAX_NAMES)} by toServices, which "
        message += "matches only local pods if a Service has a selector, so its clients cannot "
        message += "fail over"
        cure = "add a rule with toCIDR for the pods, or behind node ports the nodes, of the other "
        cure += "clusters"
        return Finding("network_policy_blocks", message, cure, services=self.services, key=message)


class PolicyCheck(TypedDict):
    """The value of ``network_policies`` in a command's document.

    The rows have the fields of :class:`BlockingPolicy`, :class:`ClosedService` and
    :class:`CiliumEgress`.
    """

    cluster: str
    checked: bool
    reason: str | None
    unread_kinds: list[str] | None
    other_clusters: list[str]
    blocking: list[Json]
    closed: list[Json]
    cilium_egress: list[Json]


class PolicyKeys(TypedDict, total=False):
    """The part of a command's document that is absent outside Kubernetes."""

    network_policies: PolicyCheck


class PolicyReport(NamedTuple):
    """The policies of one cluster that block a failover, the most harmful first."""

    cluster: str
    blocking: tuple[BlockingPolicy, ...] = ()
    unchecked: str = ""
    """Why the policies were not checked."""
    restricts_egress: bool = False
    """Some policy restricts egress, whether or not it blocks a failover."""
    others: tuple[str, ...] = ()
    """The other clusters whose policies matter. Each needs its own credentials."""
    closed: tuple[ClosedService, ...] = ()
    restricts_ingress: bool = False
    unchecked_cure: str = (
        "see that the policies admit the other clusters' addresses, or run doctor as a user who "
        "may list NetworkPolicies, pods, namespaces, Services and EndpointSlices"
    )
    unread_kinds: tuple[str, ...] | None = ()
    """The other kinds of policy that the API server serves; None if API discovery failed."""
    cilium_egress: tuple[CiliumEgress, ...] = ()

    def notices(self) -> Iterator[Finding]:
        """Say which kinds of policy were not read."""
        message = f"other kinds of policy in {self.cluster} were not read, and can block a failover"
        cure = "check that they admit traffic to and from the other clusters"
        if self.unread_kinds:
            if any(kind.endswith("projectcalico.org") for kind in self.unread_kinds):
                cure += "; in Calico's egress rules, name the Service in destination.services"
            if names := [row.policy for row in self.cilium_egress]:
                cure += f", above all the egress rules of {listed(names, _MAX_DESCRIBED)}"
            yield Finding("policies_not_read", f"{message}: {', '.join(self.unread_kinds)}", cure)
        elif self.unread_kinds is None and not self.unchecked:
            message += ": API discovery failed, so it is unknown whether there are any"
            yield Finding("policies_not_read", message, "check `kubectl get --raw /apis`")

    def findings(self, *, complete: bool = False) -> Iterator[Finding]:
        """Yield warnings for the first few blocking policies, or for all if ``complete``."""
        rows: list[BlockingPolicy | ClosedService | CiliumEgress] = [*self.blocking, *self.closed]
        rows += (row for row in self.cilium_egress if row.services)
        rows = in_turns(rows, lambda row: namespace_of(row.policy))
        # A policy that already fails connections precedes those that only could.
        rows.sort(key=lambda row: not (isinstance(row, BlockingPolicy) and row.failing))
        shown = rows if complete else rows[:_MAX_DESCRIBED]
        yield from (row.finding() for row in shown)
        if rest := list(dict.fromkeys(row.policy for row in rows[len(shown) :])):
            message = f"more NetworkPolicies block remote endpoints: {listed(rest, _MAX_NAMES)}"
            cure = "add -o wide or -o json for their rules"
            yield Finding("network_policy_blocks", message, cure, key="more policies")

    def to_json(self) -> PolicyCheck:
        """Return the value of ``network_policies`` in a command's document."""
        return {
            "cluster": self.cluster,
            "checked": not self.unchecked,
            "reason": self.unchecked or None,
            "unread_kinds": None if self.unread_kinds is None else list(self.unread_kinds),
            "other_clusters": list(self.others),
            "blocking": list(map(_row_json, self.blocking)),
            "closed": list(map(_row_json, self.closed)),
            "cilium_egress": list(map(_row_json, self.cilium_egress)),
        }
