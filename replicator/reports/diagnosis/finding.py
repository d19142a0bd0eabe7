"""The types of a finding: one fault, warning or notice derived from an agent's status."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

from clusters.runtime.fairness import names_in_turns
from clusters.runtime.problem import Problem
from replicator.formats import Json
from replicator.reports.diagnosis.codes import Trait, rule_of
from replicator.reports.diagnosis.steps import Trace
from replicator.units import listed

if TYPE_CHECKING:
    from replicator.formats.routing import ServiceSample


CHECK_FAILED = 1
INCOMPLETE = 3
"""No fault is known, but a cluster could not be asked."""


@dataclass(frozen=True, slots=True)
class Finding(Problem):
    """A fault, warning or notice. ``cure`` is the suggested remediation."""

    exit_status: int = CHECK_FAILED
    about: str | None = None
    """The remote cluster concerned."""
    key: str = ""
    """Equal across agents that report the same fault, so that it is displayed once."""

    def __post_init__(self) -> None:
        """Set the exit status to 0 if the code is a warning, and fill in the default advice."""
        if self.has(Trait.WARNING):
            object.__setattr__(self, "exit_status", 0)
        if not self.cure:
            object.__setattr__(self, "cure", rule_of(self.code).step.format(self.about))

    @property
    def is_about_workload(self) -> bool:
        """Whether the finding says that a service lacks endpoints, with no replication fault."""
        return self.has(Trait.CLIENT_IMPACT) and not self.exit_status

    def has(self, traits: Trait) -> bool:
        """Whether this finding's code is declared with any of these flags."""
        return bool(rule_of(self.code).traits & traits)


class Harm(IntEnum):
    """The effect of a fault on the clients of a service, from least to most severe."""

    NONE = 0
    SERVED = 1
    """They have moved to endpoints that work."""
    OUTDATED = 2
    """They use endpoints that answer but are no longer updated."""
    AT_RISK = 3
    FAILING = 4


class Sample(NamedTuple):
    """An abbreviated list of services, addresses, zones or nodes: a count and the first names."""

    size: int = 0
    names: tuple[str, ...] = ()
    exact: bool = True
    """False if ``size`` is a lower bound."""

    @classmethod
    def of(cls, row: ServiceSample | None) -> Sample:
        """Parse a ``count`` and ``names`` from a status document; empty if an agent sent none."""
        return cls(int(row["count"]), tuple(map(str, row["names"]))) if row else cls()

    @classmethod
    def union(cls, samples: Iterable[Sample]) -> Sample:
        """Merge abbreviated lists of names, which can overlap, and estimate the total count.

        Lists with the same count and the same names are assumed to describe the same set.
        """
        distinct = {sample for sample in samples if sample.size}
        names = tuple(names_in_turns({name for sample in distinct for name in sample.names}))
        complete = len(distinct) == 1 or all(
            sample.size == len(sample.names) for sample in distinct
        )
        size = max([len(names), *(sample.size for sample in distinct)])
        return cls(size, names, complete and all(sample.exact for sample in distinct))

    @property
    def is_complete(self) -> bool:
        """Whether every member is named."""
        return self.exact and self.size == len(self.names)

    def intersection(self, other: Sample) -> Sample:
        """Return the names that both lists have. Abbreviated lists may share further ones."""
        names = tuple(name for name in self.names if name in other.names)
        return Sample(len(names), names, self.is_complete and other.is_complete)

    def within(self, other: Sample) -> bool:
        """Whether this list is non-empty and not abbreviated, and ``other`` has all its names."""
        return 0 < self.size == len(self.names) and set(self.names) <= set(other.names)

    def listed(self, most: int = 5) -> str:
        """List the first names, and count the rest."""
        return listed(self.names, most, self.size)


class Facts(NamedTuple):
    """A finding's cluster, time and affected services as data, to compare across agents."""

    cluster: str = ""
    """Where the fault appears; for local pods that fail probes, the agent's own cluster."""
    since_ns: int = 0
    seconds: float = 0.0
    """How long it has lasted, if the agent gives no time."""
    detail: str = ""
    harm: Harm = Harm.NONE
    services: Sample = Sample()
    """The services that suffer ``harm``."""
    zones: Sample = Sample()
    nodes: Sample = Sample()
    parts: Sample = Sample()
    """The failing addresses or ports, or the only services that show a loss."""
    percent: int = 0
    overloaded: bool = False
    """The loss is likely to be overload, which a drain would make worse."""
    kept: bool = False
    """The loss is severe, but the other clusters have too few endpoints for ``services``."""
    lost: Sample = Sample()
    """The services that have no working member in ``cluster``, as far as the agent knows."""
    recovering: bool = False
    reasons: tuple[tuple[str, str], ...] = ()
    """For a route: the clusters that make it abnormal, each with its reason."""
    outputs: tuple[str, ...] = ()
    trace: Trace | None = None
    """Why the services have no endpoint, or without ``harm``, why they cannot fail over."""
    refused: bool = False
    """All failing probes are refused, so packets do arrive at the pods or at a firewall."""
    crowded: bool = False
    """The clusters that would take a lossy one's traffic time out too, from loss or from load."""
    family: str = ""
    """The only IP family that fails."""
    has_moved: bool | None = None
    """For an evacuation: whether the agent has confirmed that its own cluster's clients left."""


@dataclass(frozen=True, slots=True)
class Symptom(Finding):
    """A finding with the structured facts by which ``doctor`` finds its root cause.

    The JSON omits the facts, because the reader derives them from the agent's status.
    """

    facts: Facts = field(default_factory=Facts)

    def to_json(self) -> Json:
        """Return the finding as JSON, without its facts."""
        return {name: value for name, value in Finding.to_json(self).items() if name != "facts"}


def named(services: ServiceSample) -> str:
    """Format the names of a status document's list of services, and count those omitted."""
    return Sample.of(services).listed(len(services["names"]))
