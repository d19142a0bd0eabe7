"""The result of the NetworkPolicy check, as findings and as JSON."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import NamedTuple

from replicator.diagnosis.finding import Facts, Finding, Harm, Sample, Symptom
from replicator.formats import Json
from replicator.units import listed, plural

MAX_CLIENTS = 20
"""The pods that a row names."""
_MAX_NAMES = 3
_MAX_DESCRIBED = 5
"""The policies that get their own finding, unless all are requested."""


class BlockingPolicy(NamedTuple):
    """A NetworkPolicy that admits clients to local pods, but not to the remote ones.

    ``clients`` are the first of ``client_count`` pods. ``failing`` are the services that already
    send connections to a blocked endpoint. ``rule`` belongs in the policy's ``spec.egress``.
    """

    policy: str
    clients: tuple[str, ...]
    client_count: int
    services: tuple[str, ...]
    failing: tuple[str, ...]
    clusters: tuple[str, ...]
    rule: Json

    def finding(self) -> Finding:
        """Return a warning that names the NetworkPolicy and the egress rule to add."""
        clients = listed(self.clients, _MAX_NAMES, self.client_count)
        services, clusters = listed(self.services, _MAX_NAMES), listed(self.clusters)
        effect = "they cannot fail over"
        if self.failing:
            effect = f"connections to {listed(self.failing, _MAX_NAMES)} already fail"
        message = f"NetworkPolicy {self.policy} lets {plural(self.client_count, 'pod')} ({clients})"
        message += f" reach {services} in this cluster, but not in {clusters}"
        message += f"; if the CNI enforces it, {effect}"
        cure = f"check that the CIDRs cover all pods or nodes of {clusters}, and add this rule to "
        cure += f"spec.egress of {self.policy}: {json.dumps(self.rule)}"
        facts = Facts(harm=Harm.AT_RISK, services=Sample(len(self.failing), self.failing))
        return Symptom(
            "network_policy_blocks",
            message,
            cure,
            services=self.services,
            key=self.policy,
            facts=facts if self.failing else Facts(),
        )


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

    def findings(self, *, complete: bool = False) -> Iterator[Finding]:
        """Yield warnings for the first few blocking policies, or for all if ``complete``."""
        shown = self.blocking if complete else self.blocking[:_MAX_DESCRIBED]
        yield from (one.finding() for one in shown)
        if rest := [one.policy for one in self.blocking[len(shown) :]]:
            message = f"more NetworkPolicies block remote endpoints: {listed(rest, _MAX_NAMES)}"
            cure = "add -o wide or -o json for their rules"
            yield Finding("network_policy_blocks", message, cure, key="more policies")

    def to_json(self) -> Json:
        """Return the value of ``network_policies`` in a command's document."""
        return {
            "cluster": self.cluster,
            "checked": not self.unchecked,
            "reason": self.unchecked or None,
            "other_clusters": list(self.others),
            "blocking": [
                {
                    name: list(value) if isinstance(value, tuple) else value
                    for name, value in one._asdict().items()
                }
                for one in self.blocking
            ],
        }
