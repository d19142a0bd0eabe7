"""Sums up which services a root cause harms, and whether draining a cluster would be safe."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from typing import NamedTuple

from clusters.runtime.fairness import names_in_turns
from replicator.reports.diagnosis.codes import Trait
from replicator.reports.diagnosis.finding import Harm, Sample
from replicator.reports.diagnosis.reports import Diagnosis, Reports, answered
from replicator.reports.diagnosis.root_causes import Observation, RootCause


class Affected(NamedTuple):
    """The services that a fault harms to one degree, and the clusters of the harmed clients."""

    services: Sample
    clients: list[str]


Impact = dict[Harm, Affected]
"""The affected services by their worst harm in any cluster, worst first."""


def unable_to_write(groups: Collection[RootCause]) -> set[str]:
    """Return the clusters whose agents report failing writes, such as of EndpointSlices."""
    members = (observation for cause in groups for observation in cause.members)
    return {
        observation.observer
        for observation in members
        if observation.finding.has(Trait.BLOCKS_WRITES)
    }


def impact_of(cause: RootCause, unwritten: Collection[str]) -> Impact:
    """Return the services that a root cause affects, each counted once under its worst harm.

    The agents of the ``unwritten`` clusters cannot update EndpointSlices, so a service that they
    have rerouted counts as at risk instead of served.
    """
    levels = defaultdict[Harm, list[Observation]](list)
    for observation in cause.members:
        harm = observation.facts.harm
        if harm and observation.facts.services.size:
            stuck = harm is Harm.SERVED and observation.observer in unwritten
            levels[Harm.AT_RISK if stuck else harm].append(observation)
    impact: Impact = {}
    worse = Sample()
    for harm in sorted(levels, reverse=True):
        # Services that this level shares with worse ones cancel out in the difference.
        members = [
            observation for level in levels if level >= harm for observation in levels[level]
        ]
        total = Sample.union(_services(members))
        if total.size > worse.size:
            names = tuple(names_in_turns(set(total.names) - set(worse.names)))
            size = total.size - worse.size
            clients = sorted({observation.observer for observation in levels[harm]})
            impact[harm] = Affected(Sample(size, names[:size], total.exact), clients)
        worse = total
    return impact


def _services(members: list[Observation]) -> Iterator[Sample]:
    """Yield the lists of services that these findings affect, for merging into one count.

    One agent's findings about rerouted services of the same output, such as global Services, never
    share a service, so their counts are added up.
    """
    routes = defaultdict[tuple[str, str], list[Sample]](list)
    for observation in members:
        for output in observation.facts.outputs:
            routes[observation.observer, output].append(observation.facts.services)
        if not observation.facts.outputs:
            yield observation.facts.services
    for samples in routes.values():
        names = tuple(sorted({name for sample in samples for name in sample.names}))
        yield Sample(
            sum(sample.size for sample in samples), names, all(sample.exact for sample in samples)
        )


def stranded_by_drain(cluster: str, reports: Reports) -> Sample | None:
    """Return the services whose clients would have nowhere to go if this cluster were drained.

    Return None if another cluster's agent did not answer or does not probe it.
    """
    samples = []
    for name, view in reports.items():
        if name == cluster:
            continue
        known = view.without_alternative.get(cluster) if isinstance(view, Diagnosis) else None
        if known is None:
            return None
        samples.append(known)
    return Sample.union(samples)


def left_by_drain(cluster: str, reports: Reports) -> str:
    """Return a warning if draining a cluster would leave a service under half of its endpoints.

    Otherwise return an empty string.
    """
    cases = [
        (left.endpoints / max(left.total, 1), name, left)
        for name, view in answered(reports).items()
        if (left := view.drain_leaves.get(cluster))
    ]
    if not cases:
        return ""
    _, clients, left = min(cases)
    return (
        f"a drain would leave {left.service} {left.endpoints} of its {left.total} endpoints "
        f"for clients in {clients}"
    )
