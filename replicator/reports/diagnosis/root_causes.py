"""The types in which findings are grouped: each agent's observations, and their root causes."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from clusters.runtime.problem import Code
from replicator.reports.diagnosis.attribution import Path, Suspect
from replicator.reports.diagnosis.codes import Kind, rule_of
from replicator.reports.diagnosis.finding import Facts, Finding, Sample
from replicator.reports.diagnosis.findings import REFUSED
from replicator.reports.diagnosis.steps import Trace
from replicator.reports.diagnosis.tls_causes import TlsCause

PLACES = {Kind.ZONE: "zones", Kind.NODE: "nodes", Kind.SERVICE: "services"}
"""The facts that name the failing parts of a cluster, the widest first."""


class Observation(NamedTuple):
    """A finding, with the cluster whose agent reported it."""

    observer: str
    finding: Finding
    facts: Facts

    @property
    def code(self) -> Code:
        """The code of the finding."""
        return self.finding.code

    @property
    def kind(self) -> Kind:
        """The kind of cause that the finding is evidence of."""
        return Kind.REJECTED if self.finding.exit_status == REFUSED else rule_of(self.code).kind

    @property
    def path(self) -> Path:
        """The reporting cluster, and the cluster that the finding is about.

        If a peer rejects the reporter's certificate, the two are swapped, so that the rejected
        cluster is always second.
        """
        if self.code == "certificate_refused":
            return self.facts.cluster, self.observer
        return self.observer, self.facts.cluster

    @property
    def target(self) -> str:
        """The second cluster of :attr:`path`."""
        _, target = self.path
        return target


@dataclass(slots=True, eq=False)
class RootCause:
    """One fault, with the findings that show it and those that follow from it."""

    kind: Kind
    suspect: Suspect
    evidence: list[Observation] = field(default_factory=list)
    """The findings that show the cause."""
    effects: list[Observation] = field(default_factory=list)
    """The findings that follow from it."""
    tls: TlsCause | None = None
    has_kubernetes: bool = True
    """False if all agents involved read directories."""

    @property
    def traces(self) -> list[Trace]:
        """The distinct explanations in this cause's findings of why services lack endpoints."""
        return list(
            dict.fromkeys(
                observation.facts.trace for observation in self.evidence if observation.facts.trace
            )
        )

    @property
    def is_dns_fault(self) -> bool:
        """Whether all agents that know why they have no link fail to resolve the peer's name."""
        reasons = {
            observation.finding.reason for observation in self.evidence if observation.facts.detail
        }
        return self.kind is Kind.LINK and reasons == {"dns"}

    @property
    def has_lost_link(self) -> bool:
        """Whether a link that worked has ended, which DNS cannot cause."""
        return any(observation.code in {"unreachable", "silent"} for observation in self.evidence)

    @property
    def members(self) -> list[Observation]:
        """All findings of this cause: its evidence and its effects."""
        return [*self.evidence, *self.effects]


def has_expired(observation: Observation) -> bool:
    """Whether a finding reports an expired certificate, which its code alone does not tell."""
    return observation.finding.reason == "expired"


def union_of(members: Iterable[Observation], fact: str) -> Sample:
    """Merge the names that several findings list in the field ``fact``, such as ``nodes``."""
    return Sample.union(getattr(observation.facts, fact) for observation in members)
